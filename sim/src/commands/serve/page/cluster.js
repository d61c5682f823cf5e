// The nodes on a ring, as they are at the cursor.

import { part, shape, shortNames, typed, widest } from "./dom.js";
import { on, select, state } from "./state.js";

const ring = typed("ring", SVGSVGElement);
const links = typed("links", SVGGElement);
const flying = typed("flying", SVGGElement);
const hosts = typed("hosts", SVGGElement);

// More labels than this point outwards, so that they do not overlap.
const LEVEL_LABELS_MAX = 12;
const STACKED_LABELS_MAX = 6;
const FLYING_NODES_MAX = 16;
// A real flight would be too short to see. This is its duration on the screen, in milliseconds.
const FLIGHT = 400;
// Of two statuses that as many nodes list, the earlier one counts.
const STATUSES = ["alive", "left", "leaving", "suspect", "failed", "unknown"];
// The shortest rim, so that a single node that disagrees is visible in a large cluster.
const DISSENT_MIN = 0.12;
const FAULT_BITS = { cut: 1, unplug: 2, loss: 4, block: 8 };
const BLOCKED = FAULT_BITS.cut | FAULT_BITS.unplug;

/** @type {{x: number, y: number, group: SVGElement, dot: SVGElement, dissent: SVGElement, mark: SVGElement, title: SVGElement, size: number}[]} */
let drawn = [];
/** The node that Tab moves to. */
let current = 0;
/** The number of link changes that are drawn. */
let drawnChanges = -1;

function layOutRing() {
  if (!state.run) return;
  const { width, height } = ring.getBoundingClientRect();
  const isLevel = count <= LEVEL_LABELS_MAX;
  // Long level labels stand above or below their nodes, which leaves more room for the ring.
  const isStacked = count <= STACKED_LABELS_MAX && widest(names) > 50;
  const half = Math.min(width, height) / 2;
  const room = Math.min(Math.ceil(widest(names)), isLevel ? width * (isStacked ? 0.34 : 0.24) : Math.max(half * 0.34, 40));
  const radius = Math.max(30, isLevel ? Math.min(width / 2 - (isStacked ? room / 2 : room + 22), height / 2 - 36) : half - room - 11);
  const spacing = (2 * Math.PI * radius) / count;
  const size = clamp(spacing / 2 - 0.75, 2.5, isLevel ? 13 : 8);
  const hadFocus = hosts.contains(document.activeElement);
  current = Math.min(current, count - 1);
  drawn = shortNames(room).map((name, node) => {
    const degrees = (360 * node) / count - 90;
    const [cos, sin] = [Math.cos, Math.sin].map((of) => of((degrees * Math.PI) / 180));
    const [x, y] = [width / 2 + radius * cos, height / 2 + radius * sin];
    const isCentred = isStacked || (isLevel && Math.abs(cos) < 0.1);
    const gap = size + (isLevel ? 7 : 3);
    const place = isCentred ? `0 ${(sin > 0.01 ? 1 : -1) * (gap + 6)}` : `${gap * cos} ${gap * sin}`;
    const label = shape("text", {
      class: "label",
      "text-anchor": isCentred ? "middle" : cos < -0.01 ? "end" : "start",
      transform: `translate(${place}) rotate(${isLevel ? 0 : cos < -0.01 ? degrees + 180 : degrees})`,
    }, node % Math.ceil(9.5 / spacing) === 0 ? name : "");
    const [dot, mark, title] = [shape("circle", { r: size }), shape("path", { class: "process" }), shape("title", {})];
    const halo = shape("circle", { class: "halo", r: size + (isLevel ? 3 : 1) });
    const rim = Math.max(2, size / 3);
    const dissent = shape("circle", { class: "dissent", r: size - rim / 2, "stroke-width": rim, pathLength: 1, transform: "rotate(-90)" });
    const group = shape("g", { class: "host", role: "checkbox", transform: `translate(${x} ${y})` }, title, halo, dot, dissent, mark, label);
    group.addEventListener("click", (event) => toggle(node, event.shiftKey));
    return { x, y, group, dot, dissent, mark, title, size };
  });
  hosts.replaceChildren(...drawn.map(({ group }) => group));
  drawnChanges = -1;
  drawRing();
  if (hadFocus) drawn[current].group.focus();
}

/** @param {number} node @param {boolean} isRange Also selects the nodes since the last selected one. */
function toggle(node, isRange) {
  const selection = state.hasActed ? [] : state.selection;
  const [name, last] = [names[node], names.indexOf(selection.at(-1) ?? "")];
  current = node;
  if (isRange && last >= 0) select([...selection, ...names.slice(Math.min(last, node), Math.max(last, node) + 1).filter((it) => it !== name), name]);
  else select(selection.includes(name) ? selection.filter((it) => it !== name) : [...selection, name]);
}

hosts.addEventListener("keydown", (event) => {
  const step = { ArrowDown: 1, ArrowUp: count - 1 }[event.key];
  if (step !== undefined) current = (current + step) % count;
  else if (event.key === " " || event.key === "Enter") toggle(current, event.shiftKey);
  else return;
  event.preventDefault();
  drawRing();
  drawn[current].group.focus();
});

/** Returns the nodes whose views count without a selection. That of a paused node is out of date. */
function runningNodes() {
  const withView = [...names.keys()].filter((node) => hasView(beliefs, node));
  const awake = withView.filter((node) => beliefs.process[node] !== FROZEN);
  return awake.length > 0 ? awake : withView;
}

