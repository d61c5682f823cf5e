// Canvases: sizes, colours, and the time axis that all charts share.

const GUTTER = 112, MARGIN = 14;
const element = (id) => document.getElementById(id);
const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
const clamp = (value, low, high) => Math.max(low, Math.min(high, value));

// A cleared canvas of this height and of its parent's width, and a pen for it in CSS pixels.
function paint(canvas, height, width = canvas.parentElement.clientWidth) {
  const ratio = window.devicePixelRatio || 1;
  canvas.width = Math.round(width * ratio);
  canvas.height = Math.round(height * ratio);
  canvas.style.width = `${width}px`;
  canvas.style.height = `${height}px`;
  const pen = canvas.getContext("2d");
  pen.setTransform(ratio, 0, 0, ratio, 0, 0);
  pen.font = "11px system-ui, sans-serif";
  pen.textBaseline = "middle";
  return { pen, width, height };
}

const plotWidth = (width) => Math.max(1, width - GUTTER - MARGIN);
const xOf = (time, width) => GUTTER + (time / data.end) * plotWidth(width);
const timeOf = (x, width) => clamp(Math.round(((x - GUTTER) / plotWidth(width)) * data.end), 0, data.end);

// Round times that are at least `room` pixels apart.
function ticks(width, room) {
  // The labels of a wall clock end at hundredths of a second.
  const least = Math.max(data.wall === null ? 0 : 10, (data.end * room) / plotWidth(width));
  const round = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1e3, 2e3, 5e3, 1e4, 3e4, 6e4, 12e4, 3e5, 6e5, 18e5, 36e5, 72e5, 216e5, 864e5];
  const step = round.find((step) => step >= least) ?? Math.ceil(least);
  const times = [];
  for (let time = (step - (data.wall % step)) % step; time <= data.end; time += step) times.push(time);
  return times;
}

function tickText(time) {
  if (data.wall !== null) return clock(time).slice(0, time % 1000 === 0 ? 8 : 11);
  const seconds = time / 1000;
  if (data.end < 600000) return `${seconds}s`;
  const pad = (number) => String(Math.floor(number)).padStart(2, "0");
  return seconds < 3600 ? `${Math.floor(seconds / 60)}:${pad(seconds % 60)}` : `${Math.floor(seconds / 3600)}:${pad((seconds / 60) % 60)}:${pad(seconds % 60)}`;
}

// A text of at most so many pixels.
function fit(pen, text, room) {
  if (pen.measureText(text).width <= room) return text;
  let length = text.length;
  while (length > 0 && pen.measureText(`${text.slice(0, length)}…`).width > room) length--;
  return length > 0 ? `${text.slice(0, length)}…` : "";
}

// The names without the words that all names of as many words share: `use1a…01` for `use1a-web-01`.
// With `isTight`, words also lose the start that they share: `a…01`.
function distinctParts(isTight) {
  const split = names.map((name) => name.split(/([-_. ])/));
  return split.map((words, node) => {
    const peers = split.filter((other) => other.length === words.length);
    const kept = words.map((word, place) => {
      if (place % 2 === 1) return word;
      if (peers.every((other) => other[place] === word)) return "…";
      const starts = isTight ? [...word.matchAll(/\d+|\D/gu)].map(({ index }) => index) : [0];
      return word.slice(starts.findLast((start) => peers.every((other) => other[place].startsWith(word.slice(0, start)))));
    });
    return kept.join("").replace(/[-_. ]?(…[-_. ]?)+/g, "…").replace(/^…|…$/g, "") || names[node];
  });
}

// The names of the nodes in at most so many pixels. Hosts often differ only in a number, in the middle or at the end.
// If dropping what they share is not enough, each name keeps the piece with which the most labels differ, counted from its start or from its end.
const labelCache = new Map();
function labels(pen, room) {
  if (labelCache.has(room)) return labelCache.get(room);
  const fits = (text) => pen.measureText(text).width <= room;
  const shorten = (head, skipped, texts = names) => texts.map((name, node) => {
    if (fits(names[node])) return names[node];
    if (fits(name)) return name;
    const chars = [...name], end = Math.max(1, chars.length - skipped);
    const label = (start) => `${chars.slice(0, Math.min(head, start)).join("")}${start > head ? "…" : ""}${chars.slice(start, end).join("")}${end < chars.length ? "…" : ""}`;
    let start = end - 1;
    while (start > 0 && fits(label(start - 1))) start--;
    return label(start);
  });
  let best = shorten(0, 0);
  const longest = Math.max(...names.map((name) => name.length));
  for (let skipped = 0; skipped < longest && new Set(best).size < count; skipped++) {
    // A piece that ends within a word or a number would mislead.
    if (skipped > 0 && !names.some((name) => /[^\p{L}\p{N}]/u.test(name.at(-skipped) ?? ""))) continue;
    for (const other of [shorten(0, skipped), shorten(3, skipped)]) if (new Set(other).size > new Set(best).size) best = other;
  }
  const starts = names.map((name) => fit(pen, name, room));
  if (new Set(starts).size >= new Set(best).size) best = starts;
  if (!names.every(fits)) {
    for (const parts of [distinctParts(true), distinctParts(false)]) {
      for (let head = 0; head < 8; head++) {
        const other = shorten(head, 0, parts), gain = new Set(other).size - new Set(best).size;
        if (other.every(fits) && (gain > 0 || (gain === 0 && parts.every(fits)))) best = other;
      }
    }
  }
  labelCache.set(room, best);
  return best;
}

// The height of a row of which there is one for each node.
function rowHeight(most) {
  for (const [nodes, height] of [[12, 22], [30, 14], [60, 9], [100, 6], [250, 3], [500, 2]]) if (count <= nodes) return Math.min(most, height);
  return 1;
}

// The names of rows, as many as there is room for.
function rowNames(pen, top, height) {
  pen.fillStyle = colour("faint");
  pen.textAlign = "right";
  const every = Math.ceil(12 / height);
  for (let node = 0, last = -12; node < count; node += every) {
    const y = Math.max(6, top + (node + 0.5) * height);
    if (y - last < 11) continue;
    pen.fillText(labels(pen, GUTTER - 24)[node], GUTTER - 8, y);
    last = y;
  }
}

const tip = element("tip");
function showTip(event, text) {
  tip.hidden = text === "";
  tip.textContent = text;
  const { width, height } = tip.getBoundingClientRect();
  tip.style.left = `${clamp(event.clientX + 14, 4, Math.max(4, window.innerWidth - width - 4))}px`;
  tip.style.top = `${event.clientY + 18 + height > window.innerHeight ? event.clientY - height - 8 : event.clientY + 18}px`;
}

// A chart on the time axis: a click sets the time, and what lies under the pointer is told.
function timeChart(canvas, tell, clicked = (time) => setTime(time)) {
  const at = (event) => {
    const box = canvas.getBoundingClientRect();
    return [timeOf(event.clientX - box.left, box.width), event.clientX - box.left, event.clientY - box.top];
  };
  canvas.addEventListener("click", (event) => clicked(...at(event)));
  canvas.addEventListener("mousemove", (event) => showTip(event, tell(...at(event))));
  canvas.addEventListener("mouseleave", () => { tip.hidden = true; });
}
