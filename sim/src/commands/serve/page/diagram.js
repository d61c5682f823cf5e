// The message diagram: a lane for each node, and a row for each packet, step and change of a view.
//
// Rows are evenly spaced, because an ack follows its ping after a millisecond and the next ping after
// a second. Only the rows around the cursor are shown, as many as their nodes have room for.

import { briefCause, part, shortNames, typed, widest } from "./dom.js";
import { on, select, state } from "./state.js";

const list = part("messages");
const kinds = typed("kinds", HTMLSelectElement);

const ROWS_MAX = 200;
// Up to this size, all nodes have a lane, and all their packets are shown.
const SMALL_CLUSTER = 12;
const LANE_MIN = 19, LANE_MAX = 56, NAME_WIDTH = 90;
// A relay answers a request for an indirect probe within this time.
const RELAY_NANOS = 1e9;
const PROBE = /^(ping|ack|nack|ping-req|relayed ping) /;

/**
 * @typedef {import("./state.js").Packet} Packet
 * @typedef {{at: number, ends: string[], text: string, packet?: Packet, status?: string}} Row A step has no ends.
 * @typedef {{title: string, hasView: (node: string, of: string) => boolean, hasPacket: (packet: Packet) => boolean}} Focus
 */

/** @param {Packet} packet @returns {boolean} */
const isProbe = ({ messages }) => messages.some((it) => PROBE.test(it));

/** @returns {Focus} The part of the cluster that the user is looking at. */
function focus() {
  if (pinned) return pairFocus(names[pinned[0]], names[pinned[1]]);
  const nodes = state.selection.length === 0 && count > SMALL_CLUSTER ? [names[0]] : state.selection;
  const has = (/** @type {string} */ name) => nodes.length === 0 || nodes.includes(name);
  return { title: `of ${nodes.join(", ") || "all nodes"}`, hasView: has, hasPacket: ({ from, to }) => has(from) || has(to) };
}

/**
 * Returns what one node hears from or about another, with the probes that relays make for it.
 * It must see the packets in their order.
 * @param {string} observer
 * @param {string} member
 * @returns {Focus}
 */
function pairFocus(observer, member) {
  /** @type {Map<string, number>} When each relay was last asked. */
  const asked = new Map();
  /** @param {Packet} packet */
  const hasPacket = (packet) => {
    const { from, to, messages, t_ns } = packet;
    const ends = [from, to];
    const about = messages.filter((it) => it.endsWith(` ${member}`));
    if (from === observer && about.some((it) => it.startsWith("ping-req "))) asked.set(to, t_ns);
    if (ends.includes(observer) && (about.length > 0 || (ends.includes(member) && isProbe(packet)))) return true;
    const isRelaying = (/** @type {string} */ name) => t_ns - (asked.get(name) ?? -Infinity) < RELAY_NANOS;
    const isReply = messages.some((it) => /^n?ack /.test(it));
    return isReply ? (from === member && isRelaying(to)) || (to === observer && isRelaying(from)) : to === member && isRelaying(from) && isProbe(packet);
  };
  return { title: `${observer} about ${member}`, hasView: (node, of) => node === observer && of === member, hasPacket };
}

/** @param {import("./state.js").Trace} trace @param {Focus} wanted @returns {Row[]} */
function allRows({ from, to, packets }, wanted) {
  /** @type {Row[]} */
  const rows = [];
  for (const { at, kind, text } of story ?? []) if (kind === "step" && at >= from && at <= to) rows.push({ at, ends: [], text });
  const views = new Beliefs();
  while (views.next < flow.length && flow.at[views.next] <= to) {
    const [at, node, of, status] = [flow.at, flow.node, flow.of, flow.state].map((column) => column[views.next]);
    const isNews = at >= Math.max(1, from) && status < DOWN && node !== of && views.state[node * count + of] !== status;
    const wasSuspect = STATES[views.state[node * count + of]] === "suspect" && STATES[status] === "failed";
    const why = wasSuspect ? `, ${clock(at - views.since[node * count + of])} after the suspicion began` : "";
    views.step();
    const text = status === 0 ? `${names[node]} forgets ${names[of]}` : `${names[node]} sees ${names[of]} as ${STATES[status]}${why}`;
    // A view's time is rounded down, but it follows the packet that has caused it.
    if (isNews && wanted.hasView(names[node], names[of])) rows.push({ at: at + 0.999, ends: [names[node]], text, status: STATES[status] });
  }
  for (const packet of packets) {
    const isOfKind = { lost: packet.lost !== null, probes: isProbe(packet) }[kinds.value] ?? true;
    if (wanted.hasPacket(packet) && isOfKind) rows.push({ at: packet.t_ns / 1e6, ends: [packet.from, packet.to], text: "", packet });
  }
  return rows.sort((one, other) => one.at - other.at);
}

