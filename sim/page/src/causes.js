// The cause of the chosen cell: the packet that was lost, and the fault that lost it.

let causes;
const readCauses = () => data.causes.map(([at, node, of, sent, packet, fault]) => ({ at, node, of, sent, packet, since: data.blamed[fault][0], fault: data.blamed[fault][1] }));
// A cause counts for a belief if it is at most this much older, in milliseconds.
const CAUSE_AGE = 10000;

// The node's own cause for a suspicion or a report. Without one, it has believed another node.
function causeOf(beliefs, node, of) {
  const cell = node * count + of;
  if (!["suspect", "failed"].includes(STATES[beliefs.state[cell]])) return undefined;
  const fits = (cause) => cause.of === of && cause.at <= beliefs.time && cause.at >= beliefs.since[cell] - CAUSE_AGE;
  return causes.findLast((cause) => cause.node === node && fits(cause)) ?? causes.findLast(fits);
}

// The cause stays while its buttons move the time to before the report.
let shownCause;
function tellCause(cause) {
  if (cause === shownCause) return;
  shownCause = cause;
  element("cause").replaceChildren(...(cause ? [
    jump(cause.sent, `because ${cause.packet}`),
    jump(cause.since, `fault: ${cause.fault}`),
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
