// The page: header, time, timeline, spread of events.

let time = 0;
const slider = element("slider");
const make = (tag, text = "", name = "") => {
  const made = document.createElement(tag);
  made.textContent = text;
  made.className = name;
  return made;
};
const facts = (list, pairs) => pairs.forEach(([name, value]) => {
  const pair = make("div");
  pair.append(make("dt", name), make("dd", value));
  list.append(pair);
});

// Moves everything to a time, in milliseconds.
function setTime(to) {
  time = clamp(Math.round(to), 0, data.end);
  slider.value = time;
  element("time").textContent = clock(time);
  placePlayhead();
  beliefs.seek(time);
  tellMatrix();
  drawMatrix();
  markFindings();
  followTimeline();
  tellSpreads();
  remember();
}

function placePlayhead() {
  element("playhead").style.left = `${xOf(time, element("charts").clientWidth)}px`;
}

// The address holds the time and the chosen cell, so that it can be passed on. The editor follows both.
function remember() {
  const cell = pinned ? `&cell=${encodeURIComponent(names[pinned[0]])},${encodeURIComponent(names[pinned[1]])}` : "";
  try {
    history.replaceState(null, "", `#t=${time / 1000}${cell}`);
  } catch { /* Some browsers count these calls. */ }
  document.dispatchEvent(new Event("cursor"));
}

function recall() {
  const words = new URLSearchParams(location.hash.slice(1));
  // A name may contain a comma, so the two are split before they are decoded.
  const encoded = location.hash.match(/cell=([^&]*)/)?.[1] ?? "";
  const cell = encoded.split(",").map((word) => names.findIndex((name) => [name, encodeURIComponent(name)].includes(word)));
  if (cell.length === 2 && cell.every((node) => node >= 0)) pinned = cell;
  const seconds = parseFloat(words.get("t"));
  if (Number.isFinite(seconds)) return seconds * 1000;
  // The first mistake of a run, or the first report of a real incident.
  const start = data.opens_at ?? (data.wall === null ? undefined : causes[0]?.at) ?? data.findings[0]?.[0] ?? worstMoment();
  const cause = causes.findLast((cause) => cause.at === start);
  if (cause && data.findings.length > 0) pinned ??= [cause.node, cause.of];
  return start;
}

const FINDINGS_MAX = 20;
function writeHeader() {
  element("verdict").textContent = data.badge;
  element("verdict").classList.toggle("bad", !data.ok);
  // A long path breaks after a slash.
  element("scenario").append(...data.heading.split(/(?<=\/)/).flatMap((part) => [part, make("wbr")]), make("small", data.title));
  facts(element("facts"), data.facts);
  document.body.classList.toggle("wall", data.wall !== null);
  // One look has no time to move through.
  const isOneLook = data.source === "Looks" && data.facts.some(([name, value]) => name === "scans" && value === "1");
  document.body.classList.toggle("still", isOneLook);
  if (isOneLook) element("matrix").previousElementSibling.append(element("legend"));
  element("counters").firstChild.textContent = WORDS.counters;
  element("doings").textContent = WORDS.bars;
  element("health").parentElement.hidden = data.health === null;
  element("packets").parentElement.hidden = element("bytes").parentElement.hidden = data.traffic === null;
  element("repeat").textContent = data.repeat;
  element("findings").hidden = data.findings.length === 0;
  for (const [at, text] of data.findings.slice(0, FINDINGS_MAX)) {
    const item = make("li");
    // Each finding of a running cluster is also a bar.
    const until = data.bars.find((bar) => data.source === "Looks" && bar.from === at && bar.text === text && bar.until < data.end)?.until;
    item.append(jump(at, until === undefined ? text : `${text} (resolved at ${clock(until)})`));
    item.classList.toggle("over", until !== undefined);
    element("findings").append(item);
  }
  const more = data.findings.length - FINDINGS_MAX;
  if (more > 0) element("findings").append(make("li", `and ${more} more`, "more"));
  element("explanation").hidden = !data.explanation;
  element("explanation").textContent = data.explanation?.trim() ?? "";
  element("notes").hidden = data.notes.length === 0;
  for (const note of data.notes) element("notes").append(make("li", note));
  facts(element("faults"), data.counters.map(([name, number]) => [name.replaceAll("_", " "), number.toLocaleString("en")]));
  element("stronger").hidden = rowHeight(22) > 8;
  element("counters").hidden = data.counters.length === 0;
  for (const state of [...STATES.slice(1), "unknown", "down", "frozen"]) {
    const swatch = make("i");
    swatch.style.background = `var(--${state})`;
    const item = make("span");
    item.append(swatch, { down: "no process", unknown: WORDS.unknown }[state] ?? state);
    element("legend").append(item);
  }
}