// A packet can carry dozens of messages. Its tooltip has them all.
const MESSAGES_SHOWN = 3;

/** @param {Packet} packet @returns {string} */
function packetText({ messages, transport }) {
  const probesFirst = [...new Set(messages)].sort((one, other) => Number(PROBE.test(other)) - Number(PROBE.test(one)));
  // The last digits are enough to match an ack with its ping.
  const shown = probesFirst.slice(0, MESSAGES_SHOWN).map((it) => it.replace(/^(ping|ack|nack|ping-req) \d*?(\d{1,3})\b/, "$1 #$2"));
  const more = probesFirst.length > MESSAGES_SHOWN ? ` and ${probesFirst.length - MESSAGES_SHOWN} more` : "";
  return `${transport === "tcp" ? "TCP " : ""}${shown.join(", ")}${more}`;
}

/** @param {string} text @returns {string} The text with shorter names, so that a row stays low. */
function abbreviated(text) {
  const short = shortNames(NAME_WIDTH);
  return text.replace(/[^\s,]+/g, (word) => short[names.indexOf(word)] ?? word);
}

/** @param {Row} row @param {string[]} lanes @param {number} width @returns {HTMLElement} */
function drawRow({ at, ends, text, packet, status }, lanes, width) {
  const [from, to] = ends.map((name) => (lanes.indexOf(name) + 0.5) * width);
  const row = make("div", "", `message ${packet ? "packet" : status ? "view" : "step"}`);
  const picture = make("span", "", "lanes");
  const words = make("span", abbreviated(packet ? packetText(packet) : text), "words");
  row.title = text;
  if (packet) {
    const end = packet.lost ? to - Math.sign(to - from) * 2 : to;
    const arrow = make("span", "", `arrow ${packet.transport} ${to < from ? "back" : ""} ${packet.lost ? "lost" : ""}`);
    Object.assign(arrow.style, { left: `${Math.min(from, end)}px`, width: `${Math.abs(end - from)}px` });
    picture.append(arrow);
    words.append(" ", make("span", packet.lost ? `lost: ${briefCause(packet.lost)}` : (packet.problem ?? ""), "fate"));
    row.title = `${packet.from} → ${packet.to}, ${packet.bytes} bytes: ${packet.messages.join(", ")}\n${packet.lost ?? ""}`.trim();
  } else if (status) {
    const dot = make("i");
    Object.assign(dot.style, { left: `${from}px`, background: `var(--${status})` });
    picture.append(dot);
  }
  row.append(make("span", `${(Math.floor(at) / 1000).toFixed(3)}s`, "clock"), picture, words);
  row.addEventListener("click", () => setTime(Math.floor(at)));
  return row;
}

/** @param {string[]} lanes @param {number} width */
function drawLanes(lanes, width) {
  const isSlanted = widest(lanes) > width - 4;
  const short = shortNames(NAME_WIDTH);
  part("lanes").classList.toggle("slanted", isSlanted);
  part("lanes").replaceChildren(...lanes.map((name) => {
    const lane = make("span");
    lane.append(make("span", short[names.indexOf(name)] ?? name));
    lane.title = name;
    return lane;
  }));
  part("diagram").style.setProperty("--lane", `${width}px`);
  part("diagram").style.setProperty("--count", String(lanes.length));
}

/** @param {Row} row @param {string} text @returns {HTMLElement} */
function jumpTo({ at }, text) {
  const button = make("button", text);
  button.addEventListener("click", () => setTime(Math.floor(at)));
  return button;
}