/**
 * Returns each status that the viewers list for a node, with their number. The most common one is first.
 * @param {number[]} viewers @param {number} of @returns {[string, number][]}
 */
function votesFor(viewers, of) {
  const listed = viewers.map((viewer) => STATES[beliefs.state[viewer * count + of]]);
  /** @type {[string, number][]} */
  const votes = STATUSES.map((status) => [status, listed.filter((it) => it === status).length]);
  return votes.filter(([, number]) => number > 0).sort((one, other) => other[1] - one[1]);
}

function drawRing() {
  if (drawn.length !== count) return;
  const chosen = pinned?.[0] ?? names.indexOf(state.selection.at(-1) ?? "");
  const viewer = chosen >= 0 && hasView(beliefs, chosen) ? chosen : -1;
  const viewers = viewer >= 0 ? [viewer] : runningNodes();
  part("viewer").textContent = viewer >= 0 ? `as ${names[viewer]} sees it` : "as most running nodes see it";
  drawn.forEach(({ group, dot, dissent, mark, title, size }, node) => {
    const [[status, agreeing] = ["unknown", 0], ...others] = votesFor(viewers, node);
    const [process, arm] = [beliefs.process[node], size * 0.4];
    // The rim has the next most common status, and its length is the share of the nodes that disagree.
    const share = others.length > 0 ? Math.max(DISSENT_MIN, 1 - agreeing / viewers.length) : 0;
    dissent.style.stroke = others.length > 0 ? `var(--${others[0][0]})` : "none";
    dissent.style.strokeDasharray = `${share} 1`;
    const disagreement = others.map(([other, number]) => `; ${other === "unknown" ? "not listed" : other} for ${number} of ${viewers.length}`).join("");
    const cross = `M${-arm} ${-arm}L${arm} ${arm}M${-arm} ${arm}L${arm} ${-arm}`;
    const bars = `M${-arm * 0.7} ${-arm}v${2 * arm}M${arm * 0.7} ${-arm}v${2 * arm}`;
    dot.style.fill = `var(--${status})`;
    mark.setAttribute("d", process === DOWN ? cross : process === FROZEN ? bars : "");
    mark.style.strokeWidth = String(Math.max(1, size / 5));
    title.textContent = `${nameAt(node, time)}: ${status}${process === DOWN ? ", stopped" : process === FROZEN ? ", paused" : ""}${disagreement}`;
    group.setAttribute("aria-checked", String(state.selection.includes(names[node])));
    group.classList.toggle("viewer", node === viewer);
    group.setAttribute("tabindex", node === current ? "0" : "-1");
  });
  drawLinks();
  drawFlights();
}

function drawLinks() {
  const changes = state.run?.links.filter(({ at }) => at <= time) ?? [];
  if (changes.length === drawnChanges) return;
  drawnChanges = changes.length;
  const faults = new Uint8Array(count * count);
  for (const { fault, begins, from, to } of changes) {
    for (const sender of from) {
      for (const receiver of to) {
        const link = sender * count + receiver;
        faults[link] = begins ? faults[link] | FAULT_BITS[fault] : faults[link] & ~FAULT_BITS[fault];
      }
    }
  }
  /** @type {SVGElement[]} */
  const lines = [];
  for (let one = 0; one < count; one++) {
    for (let other = 0; other < one; other++) {
      const [there, back] = [faults[one * count + other], faults[other * count + one]];
      if (!(there | back)) continue;
      const isOneWay = (there ^ back) & FAULT_BITS.cut;
      const kind = (there | back) & BLOCKED ? `blocked ${isOneWay ? "partly" : ""}` : "lossy partly";
      lines.push(shape("path", { class: kind, d: `M${drawn[one].x} ${drawn[one].y}L${drawn[other].x} ${drawn[other].y}` }));
    }
  }
  links.style.strokeOpacity = String(clamp(6 / lines.length ** 0.7, 0.03, 0.9));
  links.replaceChildren(...lines);
}

function drawFlights() {
  const flight = FLIGHT * speed;
  const packets = playing && count <= FLYING_NODES_MAX ? (state.trace?.packets ?? []) : [];
  flying.replaceChildren(...packets.flatMap(({ t_ns, from, to, lost }) => {
    const share = (time - t_ns / 1e6) / flight;
    if (share < 0 || share > 1) return [];
    const [sender, receiver] = [drawn[names.indexOf(from)], drawn[names.indexOf(to)]];
    if (!sender || !receiver) return [];
    // A lost packet stops halfway.
    const way = lost ? Math.min(share, 0.5) : share;
    const [cx, cy] = [sender.x + (receiver.x - sender.x) * way, sender.y + (receiver.y - sender.y) * way];
    return [shape("circle", { cx, cy, r: 3.5, class: lost ? "lost" : "" })];
  }));
}

for (const [word, fill, kind] of [...STATUSES.slice(0, -1).map((status) => [status, status]), ["not listed", "unknown"], ["cut", "cut", "line"], ["loss", "link", "line"]]) {
  const swatch = make("i", "", kind);
  swatch.style.background = `var(--${fill})`;
  const item = make("span");
  item.append(swatch, word);
  part("colours").append(item);
}
part("colours").append(make("span", "\u2003× stopped\u2003‖ paused"), make("span", "\u2003rim: nodes that disagree"));

/** @type {object | null} */
let drawnRun = null;
on(["cursor"], () => {
  if (drawnRun === state.run) drawRing();
  else layOutRing();
  drawnRun = state.run;
});
new ResizeObserver(layOutRing).observe(ring);
