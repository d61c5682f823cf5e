#!/usr/bin/env python3
"""Writes random scenarios with overlapping faults, which conform.py can run with real agents.

They have a key only where they differ from the defaults, so that the test also covers those.
"""

import argparse
import json
import random
from pathlib import Path

from scenario import Table

# The faults begin between these times, and last up to the third, in seconds.
FIRST, LAST, LENGTH_MAX = 2, 25, 25
# Seconds from the last step to the end of the run.
SETTLING = 25
DEFAULTS: Table = {"profile": "lan", "coalesce": True}
DEFAULTS |= dict.fromkeys(["encrypt", "keyring_file", "snapshot", "tags_file", "prune"], False)


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {toml(it)}" for key, it in value.items()) + " }"
    return json.dumps(value)


def without_defaults(table: Table) -> Table:
    return {key: it for key, it in table.items() if key not in DEFAULTS or it != DEFAULTS[key]}


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.names = [f"n{it + 1}" for it in range(self.random.randint(3, 7))]
        self.has_hashicorp = self.chance(0.15)
        self.is_encrypted = self.chance(0.3)
        self.steps: list[tuple[float, str, object]] = []

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def cluster(self) -> Table:
        after = self.random.choice(["1ms", "1ms", "700ms", "2s"])
        cluster = {
            "nodes": self.names,
            "profile": self.random.choice(["lan", "lan", "lan", "local"]),
            "encrypt": self.is_encrypted,
            "keyring_file": self.is_encrypted and self.chance(0.7),
            "snapshot": self.chance(0.3),
            "tags_file": self.chance(0.3),
            "answers": {"load": {"payload": "1", "after": after}},
        }
        if self.chance(0.4):
            cluster["retry_join"] = {"targets": self.names[:2], "interval": "5s"}
        return without_defaults(cluster)

    def add_fault(self) -> None:
        one, *others = self.random.sample(self.names, len(self.names))
        side = others[: self.random.randint(1, len(others))]
        link = {"from": one, "to": side, "both": True}
        restart = ("restart", one)
        faults: list[tuple[tuple[str, object], tuple[str, object]]] = [
            (("cut", [side, ["*"]]), ("heal", "all")),
            (("cut_one_way", {"from": side, "to": one}), ("heal", "all")),
            (("link", link | {"block": "udp"}), ("link", link | {"block": "none"})),
            (("link", link | {"block": "tcp"}), ("link", link | {"block": "none"})),
            (("link", link | {"loss": "20%"}), ("link", link | {"loss": "0%"})),
            (("unplug", one), ("plug", one)),
            (("pause", one), ("resume", one)),
            (("crash", one), restart),
            (("crash", {"nodes": one, "power": True}), restart),
            (("stop", one), restart),
            (("leave", one), restart),
        ]
        if not self.has_hashicorp:
            faults.append((("move", one), ("move", one)))
        begin, end = self.random.choice(faults)
        at = self.random.uniform(FIRST, LAST)
        self.steps.append((at, *begin))
        # The view of a paused agent cannot be read without changing it.
        if begin[0] == "pause" or self.chance(0.8):
            self.steps.append((at + self.random.uniform(1, LENGTH_MAX), *end))

    def add_command(self, number: int) -> None:
        one, other = self.random.sample(self.names, 2)
        event = {"name": f"e{number}", "payload": "{}", "count": 3, "coalesce": self.chance(0.5)}
        commands: list[tuple[str, Table]] = [
            ("event", event),
            ("query", {"name": "load"}),
            ("tags", {"set": {"v": str(number)}}),
            ("join", {"targets": [other]}),
            ("force_leave", {"target": other, "prune": self.chance(0.5)}),
        ]
        if self.is_encrypted:
            commands += [("key", {"install": "second"}), ("key", {"list": True})]
        if not self.has_hashicorp:
            commands.append(("run", {"name": "load", "timeout": "8s"}))
        verb, keys = self.random.choice(commands)
        at = self.random.uniform(FIRST, LAST + LENGTH_MAX)
        self.steps.append((at, verb, {"nodes": one} | without_defaults(keys)))

    def text(self) -> str:
        for _ in range(self.random.randint(2, 4)):
            self.add_fault()
        for number in range(self.random.randint(2, 4)):
            self.add_command(number)
        self.steps.sort(key=lambda it: it[0])
        until = self.steps[-1][0] + SETTLING
        tables: list[tuple[str, Table]] = [("[run]", {"until": f"{until:.0f}s"})]
        tables.append(("[cluster]", self.cluster()))
        if self.has_hashicorp:
            some = self.random.sample(self.names, self.random.randint(1, len(self.names)))
            tables.append(("[[node]]", {"name": some, "like": "serf-0.9"}))
        tables += [("[[step]]", {"at": f"{at:.2f}s", verb: it}) for at, verb, it in self.steps]
        lines = []
        for header, table in tables:
            lines += [header, *(f"{key} = {toml(value)}" for key, value in table.items()), ""]
        return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="the folder for the scenarios")
    parser.add_argument("--first", type=int, default=0, help="the first seed (default: 0)")
    parser.add_argument("--count", type=int, default=60, help="the number of seeds (default: 60)")
    options = parser.parse_args()
    options.out.mkdir(parents=True, exist_ok=True)
    for seed in range(options.first, options.first + options.count):
        (options.out / f"generated-{seed}.toml").write_text(Generator(seed).text())


if __name__ == "__main__":
    main()