function markFindings() {
  for (const button of element("findings").querySelectorAll("button")) button.classList.toggle("now", Number(button.dataset.at) === time);
}

// The timeline: only the rows in view are elements.
const NAMES_SHOWN = 6;
// Long entries wrap. A row counts as one line until it has been in view and was measured.
const ROW_HEIGHT = 24;
// The top of each shown entry, and the end of the last one.
let tops = [0];
const someNames = (nodes) => (nodes.length <= NAMES_SHOWN ? nodes.map((node) => names[node]).join(", ") : `${names[nodes[0]]}, ${names[nodes[1]]}, … (${nodes.length})`);
function readEntry([at, kind, nodes, what]) {
  const about = Array.isArray(what) ? what : (what.about ?? []);
  const text = Array.isArray(what) ? `${someNames(what)} ${kind}` : (what.text ?? what);
  return { at, kind, nodes, about, who: what.who ?? someNames(nodes), text, causes: what.causes ?? [] };
}
let entries, story, shown;
function readTimeline() {
  entries = data.entries.map(readEntry);
  story = data.story?.map(readEntry);
  for (const [at, from, to, text] of data.lost) entries.push({ at, kind: "lost", nodes: [from], about: [to], who: names[from], text, causes: [] });
  entries.sort((one, other) => one.at - other.at);
  shown = entries;
}

// Moves to the time of an entry, and chooses the cell of a suspicion or a failure.
function visit(entry) {
  if (["failed", "suspected"].includes(entry.kind) && entry.about.length > 0) pinned = [entry.nodes[0], entry.about[0]];
  setTime(entry.at);
}

function filterTimeline() {
  const node = Number(element("node").value), text = element("search").value.toLowerCase();
  const about = (entry) => node < 0 || entry.nodes.includes(node) || entry.about.includes(node) || entry.kind === "step";
  const isWanted = (entry) => entry.kind !== "lost" || element("lost").checked;
  // A range such as n[1-9] hides its names, so they are searched too.
  const words = (entry) => [entry.who, entry.text, ...entry.causes, ...[...entry.nodes, ...entry.about].map((node) => names[node])].join(" ");
  const all = story && !element("unfold").checked ? story : entries;
  shown = all.filter((entry) => isWanted(entry) && about(entry) && (text === "" || words(entry).toLowerCase().includes(text)));
  sizeTimeline();
  followTimeline();
}

function sizeTimeline() {
  tops = [0];
  for (const entry of shown) tops.push(tops.at(-1) + (entry.height ?? ROW_HEIGHT));
  element("rows").style.height = `${tops.at(-1)}px`;
}

// How many of the shown entries meet a condition that holds for the first ones only.
function countWhile(holds) {
  let low = 0, high = shown.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (holds(middle)) low = middle + 1; else high = middle;
  }
  return low;
}

const entriesBefore = () => countWhile((place) => shown[place].at <= time);

function followTimeline() {
  const list = element("timeline"), before = entriesBefore();
  // The second pass has the measured heights.
  for (let pass = 0; pass < 2; pass++) {
    const top = tops[Math.max(0, before - 1)];
    if (top < list.scrollTop || tops[before] > list.scrollTop + list.clientHeight) list.scrollTop = top - list.clientHeight / 2;
    drawTimeline();
  }
}

