#!/usr/bin/env python3
"""Kills a real agent with SIGKILL while its tags, keys and members change, and checks that its files keep every acknowledged change.

    dev/stress/kills.py --serf target/release/serf --rounds 2000

Each round starts the agent `victim` with a tags file, a keyring file and a snapshot, and waits until it has found the others through the
snapshot. It then changes tags, keys or members, in turn, kills the victim at a random time after a random number of acknowledgements, and
reads the files:

- An acknowledged `tags`, `install-key`, `use-key` or `remove-key` must be in its file.
- A change of members counts as acknowledged if it was seen in `members` and a later change of tags was acknowledged, because records are
  written in order. Changes that were seen but not confirmed in this way are counted separately.
- The next round's agent must read the files and show the same tags and keys.

Sometimes the snapshot is extended, so that the next agent compacts it. All agents are encrypted, on 127.79.0.1 to 127.79.0.4.
Exit code 1: an acknowledged change is lost, or a file cannot be read.
"""
import base64
import json
import os
import random
import re
import shutil
import sys
import tempfile
import time

from keyring import changed, same_ring
from villein import script
from villein.agent import Agent, NotReady, wait_until

KINDS = ("tags", "keys", "members")
RECORD = re.compile(rb"alive: \S+ [\d.]+:\d+|not-alive: \S+|# failed: \S+ [\d.]+:\d+|# alone: \S+|# (left|pruned): \S+ \d+|(clock|event-clock|query-clock|# incarnation): \d+|# handled: [\da-f ]+|# events: [\d ]+|leave")
COMPACTION_BYTES = 128 << 10
# Longest time in seconds between the last acknowledgement and the kill. A change takes one to a few milliseconds.
KILL_WITHIN = 0.004


class Loss(Exception):
    """A check that failed."""


def wait_for(what, holds):
    if wait_until(holds, limit=20, pause=0.002) is None:
        raise SystemExit(f"waited 20 s for {what}")


