#!/usr/bin/env python3
"""Stops, restarts and uses five real agents for a long time, and checks for leaks and false failure reports.

    dev/stress/soak.py --serf target/release/serf --seconds 3600

n1 and n2 run all the time; their anonymous memory, file descriptors and zombie children are measured. n3, n4 and n5 are killed, leave and
return, while all agents get events, queries and tags. If n1 or n2 reports a failure of a member that was not killed, that is a false one.
The agents are encrypted, with snapshots and event handlers, on 127.77.0.1 to 127.77.0.5. Exit code 1: a leak or a false report.
"""
import bisect
import itertools
import json
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence

from villein import proc, script
from villein.agent import KEYS, Agent, wait_until

WITNESSES, ALL = ("n1", "n2"), ("n1", "n2", "n3", "n4", "n5")
WARM_UP, LONG_RUN = 60, 1800
# Limits for the second half of the run. In the first half the buffers of recent events and queries fill up; after that the allocator
# still keeps some memory of each burst.
SLOPE_MAX_KIB_PER_HOUR, DESCRIPTORS_MAX = 64, 12
# One step of memory within these limits does not count as growth.
STEP_MAX_KIB, STEP_SECONDS = 256, 30
# Seconds after a kill within which its failure may be reported.
DETECTION = 90


class Member(Agent):
    """An agent that is controlled through the program's own commands. It stores the time of each kill."""

    def __init__(self, program, folder, name):
        super().__init__(program, folder, name, f"127.77.0.{name[1:]}", f"-snapshot={os.path.join(folder, name)}.snapshot", "-rejoin",
                         "-encrypt=" + KEYS[0], "-event-handler=user:tick=cat >/dev/null", "-event-handler=query:load=echo 1")
        self.killed = []

    def command(self, *words):
        """Runs a command of the program against this agent. Returns its output."""
        return subprocess.run([self.program, *words, self.rpc_option()], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True, timeout=60).stdout

    def crash(self):
        self.killed.append(time.time())
        self.kill()

    def leave(self):
        self.command("leave")
        self.process.wait(timeout=60)
        self.process = None

    def failures(self):
        """Returns the failures that it reported, as (seconds since 1970, name)."""
        return [(time.mktime(time.strptime(when, "%Y/%m/%d %H:%M:%S")), name)
                for when, name in re.findall(r"(\S+ \S+) \[INFO\] serf: EventMemberFailed: (\S+)", self.log())]


def growth(times: Sequence[float], memory: Sequence[int], step_max: int = STEP_MAX_KIB) -> float:
    """Returns the growth per hour of the memory that is never given back, without its largest step.

    A leak keeps growing. But the heap also grows once, by about 80 KiB, when a large temporary buffer no longer fits into any gap.
    """
    kept = list(itertools.accumulate(reversed(memory), min))[::-1]
    # The last samples cannot show whether their memory is given back.
    settled = [(when, size) for when, size in zip(times, kept) if when <= times[-1] - STEP_SECONDS]
    seconds = settled[-1][0] - settled[0][0] - STEP_SECONDS if settled else 0
    if seconds <= 0:
        return 0.0
    step = max(size - kept[bisect.bisect_left(times, when - STEP_SECONDS)] for when, size in settled)
    return 3600 * (settled[-1][1] - settled[0][1] - min(step, step_max)) / seconds


def needs_more_time(samples: dict[str, list[tuple[float, int, int]]], seconds: int, passed: float) -> bool:
    """Tells whether the run goes on. If memory has grown in its second half, it takes twice as long, so that a leak shows a second step."""
    if passed < seconds:
        return True
    if seconds < LONG_RUN or passed >= 2 * seconds:
        return False
    for rows in samples.values():
        times, memory, _ = zip(*(row for row in rows if seconds / 2 <= row[0] <= seconds))
        if growth(times, memory, step_max=0) > SLOPE_MAX_KIB_PER_HOUR:
            return True
    return False


def keep_busy(agents: dict[str, Member]) -> None:
    """Sends enough events and queries to fill their buffers in the first half of a run of 30 minutes."""
    for name in WITNESSES:
        agents[name].command("event", "tick", str(time.time()))
        agents[name].command("query", "-timeout=100ms", "load")


