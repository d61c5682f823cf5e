// The cause of the chosen cell: the packet that was lost, and the fault that lost it.

let clues;
const readClues = () => data.clues.map(([at, node, of, sent, packet, fault]) => ({ at, node, of, sent, packet, since: data.blamed[fault][0], fault: data.blamed[fault][1] }));
// A clue counts for a belief if it is at most this much older, in milliseconds.
const CLUE_AGE = 10000;

// The node's own clue for a suspicion or a report. Without one, it has believed another node.
function clueOf(beliefs, node, of) {
  const cell = node * count + of;
  if (!["suspect", "failed"].includes(STATES[beliefs.state[cell]])) return undefined;
  const fits = (clue) => clue.of === of && clue.at <= beliefs.time && clue.at >= beliefs.since[cell] - CLUE_AGE;
  return clues.findLast((clue) => clue.node === node && fits(clue)) ?? clues.findLast(fits);
}

// The clue stays while its buttons move the time to before the report.
let shownClue;
function tellClue(clue) {
  if (clue === shownClue) return;
  shownClue = clue;
  element("clue").replaceChildren(...(clue ? [
    jump(clue.sent, `because ${clue.packet}`),
    jump(clue.since, `fault: ${clue.fault}`),
  ] : []));
}

// A button that sets the time.
function jump(at, text) {
  const button = make("button");
  button.type = "button";
  button.dataset.at = at;
  button.append(make("span", clock(at), "clock"), make("span", text));
  button.addEventListener("click", () => setTime(at));
  return button;
}
