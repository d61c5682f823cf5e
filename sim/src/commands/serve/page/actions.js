// The buttons that edit the scenario. The server writes the text.

import { enable, part, typed } from "./dom.js";
import { Series, asRefusal, call } from "./server.js";
import { inTurn, on, redo, select, setText, state, undo } from "./state.js";

const percent = typed("percent", HTMLSelectElement);
const eventName = typed("name", HTMLInputElement);

const STEPS = ["cut", "heal", "loss", "crash", "pause", "resume", "restart", "leave", "event"];

/** @param {string} id @returns {string} Why a button cannot be used now, or nothing. */
function obstacle(id) {
  const selected = state.selection.length;
  if (state.error) return "Fix the scenario's text first, or undo the change.";
  if (part("expect").ariaBusy === "true") return "Wait for the expectation, which may move the cursor.";
  if (selected === 0 && !["heal", "loss", "expect", "seed"].includes(id)) return "Select nodes on the ring first.";
  return id === "cut" && selected === count ? "Select only the nodes of one side." : "";
}

// An expectation takes a run, which must not hold up a later change of the text.
const edits = new Series();

/** @param {string} name @param {object} [fields] @param {(before: string, after: string) => boolean} [accept] */
export function edit(name, fields, accept = () => true) {
  inTurn(async () => {
    const before = state.text;
    part("expect").ariaBusy = String(name === "expect");
    const after = await /** @type {Promise<string>} */ (call(name, { text: before, job: edits.next(), ...fields })).catch(asRefusal);
    part("expect").ariaBusy = "false";
    if (after instanceof Error) refuse(after.message);
    else if (state.text === before && accept(before, after)) setText(after, "edited");
    else refuse("The text has changed meanwhile. Try again.");
  });
}

/** @param {string} reason */
function refuse(reason) {
  part("refusal").textContent = reason;
}

/** @param {string} id */
function addStep(id) {
  const value = { loss: percent.value, event: eventName.value }[id];
  state.hasActed = true;
  edit("step", { at: time, nodes: state.selection, verb: value === undefined ? id : { [id]: value } });
}

function addExpectation() {
  edit("expect", { at: time }, (...texts) => {
    // Other seeds may need a later deadline, and the next step must not come before it.
    const [old, all] = texts.map((text) => [...text.matchAll(/\bby = "([\d.]+)s"/g)].map((it) => Number(it[1]) * 1000));
    setTime(Math.max(time, all.find((by, place) => by !== old[place]) ?? 0));
    return true;
  });
}

/** @type {Record<string, (id: string) => void>} */
const BUTTONS = {
  ...Object.fromEntries(STEPS.map((id) => [id, addStep])),
  expect: addExpectation,
  seed: () => edit("seed"),
};

for (const [id, act] of Object.entries(BUTTONS)) {
  part(id).addEventListener("click", () => {
    const reason = obstacle(id);
    refuse(reason);
    if (reason === "") act(id);
  });
}
for (const [id, restore] of Object.entries({ undo, redo })) {
  part(id).addEventListener("click", () => {
    edits.cancel();
    inTurn(restore);
  });
}
part("text").addEventListener("input", () => edits.cancel());
part("all").addEventListener("click", () => select(names));
part("none").addEventListener("click", () => select([]));

on(["text", "run", "selection"], () => {
  for (const id of Object.keys(BUTTONS)) enable(id, obstacle(id) === "");
  enable("undo", state.past.length > 0);
  enable("redo", state.undone.length > 0);
  const { selection } = state;
  const some = selection.length > 1 ? `${selection.length} selected: ` : "Selected: ";
  part("selected").textContent = selection.length > 0 ? some + selection.join(", ") : "Click nodes, then an action";
  part("selected").title = selection.join(", ");
});
on(["text", "selection"], () => refuse(""));