function drawTimeline() {
  const list = element("timeline"), before = entriesBefore();
  const first = Math.max(0, countWhile((place) => tops[place + 1] <= list.scrollTop) - 5);
  const last = Math.min(shown.length, first + Math.ceil(list.clientHeight / ROW_HEIGHT) + 10);
  const rows = [];
  for (let place = first; place < last; place++) {
    const entry = shown[place];
    const row = make("div", "", `entry ${entry.kind}`);
    row.classList.toggle("now", place === before - 1);
    row.classList.toggle("later", place >= before);
    row.append(make("span", clock(entry.at), "clock"), make("span", entry.who, "who"), make("span", entry.text, "what"));
    row.append(...entry.causes.map((cause) => make("div", cause, "remark")));
    row.addEventListener("click", () => visit(entry));
    rows.push(row);
  }
  element("rows").replaceChildren(...rows);
  const heights = rows.map((row) => row.offsetHeight || ROW_HEIGHT);
  const hasChanged = heights.some((height, index) => height !== (shown[first + index].height ?? ROW_HEIGHT));
  heights.forEach((height, index) => { shown[first + index].height = height; });
  if (hasChanged) sizeTimeline();
  rows.forEach((row, index) => { row.style.top = `${tops[first + index]}px`; });
}

// The replies that are too long for the timeline. A run gets a line for each status.
const RESULTS_MAX = 200;
function writeResults() {
  const replies = entries.filter((entry) => entry.kind === "reply" && /^(run|query|keys|why)\b/.test(entry.text));
  element("commands").hidden = replies.length === 0;
  element("commands").querySelector("small")?.remove();
  if (replies.length > RESULTS_MAX) element("commands").firstChild.append(make("small", `the first ${RESULTS_MAX} of ${replies.length}`));
  for (const { at, who, text } of replies.slice(0, RESULTS_MAX)) {
    const [command, result = ""] = text.split(/: (.*)/s);
    const row = make("tr");
    row.append(make("td", clock(at), "clock"), make("td", `${who}: ${command}`), make("td", command.startsWith("run") ? result.replaceAll("), ", ")\n") : result));
    row.addEventListener("click", () => setTime(at));
    element("results").append(row);
  }
}

function writeMembers() {
  element("members").hidden = data.members.length === 0;
  for (const cells of data.members) {
    const row = make("tr");
    row.append(...cells.map((text) => make("td", text)));
    element("addresses").append(row);
  }
}

// How events and queries spread: a row each, with a curve of how many had it.
let spreadRows;
function writeSpreads() {
  spreadRows = [];
  element("spread").hidden = data.spreads.length === 0;
  for (const [text, heard] of data.spreads) {
    const first = heard[0][0], last = heard[heard.length - 1][0];
    const row = make("tr"), curve = make("canvas"), now = make("td"), cell = make("td");
    cell.append(curve);
    const what = make("td", text);
    what.title = text;
    row.append(what, ...[clock(first), clock(last), `${last - first} ms`, `${heard[Math.ceil(heard.length / 2) - 1][0] - first} ms`, `${heard.length} of ${count}`].map((words) => make("td", words)), now, cell);
    row.addEventListener("click", () => setTime(first));
    element("spreads").append(row);
    const reached = new Set(heard.map(([, node]) => node));
    const nodes = (isReached) => someNames([...names.keys()].filter((node) => reached.has(node) === isReached));
    // A node that a query's filter excludes has missed nothing.
    const ofQuery = () => (reached.size * 2 > count ? `reached all but ${nodes(false)}` : `reached ${nodes(true)}`);
    if (reached.size < count) what.append(make("div", text.startsWith("query ") ? ofQuery() : `missed by ${nodes(false)}`, "remark"));
    spreadRows.push({ heard, curve, now });
  }
}

function drawSpreads() {
  const fill = colour("left");
  for (const { heard, curve } of spreadRows) {
    const { pen, width, height } = paint(curve, 18, 130);
    const first = heard[0][0], length = Math.max(1, heard[heard.length - 1][0] - first);
    pen.fillStyle = fill;
    heard.forEach(([at], place) => {
      const x = ((at - first) / length) * (width - 2), tall = ((place + 1) / count) * (height - 2);
      const next = place + 1 < heard.length ? ((heard[place + 1][0] - first) / length) * (width - 2) : width;
      pen.fillRect(x, height - 1 - tall, Math.max(1, next - x), tall);
    });
  }
}

function tellSpreads() {
  for (const { heard, now } of spreadRows) {
    let by = heard.length;
    while (by > 0 && heard[by - 1][0] > time) by--;
    const text = String(by);
    if (now.textContent !== text) now.textContent = text;
  }
}

