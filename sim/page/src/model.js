// What the page knows, and what everybody believed at a time.

// `show` sets these, and replaces them when `sim serve` has a new run.
let data, names, count, flow, WORDS;
const STATES = ["unknown", "alive", "suspect", "leaving", "left", "failed"];
const DOWN = 10, UP = 11, FROZEN = 12, UNSEEN = 13;
const hasNoBeliefs = (process) => process === DOWN || process === UNSEEN;

// Every change as columns; the groups of the data are taken apart.
function readFlow() {
  const each = (act) => {
    let at = 0, place = 0;
    for (const group of data.changes) {
      at += group[0];
      if (group.length === 3) act(place++, at, group[1], group[2], 0, 0);
      for (let i = 4; i < group.length; i++) {
        const more = group[i] < 0 ? -group[i] : 1;
        const first = group[i] < 0 ? group[i - 1] + 1 : group[i];
        for (let of = first; of < first + more; of++) act(place++, at, group[1], group[2], group[3], of);
      }
    }
    return place;
  };
  const length = each(() => {});
  const columns = {
    length,
    at: new Float64Array(length),
    node: new Uint16Array(length),
    state: new Uint8Array(length),
    incarnation: new Uint32Array(length),
    of: new Uint16Array(length),
  };
  each((place, at, node, state, incarnation, of) => {
    columns.at[place] = at;
    columns.node[place] = node;
    columns.state[place] = state;
    columns.incarnation[place] = incarnation;
    columns.of[place] = of;
  });
  return columns;
}

const processName = (node, time) => data.aliases.findLast(([at, host]) => host === node && at <= time)?.[2] ?? names[node];

// What everybody believes at a time, and of how many of the others each believes what.
class Beliefs {
  constructor() {
    this.state = new Uint8Array(count * count);
    this.incarnation = new Uint32Array(count * count);
    this.since = new Float64Array(count * count);
    this.process = new Uint8Array(count);
    this.self = new Uint16Array(count);
    this.counts = new Uint16Array(count * STATES.length);
    this.reset();
  }

  reset() {
    this.next = 0;
    this.time = -1;
    this.state.fill(0);
    this.process.fill(DOWN);
    this.counts.fill(0);
    for (let node = 0; node < count; node++) {
      this.counts[node * STATES.length] = count - 1;
      this.self[node] = node;
    }
  }

  seek(time) {
    if (time < this.time) this.reset();
    while (this.next < flow.length && flow.at[this.next] <= time) this.step();
    this.time = time;
  }

  step() {
    const place = this.next++;
    const node = flow.node[place], state = flow.state[place];
    const counts = node * STATES.length;
    if (state >= DOWN) {
      if (hasNoBeliefs(this.process[node])) {
        const member = names.indexOf(processName(node, flow.at[place]));
        this.self[node] = member < 0 ? node : member;
      }
      this.process[node] = state;
      if (hasNoBeliefs(state)) {
        this.state.fill(0, node * count, (node + 1) * count);
        this.counts.fill(0, counts, counts + STATES.length);
        this.counts[counts] = count - 1;
      }
      return;
    }
    const of = flow.of[place], cell = node * count + of;
    if (of !== this.self[node]) {
      this.counts[counts + this.state[cell]]--;
      this.counts[counts + state]++;
    }
    if (this.state[cell] !== state || this.incarnation[cell] !== flow.incarnation[place]) this.since[cell] = flow.at[place];
    this.state[cell] = state;
    this.incarnation[cell] = flow.incarnation[place];
  }
}

// Seconds since the start, or the time of day in UTC for a real incident.
function clock(ms) {
  if (data.wall !== null) return new Date(data.wall + ms).toISOString().slice(11, 22);
  return `${Math.floor(ms / 1000)}.${String(Math.floor((ms % 1000) / 10)).padStart(2, "0")}s`;
}

// The words that depend on the source of the data.
const WORDS_BY_SOURCE = {
  Simulation: { bars: "Scenario steps", counters: "Injected faults", run: "running", unknown: "unknown" },
  Recordings: { bars: "Detected faults", counters: "Lost packets", run: "recorded", unknown: "unknown or not recorded", unseen: "there is no recording of" },
  Looks: { bars: "Findings", run: "responding", unknown: "unknown or no answer", unseen: "there is no answer from" },
};

const blankText = (process, time, who) => `at ${clock(time)} ${process === DOWN ? "no process runs on" : WORDS.unseen} ${who}`;

// The name of a node, and the one under which it ran at a time if that was another's.
function nameAt(node, time) {
  const name = processName(node, time);
  return name === names[node] ? name : `${names[node]} (as ${name})`;
}

// A real agent without a recording has none, even if it is known to be frozen.
const hasView = (beliefs, node) => !hasNoBeliefs(beliefs.process[node]) && (data.wall === null || beliefs.state[node * count + node] !== 0);

function beliefText(beliefs, node, of) {
  const time = beliefs.time, who = nameAt(node, time), cell = node * count + of;
  const whom = beliefs.self[node] === of ? "itself" : names[of];
  if (!hasView(beliefs, node)) return blankText(beliefs.process[node], time, who);
  const frozen = beliefs.process[node] === FROZEN ? ", frozen," : "";
  if (beliefs.state[cell] === 0) return `at ${clock(time)} ${who}${frozen} does not list ${whom}`;
  const state = STATES[beliefs.state[cell]];
  return `at ${clock(time)} ${who}${frozen} sees ${whom} as ${state} (incarnation ${beliefs.incarnation[cell]}), since ${clock(beliefs.since[cell])}`;
}

function countsText(counts) {
  const parts = [];
  for (let state = 1; state < STATES.length; state++) if (counts[state] > 0) parts.push(`${counts[state]} ${STATES[state]}`);
  if (counts[0] > 0) parts.push(`${counts[0]} unknown`);
  return parts.length ? parts.join(", ") : "none";
}

// The moment at which the most beliefs were "failed"; the end if there was none.
function worstMoment() {
  const beliefs = new Beliefs();
  let failed = 0, most = 0, worst = data.end;
  while (beliefs.next < flow.length) {
    const node = flow.node[beliefs.next], at = flow.at[beliefs.next], place = node * STATES.length + 5;
    failed -= beliefs.counts[place];
    beliefs.step();
    failed += beliefs.counts[place];
    if (failed > most) [most, worst] = [failed, at];
  }
  return worst;
}
