// Loading and saving. A change on disk replaces the text only if that has no unsaved edits, and a
// save replaces the file only if this page has seen what is in it.

import { part, tell } from "./dom.js";
import { asRefusal, call } from "./server.js";
import { inTurn, on, setText, state } from "./state.js";

const POLL_INTERVAL = 1000;

let site = { name: "", hasFile: false, blank: "", command: "" };
/** @type {string | null} The text that was last loaded or saved. */
let known = null;
/** @type {string | null} The file's text, if it is neither that nor loaded. */
let conflicting = null;
/** Why the last save has failed, and why the file cannot be read. */
let saveProblem = "", readProblem = "";
let isDeleted = false, configVersions = "[]";

const hasEdits = () => state.text !== (known ?? site.blank);

function draw() {
  part("unsaved").hidden = !hasEdits() && !isDeleted;
  part("conflict").hidden = conflicting === null;
  tell("fileproblem", saveProblem || readProblem);
  if (state.text !== known || isDeleted) part("saved").hidden = true;
}

/** @param {string | null} text The file's text, or `null` if it is missing. */
function noteFile(text) {
  isDeleted = text === null && known !== null;
  const isNews = text !== null && text !== known && text !== state.text;
  conflicting = isNews && hasEdits() ? text : null;
  // A file is often missing only for a moment, as while Git switches branches.
  if (conflicting !== null || text === null) return;
  known = text;
  if (isNews) setText(text, "edited");
}

async function poll() {
  try {
    noteFile(await call("read"));
    const before = configVersions;
    configVersions = await call("configs");
    if (configVersions !== before) setText(state.text, "restored");
    readProblem = "";
  } catch (error) {
    readProblem = asRefusal(error).message;
  }
  draw();
  setTimeout(() => inTurn(poll), POLL_INTERVAL);
}

/** @param {string | null} replaced The text that the file may have. */
async function write(replaced) {
  const { text } = state;
  try {
    /** @type {string} */
    const now = site.hasFile ? await call("save", { text, known: replaced }) : download(text);
    [saveProblem, isDeleted] = ["", false];
    conflicting = now === text ? null : now;
    if (now === text) known = text;
    part("saved").hidden = now !== text;
  } catch (error) {
    saveProblem = asRefusal(error).message;
  }
  part("outcome").scrollTop = 0;
  draw();
}

/** @param {string} text @returns {string} */
function download(text) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([text], { type: "application/toml" }));
  link.download = site.name;
  link.click();
  return text;
}

export const save = () => inTurn(() => write(known));

export async function load() {
  site = await call("start");
  part("save").textContent = site.hasFile ? "Save" : "Download";
  part("advice").textContent = `${site.hasFile ? "Saved" : "Downloaded"}. To make it a snapshot test, run this. In CI, replace update by check:`;
  part("command").textContent = site.command;
  if (site.hasFile) known = await /** @type {Promise<string | null>} */ (call("read")).catch(() => null);
  setText(known ?? site.blank, "restored");
  if (site.hasFile) inTurn(poll);
}

part("save").addEventListener("click", save);
part("overwrite").addEventListener("click", () => {
  const seen = conflicting;
  inTurn(() => write(seen));
});
part("reload").addEventListener("click", () => inTurn(() => {
  if (conflicting === null) return;
  [known, conflicting] = [conflicting, null];
  setText(known, "edited");
}));
addEventListener("beforeunload", (event) => {
  if (hasEdits() || isDeleted) event.preventDefault();
});
on(["text"], draw);