// The cause of a failure is at the start of its suspicion, many rows before it.
function drawStages() {
  const changes = pinned ? rows.filter(({ status }) => status) : [];
  const next = changes.findLastIndex(({ at }) => Math.floor(at) <= time) + 1;
  const near = changes.slice(Math.max(0, next - 2), next + 1);
  const texts = near.map(({ at, status }) => `${status} at ${clock(Math.floor(at))}`);
  if (part("stages").textContent !== texts.join("")) part("stages").replaceChildren(...near.map((row, place) => jumpTo(row, texts[place])));
}

/** @type {Row[]} */
let rows = [];
/** What `rows` was made from. */
let made = { trace: state.trace, filter: "" };
/** The indices of the rows that have elements. */
let first = 0, end = 0;

/** @param {number} next The index of the first row after the cursor. */
function drawAround(next) {
  const room = list.clientWidth * (count <= SMALL_CLUSTER ? 0.38 : 0.48);
  // In a large cluster, lanes come and go, but those of a chosen pair stay in front.
  const fixed = count <= SMALL_CLUSTER ? names : (pinned?.map((node) => names[node]) ?? []);
  let lanes = new Set(fixed);
  const lanesMax = Math.max(lanes.size + 2, room / LANE_MIN);
  /** @param {Row | undefined} row */
  const fits = (row) => {
    const more = new Set([...lanes, ...(row?.ends ?? [])]);
    if (!row || more.size > lanesMax || end - first >= ROWS_MAX) return false;
    lanes = more;
    return true;
  };
  first = end = next;
  for (let length = -1; length < end - first; ) {
    length = end - first;
    if (fits(rows[first - 1])) first--;
    if (fits(rows[end])) end++;
  }
  const ordered = [...new Set([...fixed, ...names.filter((name) => lanes.has(name)), ...lanes])];
  const width = Math.floor(clamp(room / ordered.length, LANE_MIN, LANE_MAX));
  drawLanes(ordered, width);
  list.replaceChildren(...rows.slice(first, end).map((row) => drawRow(row, ordered, width)));
  if (first > 0) list.prepend(jumpTo(rows[first - 1], "↑ earlier"));
  if (end < rows.length) list.append(jumpTo(rows[end], "↓ later"));
  if (rows.length === 0) list.append(make("p", "No such packets around this time."));
}

function drawDiagram() {
  const { trace, run } = state;
  if (!run) return;
  const wanted = focus();
  part("focus").textContent = abbreviated(wanted.title);
  part("focus").title = wanted.title;
  part("unpin").hidden = !pinned;
  const isCovered = trace !== null && trace.from <= time && time <= trace.to;
  list.ariaBusy = String(!isCovered);
  if (!isCovered) {
    list.replaceChildren(make("p", "Tracing packets…"));
    made = { trace: null, filter: "" };
    return;
  }
  const filter = `${wanted.title} ${kinds.value} ${list.clientWidth}`;
  const isNew = made.trace !== trace || made.filter !== filter;
  if (isNew) rows = allRows(trace, wanted);
  made = { trace, filter };
  drawStages();
  const next = rows.findLastIndex(({ at }) => Math.floor(at) <= time) + 1;
  const margin = (end - first) / 5;
  const isRedrawn = isNew || (first > 0 && next <= first + margin) || (end < rows.length && next >= end - margin);
  if (isRedrawn) drawAround(next);
  [...list.querySelectorAll(".message")].forEach((row, place) => {
    row.classList.toggle("now", first + place === next - 1);
    row.classList.toggle("later", first + place >= next);
  });
  const now = list.querySelector(".now");
  const top = now instanceof HTMLElement ? now.offsetTop : 0;
  if (isRedrawn || top < list.scrollTop || top > list.scrollTop + list.clientHeight - 30) list.scrollTop = top - list.clientHeight * 0.7;
}

// The arrow keys step through the rows.
list.addEventListener("keydown", (event) => {
  const times = rows.map(({ at }) => Math.floor(at));
  const to = { ArrowDown: times.find((at) => at > time), ArrowUp: times.findLast((at) => at < time) }[event.key];
  if (to === undefined) return;
  event.preventDefault();
  setTime(to);
});
pauseOnPress(list);
pauseOnPress(part("stages"));
kinds.addEventListener("change", drawDiagram);
part("unpin").addEventListener("click", () => select(state.selection));
on(["cursor", "trace"], drawDiagram);
addEventListener("resize", drawDiagram);
