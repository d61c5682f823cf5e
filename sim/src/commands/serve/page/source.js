// The scenario's text, with its error and the verdicts of its expectations.
//
// A textarea cannot mark its lines. So it lies on an invisible copy of its text, which wraps in the
// same places, and has the numbers and colours.

import { part, tell, typed } from "./dom.js";
import { on, setText, state } from "./state.js";

const area = typed("text", HTMLTextAreaElement);
const copy = part("lines");

/** The lines that the last action has changed, counted from 1. */
let changed = { from: 0, to: -1 };

/** @param {number} line */
function scrollTo(line) {
  const row = copy.children[line - 1];
  if (!(row instanceof HTMLElement)) return;
  const { scrollTop, clientHeight } = part("code");
  if (row.offsetTop < scrollTop || row.offsetTop > scrollTop + clientHeight * 0.6) part("code").scrollTop = row.offsetTop - clientHeight / 4;
}

/** @param {number} line */
function goTo(line) {
  const start = state.text.split("\n").slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
  area.setSelectionRange(start, start);
  area.focus({ preventScroll: true });
  scrollTo(line);
}

let codeHeight = 0;

// A message above or below the text takes room from it, which must not hide the line that is being edited.
function keepLineInView() {
  const code = part("code");
  const line = document.activeElement === area ? area.value.slice(0, area.selectionEnd).split("\n").length : changed.from;
  const row = copy.children[line - 1];
  if (row instanceof HTMLElement && row.offsetTop < code.scrollTop + codeHeight) {
    code.scrollTop = Math.max(code.scrollTop, row.offsetTop + row.offsetHeight - code.clientHeight);
  }
  codeHeight = code.clientHeight;
}

/**
 * Replaces the textarea's text. That moves its caret to the very end, so it is put behind the change.
 * @param {string} text
 */
function replaceText(text) {
  const old = area.value;
  let kept = 0;
  while (kept < Math.min(old.length, text.length) && old.at(-1 - kept) === text.at(-1 - kept)) kept++;
  area.value = text;
  area.setSelectionRange(text.length - kept, text.length - kept);
}

function showText() {
  changed = { from: 0, to: -1 };
  if (area.value === state.text) return;
  const [before, after] = [area.value.split("\n"), state.text.split("\n")];
  const from = after.findIndex((line, place) => line !== before[place]) + 1;
  const isFirst = area.value === "";
  replaceText(state.text);
  if (isFirst || from === 0) return;
  // A new table begins like the one that it has pushed down.
  const start = after[from - 2]?.startsWith("[[") && after.length > before.length ? from - 1 : from;
  changed = { from: start, to: start + Math.max(0, after.length - before.length - 1) };
  drawLines();
  scrollTo(start);
}

/** @param {boolean | null} met @returns {{sign: string, kind: string, word: string}} */
function wording(met) {
  if (met === null) return { sign: "?", kind: "", word: "not checked" };
  return met ? { sign: "✓", kind: "met", word: "met" } : { sign: "✗", kind: "wrong", word: "not met" };
}

function drawLines() {
  const { run, text, error } = state;
  const verdicts = new Map(run?.text === text ? run.verdicts.map(({ line, met }) => [line, wording(met)]) : []);
  copy.replaceChildren(...text.split("\n").map((words, place) => {
    const line = place + 1;
    const { sign = "", kind = "" } = error?.line === line ? { kind: "wrong" } : (verdicts.get(line) ?? {});
    const row = make("div", words, `${kind} ${words && line >= changed.from && line <= changed.to ? "new" : ""}`);
    row.dataset.number = `${sign} ${line}`;
    return row;
  }));
}

function drawVerdicts() {
  const { run } = state;
  const lines = run?.text.split("\n") ?? [];
  part("verdicts").replaceChildren(...(run?.verdicts ?? []).map(({ line, at, met }) => {
    const { sign, kind, word } = wording(met);
    const button = make("button", `${sign} ${word} at ${clock(at)}, line ${line}: ${lines[line - 1].trim()}`, kind);
    button.title = button.textContent;
    button.addEventListener("click", () => {
      scrollTo(line);
      setTime(at);
    });
    return button;
  }));
}

/** @type {object | null} */
let drawnRun = null;

function drawOutcome() {
  const { run, text, error, progress } = state;
  tell("error", error ? `${error.line ? `line ${error.line}: ` : ""}${error.message}` : "");
  part("running").hidden = progress === null;
  typed("progress", HTMLProgressElement).value = progress ?? 0;
  document.body.classList.toggle("outdated", run?.text !== text);
  document.body.classList.toggle("invalid", error !== null);
  if (drawnRun !== run) drawVerdicts();
  drawnRun = run;
  drawLines();
}

area.addEventListener("input", () => setText(area.value, "typed"));
part("error").addEventListener("click", () => goTo(state.error?.line || 1));
on(["text"], showText);
on(["text", "run"], drawOutcome);
new ResizeObserver(keepLineInView).observe(part("code"));
