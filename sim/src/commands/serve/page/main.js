// Turns the report's page into an editor. The report's scripts are not modules, so their
// names are global. `report.d.ts` lists those in use.

import "./actions.js";
import "./cluster.js";
import "./diagram.js";
import "./source.js";
import "./steps.js";
import { part, tell, typed } from "./dom.js";
import { load, save } from "./file.js";
import { asRefusal } from "./server.js";
import { on, select, state } from "./state.js";

// A report without steps opens at its end, where a new step would have no effect.
const FIRST_STEP_AT = 10_000;

// Moves the parts of the report that an edit needs onto the first screen.
function arrange() {
  const timeline = /** @type {HTMLElement} */ (part("timeline").parentElement);
  timeline.classList.add("panel");
  part("timeline").tabIndex = 0;
  document.body.classList.add("empty");
  part("facts").before(part("toolbar"));
  part("left").parentElement?.before(part("desk"));
  part("when").append(part("transport"), part("handlebar"), /** @type {HTMLElement} */ (part("steps").parentElement));
  part("play").after(part("player"));
  part("diagram").before(timeline);
  part("outcome").append(part("findings"), part("explanation"), part("notes"));
}

function chooseStart() {
  // The report chooses the cell of the first failure, but the ring must not show one node's view unasked.
  select([]);
  if (time === data.end && data.findings.length === 0) setTime(Math.min(FIRST_STEP_AT, data.end / 2));
}

function connectPlayer() {
  const [cursor, speeds] = [typed("cursor", HTMLInputElement), typed("speed", HTMLSelectElement)];
  speed = Number(speeds.value);
  speeds.addEventListener("change", () => {
    speed = Number(speeds.value);
  });
  cursor.addEventListener("input", () => {
    if (Number.isFinite(cursor.valueAsNumber)) setTime(cursor.valueAsNumber * 1000);
  });
  on(["cursor"], () => {
    if (document.activeElement !== cursor) cursor.valueAsNumber = time / 1000;
  });
  let shouldChooseStart = location.hash === "";
  on(["run"], () => {
    if (!state.run) return;
    // Steps get round times from the slider.
    typed("slider", HTMLInputElement).step = data.end >= 60_000 ? "1000" : "100";
    if (shouldChooseStart) chooseStart();
    shouldChooseStart = false;
  });
}

document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.matches("textarea, input:not([type=range], [type=checkbox])");
  const isCommand = event.ctrlKey || event.metaKey;
  // Windows reports AltGr, which types letters, as Ctrl+Alt.
  const command = isCommand && !event.altKey ? event.key.toLowerCase() : "";
  // The browser's own history of the scenario's text lacks what the buttons have done.
  const hasOurHistory = !isTyping || event.target === part("text");
  // Enter must then select the entry, and not press the button that was used before.
  if (["n", "p"].includes(event.key) && !isTyping && !isCommand) part("timeline").focus();
  if (command === "s") save();
  else if (command === "z" && hasOurHistory) part(event.shiftKey ? "redo" : "undo").click();
  else if (command === "y" && hasOurHistory) part("redo").click();
  else if (event.key === "Escape" && !isTyping && state.run) select([]);
  else return;
  event.preventDefault();
});

// After a click with the mouse, the space key must play instead of pressing the button again.
document.addEventListener("click", ({ detail, target }) => {
  if (detail > 0 && target instanceof Element && !target.closest("#handles")) target.closest("button")?.blur();
});

arrange();
connectPlayer();
load().catch((error) => tell("error", asRefusal(error).message));