def act(rng, agents, down, counts):
    """Performs one random action of an operator or a user, or simulates an accident."""
    up = [agent for agent in agents.values() if agent.process]
    what = rng.choice(["event", "event", "event", "query", "tags", "kill", "leave", "back", "back"])
    churned = [agent for agent in up if agent.name not in WITNESSES]
    if what == "event":
        rng.choice(up).command("event", "tick", str(rng.random()))
    elif what == "query":
        rng.choice(up).command("query", "-timeout=2s", "load")
    elif what == "tags":
        rng.choice(up).command("tags", "-set", f"round={rng.randrange(1000)}")
    elif what == "kill" and len(churned) > 1:
        agent = rng.choice(churned)
        agent.crash()
        down.append(agent)
    elif what == "leave" and len(churned) > 1:
        agent = rng.choice(churned)
        agent.leave()
        down.append(agent)
    elif what == "back" and down:
        down.pop(0).start(joins=agents.values())
    else:
        return
    counts[what] = counts.get(what, 0) + 1


def watch(agents, samples, passed):
    """Measures the agents that run all the time. Returns the highest number of zombies of one agent."""
    zombies = 0
    for name in WITNESSES:
        agent = agents[name]
        if agent.process.poll() is not None:
            sys.exit(f"{name} ended with exit code {agent.process.returncode}:\n{agent.log()[-2000:]}")
        zombies = max(zombies, list(proc.children(agent.process.pid).values()).count("Z"))
        if passed >= WARM_UP:
            samples[name].append((passed, agent.memory(), proc.descriptors(agent.process.pid)))
    return zombies


def play(arguments, folder):
    """Runs the agents for the given time. Returns the measurements."""
    rng = random.Random(arguments.seed)
    agents = {name: Member(arguments.serf, folder, name) for name in ALL}
    down, counts, samples, zombies = [], {}, {name: [] for name in WITNESSES}, 0
    alive = lambda: agents["n1"].command("members", "-status=alive").count("alive")
    try:
        for agent in agents.values():
            agent.start(joins=agents.values())
        begin, printed = time.time(), 0
        while needs_more_time(samples, arguments.seconds, passed := time.time() - begin):
            time.sleep(arguments.every)
            act(rng, agents, down, counts)
            keep_busy(agents)
            zombies = max(zombies, watch(agents, samples, passed))
            if passed - printed >= 60:
                printed = passed
                print(f"{passed:.0f} s: {counts}, " + ", ".join(f"{n} {agents[n].memory()} kB" for n in WITNESSES), file=sys.stderr)
        while down:
            down.pop(0).start(joins=agents.values())
        wait_until(lambda: alive() == len(ALL), limit=90, pause=1)
        return {"seconds": int(passed), "seed": arguments.seed, "deeds": counts, "alive at the end": alive(),
                "false failures": [(name, failed) for name in WITNESSES for when, failed in agents[name].failures()
                                   if not any(0 <= when + 1 - killed <= DETECTION for killed in agents[failed].killed)],
                "zombies": zombies, **{name: summary(samples[name], arguments.seconds) for name in WITNESSES}}
    finally:
        for agent in agents.values():
            agent.kill()


def summary(samples, seconds):
    times, memory, descriptors = zip(*samples) if samples else ([], [], [])
    half = bisect.bisect_left(times, seconds / 2)
    return {"own memory, kB": [memory[0], memory[-1]] if samples else [], "slope KiB/h": round(growth(times[half:], memory[half:]), 1),
            "descriptors": [min(descriptors, default=0), max(descriptors, default=0)]}


def problems(found):
    """Yields the problems that the measurements show."""
    if found["alive at the end"] != len(ALL):
        yield f"{found['alive at the end']} of {len(ALL)} members are alive at the end"
    if found["false failures"]:
        yield f"false failures: {found['false failures']}"
    if found["zombies"] > 1:
        yield f"{found['zombies']} zombie children at the same time"
    for name in WITNESSES:
        # In a short run the slope shows the warm-up only.
        if found["seconds"] >= LONG_RUN and found[name]["slope KiB/h"] > SLOPE_MAX_KIB_PER_HOUR:
            yield f"memory of {name} grows by {found[name]['slope KiB/h']} KiB per hour (limit {SLOPE_MAX_KIB_PER_HOUR} KiB)"
        low, high = found[name]["descriptors"]
        if high - low > DESCRIPTORS_MAX:
            yield f"{name} had between {low} and {high} open file descriptors"


def main():
    parser = script.parser(__doc__)
    parser.add_argument("--seconds", type=int, default=3600, help="length of the run, which doubles after a step of memory (default 3600)")
    parser.add_argument("--every", type=float, default=2.0, help="seconds between two actions (default 2)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the random actions (default 1)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        found = play(arguments, folder)
    print(json.dumps(found, indent=2))
    script.finish(problems(found))


if __name__ == "__main__":
    main()