// Playing: at `speed` times real time, or else the whole run in half a minute.
let playing = 0, speed;
function play(on) {
  cancelAnimationFrame(playing);
  playing = 0;
  element("play").textContent = on ? "pause" : "play";
  if (!on) return;
  if (time >= data.end) setTime(0);
  let last = performance.now();
  let exact = time, reached = time;
  const frame = (now) => {
    // Whoever jumps to a time wants to look at it.
    if (time !== reached) return play(false);
    exact += (now - last) * (speed ?? data.end / 30000);
    last = now;
    setTime(exact);
    reached = time;
    if (time >= data.end) play(false); else playing = requestAnimationFrame(frame);
  };
  playing = requestAnimationFrame(frame);
}

// Playing replaces the rows of a list, and a click is lost if its row goes before the button is released.
function pauseOnPress(list) {
  list.addEventListener("pointerdown", () => play(false));
}

function key(event) {
  if (event.target.matches?.("select, textarea, input:not([type=range], [type=checkbox])") || event.ctrlKey || event.metaKey || event.altKey) return;
  // These keys press the control that has the focus.
  if ([" ", "Enter"].includes(event.key) && event.target.matches?.("button, [type=checkbox], [role=checkbox]")) return;
  const step = event.shiftKey ? 100 : 1000;
  const before = entriesBefore();
  const act = {
    ArrowLeft: () => setTime(time - step),
    ArrowRight: () => setTime(time + step),
    Home: () => setTime(0),
    End: () => setTime(data.end),
    n: () => before < shown.length && setTime(shown[before].at),
    p: () => { const entry = shown.findLast((entry) => entry.at < time); if (entry) setTime(entry.at); },
    Enter: () => before > 0 && visit(shown[before - 1]),
    " ": () => play(playing === 0),
  }[event.key];
  if (!act) return;
  event.preventDefault();
  if (event.key !== " ") play(false);
  act();
}

function draw() {
  drawCharts();
  layOut();
  drawMatrix();
  drawSpreads();
  sizeTimeline();
  drawTimeline();
  placePlayhead();
}

function listen() {
  slider.addEventListener("input", () => setTime(Number(slider.value)));
  element("play").addEventListener("click", (event) => { event.target.blur(); play(playing === 0); });
  element("node").addEventListener("change", filterTimeline);
  element("search").addEventListener("input", filterTimeline);
  element("lost").addEventListener("change", filterTimeline);
  element("unfold").addEventListener("change", filterTimeline);
  element("timeline").addEventListener("scroll", drawTimeline);
  pauseOnPress(element("timeline"));
  pauseOnPress(element("cause"));
  document.addEventListener("keydown", key);
  timeChart(element("axis"), (at) => clock(at));
  timeChart(element("steps"), tellBar, (at, x, y) => setTime(barAt(x, y)?.bar.from ?? at));
  timeChart(element("beliefs"), tellBeliefs);
  timeChart(element("health"), tellHealth);
  timeChart(element("packets"), tellPackets);
  timeChart(element("bytes"), tellBytes);
  addEventListener("resize", draw);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
}

// Shows a report in place of the last one. The time, the chosen cell and the filters stay.
function show(report) {
  const isFirst = !data;
  const cell = pinned?.map((node) => report.nodes.indexOf(names[node]));
  const filtered = isFirst ? -1 : report.nodes.indexOf(names[element("node").value]);
  data = report;
  names = data.nodes;
  count = names.length;
  WORDS = WORDS_BY_SOURCE[data.source];
  flow = readFlow();
  causes = readCauses();
  beliefs = new Beliefs();
  peek = new Beliefs();
  pinned = cell?.every((node) => node >= 0) ? cell : null;
  hovered = null;
  labelCache.clear();
  readHealth();
  readTimeline();
  for (const id of ["scenario", "facts", "findings", "notes", "faults", "legend", "results", "addresses", "spreads", "cause"]) element(id).replaceChildren();
  writeHeader();
  writeResults();
  writeMembers();
  writeSpreads();
  slider.max = data.end;
  element("node").replaceChildren(new Option("all nodes", -1), ...names.map((name, node) => new Option(name, node)));
  element("node").value = filtered;
  element("lost").parentElement.hidden = data.lost.length === 0;
  element("unfold").parentElement.hidden = !story;
  if (isFirst) listen();
  const start = isFirst ? recall() : time;
  draw();
  filterTimeline();
  setTime(start);
}

// The page of `sim serve` has no report until its first run ends.
const embedded = JSON.parse(element("data").textContent);
if (embedded) show(embedded);
