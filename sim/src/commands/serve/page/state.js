// The scenario's text, and all that follows from it: its run, and the packets around the cursor.
//
// The report's scripts keep the cursor (`time`) and the chosen cell (`pinned`). Each change of the
// state is announced by an event on the document.

import { briefCause } from "./dom.js";
import { Series, asRefusal, call } from "./server.js";

/**
 * @typedef {{line: number, at: number, met: boolean | null}} Verdict
 * @typedef {{at: number, fault: "cut" | "unplug" | "loss" | "block", begins: boolean, from: number[], to: number[]}} LinkChange
 * @typedef {{report: {story?: [number, string, number[], {causes: string[]}][]}, verdicts: Verdict[], links: LinkChange[], steps: {index: number, at: number, text: string}[]}} Run
 * @typedef {{t_ns: number, from: string, to: string, transport: string, messages: string[], bytes: number, problem: string | null, lost: string | null}} Packet
 * @typedef {{from: number, to: number, packets: Packet[]}} Trace
 * @typedef {{at: number, job: {number: number}, isPending: boolean, result: Promise<Trace | null>}} Tracing
 * @typedef {"text" | "run" | "selection" | "cursor" | "trace"} Topic
 */

export const state = {
  text: "",
  /** @type {string[]} The texts to which Undo goes back. */
  past: [],
  /** @type {string[]} The texts to which Redo goes. */
  undone: [],
  /** @type {(Run & {text: string}) | null} The last good run. */
  run: null,
  /** @type {import("./server.js").Refusal | null} Why the text has no run. */
  error: null,
  /** @type {number | null} The percentage of a run in progress. */
  progress: null,
  /** @type {string[]} Names of nodes, in the order in which they were selected. */
  selection: [],
  /** Whether an action has used the selection, so that the next click starts a new one. */
  hasActed: false,
  /** @type {Trace | null} */
  trace: null,
};

/** @param {Topic} topic */
const announce = (topic) => document.dispatchEvent(new Event(topic));

/** @param {Topic[]} topics @param {() => void} listener */
export function on(topics, listener) {
  for (const topic of topics) document.addEventListener(topic, listener);
}

/** @param {string[]} nodes */
export function select(nodes) {
  state.selection = [...new Set(nodes)];
  state.hasActed = false;
  pinned = null;
  announce("selection");
  setTime(time);
}

// A run waits for a pause in the typing, in milliseconds.
const TYPING_PAUSE = 300;
let typingTimer = 0;
let isTyping = false;
let running = Promise.resolve();

/**
 * Replaces the text, and runs it. Typing is undone back to its last pause.
 * @param {string} text
 * @param {"typed" | "edited" | "restored"} how
 */
export function setText(text, how) {
  if (how === "edited" || (how === "typed" && !isTyping)) state.past.push(state.text);
  if (how !== "restored") state.undone = [];
  isTyping = how === "typed";
  state.text = text;
  announce("text");
  clearTimeout(typingTimer);
  const start = () => {
    isTyping = false;
    running = runText();
  };
  if (isTyping) typingTimer = setTimeout(start, TYPING_PAUSE);
  else start();
}

/** @param {string[]} from @param {string[]} to */
function restore(from, to) {
  const text = from.pop();
  if (text === undefined) return;
  to.push(state.text);
  setText(text, "restored");
}

export const undo = () => restore(state.past, state.undone);
export const redo = () => restore(state.undone, state.past);

let queue = Promise.resolve();

/**
 * Does some work after all that was queued before, so that quick clicks build on each other.
 * @param {() => Promise<void> | void} work
 */
export function inTurn(work) {
  queue = queue.then(work).catch(reportError);
}

const PROGRESS_INTERVAL = 200;
const runs = new Series();

async function runText() {
  const text = state.text;
  const job = runs.next();
  // The packets take a run of their own, which need not wait for this one.
  const tracing = state.run && requestTrace(text);
  let isOver = false;
  const poll = setInterval(async () => {
    const percent = await call("progress", { job }).catch(() => 0);
    if (isOver || !runs.isNewest(job)) return;
    state.progress = percent;
    announce("run");
  }, PROGRESS_INTERVAL);
  const result = await /** @type {Promise<Run>} */ (call("run", { text, job })).catch(asRefusal);
  isOver = true;
  clearInterval(poll);
  if (!runs.isNewest(job)) return;
  state.progress = null;
  state.error = result instanceof Error ? result : null;
  if (!(result instanceof Error)) showRun({ ...result, text }, tracing);
  announce("run");
}

/** @param {Run & {text: string}} run @param {Tracing | null} tracing */
function showRun(run, tracing) {
  // The report measures its elements, so they must be visible.
  document.body.classList.remove("empty");
  state.run = run;
  state.trace = null;
  if (tracing) awaitTrace(tracing);
  for (const [, , , entry] of run.report.story ?? []) entry.causes = entry.causes.map(briefCause);
  show(run.report);
  state.selection = state.selection.filter((name) => names.includes(name));
}

const traces = new Series();
/** @type {Tracing | null} The last request for packets of the run that is shown. */
let latest = null;

/** @param {string} text @returns {Tracing} */
function requestTrace(text) {
  const job = traces.next();
  const result = /** @type {Promise<Trace>} */ (call("packets", { text, job, at: time }));
  return { at: time, job, isPending: true, result: result.catch(() => null) };
}

/** @param {Tracing} tracing */
async function awaitTrace(tracing) {
  latest = tracing;
  const trace = await tracing.result;
  // If the text that has cancelled it turns out to be invalid, this run stays and needs its packets.
  const isCancelled = !trace && !traces.isNewest(tracing.job);
  if (isCancelled) await running;
  tracing.isPending = false;
  if (latest !== tracing) return;
  if (isCancelled) latest = null;
  state.trace = trace ?? state.trace;
  announce("trace");
  if (trace || isCancelled) followCursor();
}

// Fetches the packets around the cursor before it reaches an edge of those at hand.
function followCursor() {
  const { run, trace } = state;
  if (!run || latest?.isPending || latest?.at === time) return;
  if (trace) {
    const margin = (trace.to - trace.from) / 6;
    if ((trace.from === 0 || time > trace.from + 2 * margin) && (trace.to >= data.end || time < trace.to - margin)) return;
  }
  awaitTrace(requestTrace(run.text));
}

on(["cursor"], followCursor);
