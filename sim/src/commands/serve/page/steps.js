// A handle on the time axis for each step, with which it is moved or deleted.

import { edit } from "./actions.js";
import { enable, part } from "./dom.js";
import { on, state } from "./state.js";

const row = part("handles");
// The distance of handles with the same time, and the least movement that is a drag, in pixels.
const SPACING = 14, DRAG_MIN = 4;

/** The index of the chosen step in the text. */
let chosen = -1;
/** The result of the last move. Its steps have the indices of those on the page. */
let moved = "";

/** @param {"shift" | "delete"} name @param {number} [by] */
function change(name, by) {
  if (chosen < 0) return;
  const shown = state.run?.text;
  edit(name, { index: chosen, by }, (before, after) => {
    if (before !== shown && before !== moved) return false;
    moved = name === "shift" ? after : "";
    return true;
  });
}

function draw() {
  const hadFocus = row.contains(document.activeElement);
  let left = 0;
  row.replaceChildren(...(state.run?.steps ?? []).map((step) => {
    const handle = make("button", "", step.index === chosen ? "chosen" : "");
    left = Math.max(left + SPACING, xOf(step.at, row.clientWidth));
    handle.style.left = `${left}px`;
    handle.title = `${clock(step.at)} ${step.text}. Drag it, or use ←, → and Delete`;
    handle.addEventListener("pointerdown", (event) => drag(event, step, handle));
    handle.addEventListener("focus", () => {
      chosen = step.index;
      for (const other of row.children) other.classList.toggle("chosen", other === handle);
      enable("delete", true);
    });
    return handle;
  }));
  enable("delete", chosen >= 0);
  if (hadFocus) /** @type {HTMLElement | null} */ (row.querySelector(".chosen"))?.focus();
}

/** @param {PointerEvent} start @param {{at: number}} step @param {HTMLElement} handle */
function drag(start, step, handle) {
  if (start.button !== 0) return;
  start.preventDefault();
  handle.focus();
  handle.setPointerCapture(start.pointerId);
  const [width, unit] = [row.clientWidth, data.end >= 60_000 ? 1000 : 100];
  let at = step.at;
  setTime(at);
  handle.onpointermove = ({ clientX }) => {
    const way = clientX - start.clientX;
    at = Math.abs(way) < DRAG_MIN ? step.at : Math.round(timeOf(xOf(step.at, width) + way, width) / unit) * unit;
    handle.style.left = `${xOf(at, width)}px`;
    setTime(at);
  };
  handle.onpointerup = () => at !== step.at && change("shift", at - step.at);
  handle.onlostpointercapture = draw;
  handle.onkeydown = ({ key }) => key === "Escape" && draw();
}

// A bar stands for the step that begins it.
part("steps").addEventListener("pointerdown", (event) => {
  const [bar, steps] = [barAt(event.offsetX, event.offsetY)?.bar, state.run?.steps ?? []];
  const fitting = steps.filter(({ at }) => at === bar?.from);
  const step = fitting.length === 1 ? fitting[0] : fitting.find(({ text }) => text === bar?.text);
  if (step) drag(event, step, /** @type {HTMLElement} */ (row.children[steps.indexOf(step)]));
});
row.addEventListener("keydown", (event) => {
  const sign = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (sign && !event.altKey) change("shift", sign * (event.shiftKey ? 100 : 1000));
  else if (["Delete", "Backspace"].includes(event.key)) change("delete");
  else return;
  event.preventDefault();
  event.stopPropagation();
});
part("delete").addEventListener("click", () => change("delete"));
on(["text"], () => {
  if (state.text !== moved) [chosen, moved] = [-1, ""];
});
on(["run"], () => state.progress === null && draw());
new ResizeObserver(draw).observe(row);
