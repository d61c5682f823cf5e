// A member that runs on another host for a while.

const joined = entries.findLast((entry) => entry.text.includes("on spare) joined"));
say("entry", `${joined.text} about ${joined.about.map((node) => names[node])}`);
const believed = (node, at) => {
  const then = new Beliefs();
  then.seek(at);
  return `${nameAt(node, at)}: ${countsText(then.counts.subarray(node * STATES.length, (node + 1) * STATES.length))}`;
};
say("guest", believed(3, 29000));
say("itself again", believed(3, 59000));