class Run:
    def __init__(self, arguments, folder):
        self.rng = random.Random(arguments.seed)
        self.folder = folder
        self.victim, self.standing, *self.comers = self.agents = [
            Agent(arguments.serf, folder, name, f"127.79.0.{number}", "-profile=local", f"-keyring-file={os.path.join(folder, name)}.keyring")
            for number, name in enumerate(("victim", "standing", "comer0", "comer1"), 1)]
        self.tags, self.keys, self.pending = {}, [self.new_key()], None
        self.write(self.victim.path("keyring"), self.keys)
        self.write(self.victim.path("tags"), {})
        self.counts = {"kills": {kind: 0 for kind in KINDS}, "acknowledged changes checked": {kind: 0 for kind in KINDS},
                       "killed with a change under way": 0, "that change was kept": 0, "snapshot written anew": 0,
                       "keys not changed everywhere": 0, "clusters begun anew": 0, "members seen but not confirmed": 0,
                       "of these recorded": 0, "lost": 0}
        self.moments = [0] * 5
        self.count = 0

    @staticmethod
    def write(path, value):
        with open(path, "w") as file:
            json.dump(value, file)

    def new_key(self):
        return base64.b64encode(self.rng.getrandbits(256).to_bytes(32, "big")).decode()

    def read(self, kind):
        path = self.victim.path(kind)
        try:
            return json.load(open(path))
        except (OSError, ValueError) as error:
            raise Loss(f"{path} cannot be read: {error}: {open(path, 'rb').read()[:400] if os.path.exists(path) else 'gone'}")

    # -- a round ----------------------------------------------------------------

    def start(self):
        """Starts the victim and waits until it sees the others."""
        victim, recorded = self.victim, self.recorded_query_time()
        victim.start(f"-tags-file={victim.path('tags')}", f"-snapshot={victim.path('snapshot')}", "-rejoin")
        try:
            victim.connect(limit=20)
        except NotReady as error:
            raise Loss(error)
        shown = victim.members()["victim"][1]
        if shown != self.tags:
            raise Loss(f"the agent shows the tags {shown}, the file holds {self.tags}")
        if self.query_time() <= recorded:
            raise Loss(f"the agent's query time is not above the recorded {recorded}")
        live = {victim.name, self.standing.name, *(comer.name for comer in self.comers if comer.process)}
        current = lambda: {name for name, (status, _) in victim.members().items() if status in ("alive", "leaving")}
        if wait_until(lambda: current() == live, limit=8, pause=0.002) is None:
            # If the victim was killed during a change of keys, the members may have no key in common. That is not tested here.
            self.counts["clusters begun anew"] += 1
            for agent in (self.standing, *self.comers):
                agent.kill()
            self.begin()
            victim.rpc.call("join", Existing=[self.standing.address], Replay=False)
            wait_for("the victim to join", lambda: "standing" in victim.alive())
        self.listed_keys()

    def listed_keys(self) -> None:
        """Checks that the victim has the keys of its file."""
        self.victim.rpc.send("key-status")
        while not (answers := self.victim.rpc.receive()):
            pass
        ring = [key.decode() for key in answers[0].body["Rings"]["victim"]]
        if not (same_ring(ring, self.keys) or same_ring(ring, changed(self.keys, self.pending))):
            raise Loss(f"the agent has the keys {ring}, the file holds {self.keys}")

    def query_time(self) -> int:
        return int(self.victim.rpc.call("stats")["serf"]["query_time"])

    def recorded_query_time(self) -> int:
        with open(self.victim.path("snapshot"), "rb") as file:
            times = [int(found) for found in re.findall(rb"^query-clock: (\d+)\n", file.read(), re.M)]
        if times != sorted(times):
            raise Loss("the query time in the snapshot goes back")
        return max(times, default=0)

    def begin(self):
        """Starts the member that is never killed."""
        shutil.copy(self.victim.path("keyring"), self.standing.path("keyring"))
        self.standing.start().connect()

    def kill_victim(self):
        """Kills the victim at a random moment. Returns how many more changes were acknowledged until then."""
        delay = self.rng.random() * KILL_WITHIN
        self.moments[int(delay / KILL_WITHIN * len(self.moments))] += 1
        # Not `time.sleep`, which is too coarse.
        end = time.monotonic() + delay
        while time.monotonic() < end:
            pass
        rpc, self.victim.rpc = self.victim.rpc, None
        self.victim.kill()
        answers = []
        try:
            while True:
                answers += rpc.receive()
        except OSError:
            rpc.close()
        if any(error and command.endswith("-key") for _, command, error, _ in answers):
            self.counts["keys not changed everywhere"] += 1
            return 0
        return self.accepted(answers)

    @staticmethod
    def accepted(answers):
        """Returns the number of acknowledgements. None may be a refusal."""
        for _, command, error, body in answers:
            if error:
                raise SystemExit(f"{command} was refused: {error} {body}")
        return len(answers)

    def tag_change(self, tags):
        """Returns a random request and the tags after it. No state occurs twice."""
        self.count += 1
        tags = dict(tags, count=str(self.count))
        gone = f"k{self.rng.randrange(5)}"
        tags.pop(gone, None)
        value = {"count": tags["count"]}
        name = f"k{self.rng.randrange(5)}"
        value[name] = tags[name] = "v" * self.rng.randrange(1, 40) + str(self.rng.randrange(1000))
        return {"Tags": value, "DeleteTags": [gone]}, tags

    def change_tags(self):
        """Requests many changes at once, so that some are in progress when the victim is killed."""
        states, before = [self.tags], self.rng.randrange(6)
        for _ in range(before + 24):
            body, tags = self.tag_change(states[-1])
            states.append(tags)
            self.victim.rpc.send("tags", **body)
        acknowledged = 0
        while acknowledged < before:
            acknowledged += self.accepted(self.victim.rpc.receive())
        acknowledged += self.kill_victim()
        self.found_tags(states, acknowledged)

    def found_tags(self, states, acknowledged):
        self.tags = self.read("tags")
        if self.tags not in states:
            raise Loss(f"the tags file matches none of the requested states: {self.tags}")
        found = states.index(self.tags)
        if found < acknowledged:
            raise Loss(f"{acknowledged} changes of tags were acknowledged, the file has {found}")
        self.checked("tags", acknowledged)
        self.under_way(len(states) - 1 > acknowledged, found > acknowledged)

    def change_keys(self):
        """Rotates keys as an operator does, one change after the other. The last one is in progress when the victim is killed."""
        earlier, rings, before = self.pending, [self.keys], self.rng.randrange(1, 5)
        first = self.query_time()
        for number in range(before + 1):
            ring = rings[-1]
            if number == 0:
                # The last agent may have been killed while the primary key changed. This makes it the same on all members.
                change = ("use-key", ring[0])
            elif len(ring) > len(rings[-2]):
                change = ("use-key", ring[-1])
            elif len(ring) > 1 and (len(ring) > 2 or number % 3 == 0):
                change = ("remove-key", ring[1])
            else:
                change = ("install-key", self.new_key())
            rings.append(changed(ring, change))
            self.victim.rpc.send(change[0], Key=change[1])
            acknowledged, answers = number, []
            while number < before and not answers:
                answers = self.victim.rpc.receive()
            self.pending = change
            if any(error for _, _, error, _ in answers):
                # A member refused it or did not answer in time, so the victim's file may lack the change, too.
                self.counts["keys not changed everywhere"] += 1
                break
        acknowledged += self.kill_victim()
        self.keys = self.read("keyring")
        # The change in progress at the last kill may arrive late from another member.
        rings = [same_ring(ring, self.keys) or same_ring(changed(ring, earlier), self.keys) for ring in rings]
        if not any(rings[acknowledged:]):
            raise Loss(f"{acknowledged} changes of keys were acknowledged, the file holds {self.keys}, which matches the states {rings}")
        # Each change is a query, whose time is recorded before the next change.
        if acknowledged > 1 and self.recorded_query_time() < first + acknowledged - 2:
            raise Loss(f"{acknowledged} queries from time {first} were acknowledged, the snapshot has {self.recorded_query_time()}")
        if self.recorded_query_time() >= first + len(rings) - 1:
            raise Loss(f"{len(rings) - 1} queries from time {first} were sent, the snapshot has {self.recorded_query_time()}")
        self.checked("keys", acknowledged)
        self.under_way(acknowledged < len(rings) - 1, not rings[acknowledged])

    def found_keys(self):
        """Checks the keyring after a round without changes of keys. Only the change in progress at an earlier kill may appear."""
        ring = self.read("keyring")
        if not (same_ring(ring, self.keys) or same_ring(ring, changed(self.keys, self.pending))):
            raise Loss(f"the keyring changed from {self.keys} to {ring}, with {self.pending} in progress")
        self.keys = ring

    def change_members(self):
        """Makes members join and leave, then changes tags. An acknowledged change of tags confirms that the records before it are on disk."""
        seen = []
        for comer in self.rng.sample(self.comers, self.rng.randrange(1, 3)):
            if comer.process:
                comer.rpc.send("leave")
                wanted = "left"
            else:
                shutil.copy(self.victim.path("keyring"), comer.path("keyring"))
                comer.start(f"-join={self.victim.address}", "-snapshot=" + comer.path("snapshot"))
                wanted = "alive"
            wait_for(f"{comer.name} {wanted}", lambda: self.victim.members().get(comer.name, ("none",))[0] == wanted)
            seen.append((comer, wanted))
        states = [self.tags]
        confirmed = self.rng.random() < 0.7
        for _ in range(2):
            body, tags = self.tag_change(states[-1])
            states.append(tags)
            self.victim.rpc.send("tags", **body)
        acknowledged = 0
        while confirmed and not acknowledged:
            acknowledged += self.accepted(self.victim.rpc.receive())
        acknowledged += self.kill_victim()
        self.found_tags(states, acknowledged)
        alive = self.snapshot()
        for comer, wanted in seen:
            there = (comer.name in alive) == (wanted == "alive")
            if acknowledged and not there:
                raise Loss(f"{comer.name} was {wanted}, which was confirmed, but in the snapshot these are alive: {sorted(alive)}")
            if acknowledged:
                self.checked("members", 1)
            else:
                self.counts["members seen but not confirmed"] += 1
                self.counts["of these recorded"] += there
            if wanted == "alive":
                comer.connect()
            else:
                comer.process.wait(timeout=20)
                comer.kill()

    def snapshot(self):
        """Returns the members that are alive in the snapshot. Every line must be a record, except an incomplete last one."""
        content = open(self.victim.path("snapshot"), "rb").read()
        lines, alive = content.split(b"\n"), set()
        lines.pop()
        for line in lines:
            if not RECORD.fullmatch(line):
                raise Loss(f"invalid line in the snapshot: {line!r}")
            kind, _, rest = line.partition(b": ")
            name = rest.split(b" ")[0].decode()
            if kind == b"alive":
                alive.add(name)
            elif kind in (b"not-alive", b"# failed"):
                alive.discard(name)
        return alive

    def lengthen(self):
        """Extends the snapshot almost to the size at which the next agent compacts it. Returns its size, or `None` if that was not possible."""
        path = self.victim.path("snapshot")
        content = open(path, "rb").read()
        clocks = re.findall(rb"^query-clock: \d+\n", content, re.M)
        if clocks and content.endswith(b"\n"):
            missing = COMPACTION_BYTES - self.rng.randrange(200) - len(content)
            with open(path, "ab") as file:
                file.write(clocks[-1] * max(missing // len(clocks[-1]), 0))
            return os.path.getsize(path)
        return None

    def checked(self, kind, count):
        self.counts["acknowledged changes checked"][kind] += count

    def under_way(self, is_one, was_kept):
        self.counts["killed with a change under way"] += is_one
        self.counts["that change was kept"] += was_kept

    def play(self, rounds):
        begin = printed = time.monotonic()
        long = None
        self.begin()
        # The first agent has no snapshot of its own yet.
        with open(self.victim.path("snapshot"), "w") as file:
            file.write(f"alive: standing {self.standing.ip}:7946\n")
        for number in range(rounds):
            kind = KINDS[number % len(KINDS)]
            self.start()
            {"tags": self.change_tags, "keys": self.change_keys, "members": self.change_members}[kind]()
            self.counts["kills"][kind] += 1
            self.snapshot()
            if kind != "keys":
                self.found_keys()
            left = [name for name in os.listdir(self.folder) if name.startswith("victim.") and
                    name.split(".", 1)[1] not in ("log", "tags", "keyring", "snapshot", "tags.new", "keyring.new", "snapshot.new")]
            if left:
                raise Loss(f"files left behind: {left}")
            self.counts["snapshot written anew"] += long is not None and os.path.getsize(self.victim.path("snapshot")) < long
            long = self.lengthen() if self.rng.random() < 0.25 or not self.counts["snapshot written anew"] else None
            if time.monotonic() - printed > 60:
                printed = time.monotonic()
                print(f"{number + 1} rounds in {printed - begin:.0f} s", file=sys.stderr)


def main():
    parser = script.parser(__doc__)
    parser.add_argument("--rounds", type=int, default=2000, help="number of kills (default 2000)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the random changes (default 1)")
    parser.add_argument("--keep", help="directory for the agents' files and logs after a failure")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        run, problems, begin = Run(arguments, folder), [], time.monotonic()
        try:
            run.play(arguments.rounds)
        except Loss as loss:
            problems.append(loss)
            if arguments.keep:
                shutil.copytree(folder, arguments.keep)
            run.counts["lost"] += 1
        finally:
            for agent in run.agents:
                agent.kill()
        seconds = time.monotonic() - begin
    step = KILL_WITHIN * 1000 / len(run.moments)
    rounds = sum(run.counts["kills"].values())
    print(json.dumps({
        "rounds": rounds, "seed": arguments.seed, **run.counts,
        "kills by milliseconds after the last acknowledgement waited for":
            {f"{number * step:.1f} to {(number + 1) * step:.1f}": count for number, count in enumerate(run.moments)},
        "seconds": round(seconds, 1), "seconds a round": round(seconds / max(rounds, 1), 3)}, indent=2))
    if not problems and run.counts["clusters begun anew"] > max(3, rounds / 50):
        problems.append("in more than 3 rounds and 2 percent of them the members did not find each other")
    elif not problems and not run.counts["snapshot written anew"]:
        problems.append("the snapshot was never compacted")
    elif not problems and run.counts["killed with a change under way"] * 2 < rounds:
        problems.append("less than half of the kills had a change in progress")
    script.finish(problems)


if __name__ == "__main__":
    main()
