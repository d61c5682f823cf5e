"""Reads the part of sim/SCENARIOS.md that real agents can run. `sim` has validated the file.

A key that this file does not list makes the scenario unsupported, so that nothing is ignored.
"""

import functools
import itertools
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Table = dict[str, Any]
Route = tuple[str, str]

NODES_MAX = 40
# A scenario without an uplink and without a longer delay, in seconds, runs on plain links.
DELAY_MAX = 0.005
BITS = {"kbit": 1e3, "mbit": 1e6, "gbit": 1e9}
UNITS = {"ns": 1e-9, "us": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
NETWORK_VERBS = {"cut", "cut_one_way", "heal", "link", "uplink", "dns"}
COMMAND_VERBS = {"join", "leave", "force_leave", "event", "query", "run", "tags", "key"}
HOST_VERBS = set(
    "unplug plug crash stop restart rolling move pause resume disk_full disk_freed".split()
)
NODE_KEYS = set(
    "nodes count name profile start encrypt label like wire any_address compress persist "
    "disk_follows snapshot tags_file keyring_file answers replay direct_send config retry_join "
    "events_await_join down tags key".split()
)
LINK_KEYS = {"from", "to", "both", "delay", "loss", "block", "stateful", "mtu"}
# The keys of `config` that belong into the agent's object `gossip`, and those beside it.
GOSSIP_SETTINGS = set(
    "probe_interval probe_timeout indirect_checks suspicion_mult suspicion_max_mult dead_reclaim "
    "gossip_interval gossip_nodes gossip_to_dead retransmit_mult push_pull_interval".split()
)
AGENT_SETTINGS = set(
    "reconnect_interval reconnect_timeout tombstone_timeout broadcast_timeout refused_grace "
    "user_event_size_limit query_size_limit query_response_size_limit "
    "event_handler_concurrency run_concurrency".split()
)
# An agent cannot change these. If a scenario does, the simulator gets the agent's values.
FIXED_SETTINGS = {
    "coalesce": "true",
    "persist": "false",
    "reap_interval": "15s",
    "stream_ping": "true",
    "tombstone": "24h",
}


class Unsupported(Exception):
    """A scenario that the runner cannot reproduce with real agents."""


@dataclass
class Step:
    at: float
    verb: str
    value: Any
    repetition: int = 0

    @property
    def keys(self) -> Table:
        """Returns the long form of a step that acts on nodes."""
        return self.value if isinstance(self.value, dict) else {"nodes": self.value}


def seconds(text: str) -> float:
    parts = re.findall(r"([\d.]+)(ns|us|ms|s|m|h)", text)
    return sum(float(number) * UNITS[unit] for number, unit in parts)


def delay_range(text: str) -> tuple[float, float]:
    """Returns the ends of a constant or a uniform delay."""
    ends = text.split("..")
    return seconds(ends[0]), seconds(ends[-1])


@functools.cache
def bytes_per_second(text: str) -> float | None:
    found = re.match(r"([\d.]+) *([kmg]bit)", text.lower())
    return float(found[1]) * BITS[found[2]] / 8 if found else None


def payload(value: str | Table) -> str:
    return "x" * value["bytes"] if isinstance(value, dict) else value


def listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def expand(word: str) -> list[str]:
    """Expands `n1..n3`, `n01..03` and `n[1-3,7]`."""

    def numbers(ends: list[str]) -> list[str]:
        return [f"{it:0{len(ends[0])}}" for it in range(int(ends[0]), int(ends[-1]) + 1)]

    if found := re.fullmatch(r"(.*?)(\d+)\.\.(?:\1)?(\d+)", word):
        return [found[1] + it for it in numbers([found[2], found[3]])]
    if found := re.fullmatch(r"(.*)\[([\d,-]+)\](.*)", word):
        parts = [numbers(part.split("-")) for part in found[2].split(",")]
        return [found[1] + it + found[3] for part in parts for it in part]
    return [word]


def refuse(keys: set[str]) -> None:
    if keys:
        raise Unsupported(", ".join(sorted(keys)))


def read_steps(tables: list[Table]) -> list[Step]:
    steps = []
    for table in tables:
        (verb,) = table.keys() - {"at", "every", "times"}
        for repetition in range(table.get("times", 1)):
            at = seconds(table["at"]) + repetition * seconds(table.get("every", "0s"))
            steps.append(Step(at, verb, table[verb], repetition))
    return sorted(steps, key=lambda it: it.at)


class Scenario:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.text = path.read_text(encoding="utf-8-sig")
        root = tomllib.loads(self.text)
        cluster = root["cluster"]
        self.until = seconds(root["run"]["until"])
        self.coalesces_by_default = "edition" not in root["run"]
        self.start: str = cluster.get("start", "join")
        words = cluster.get("nodes") or f"n1..n{cluster['count']}"
        self.names = [name for word in listed(words) for name in expand(word)]
        if len(self.names) > NODES_MAX:
            raise Unsupported(f"{len(self.names)} nodes")
        self.nodes: dict[str, Table] = {name: dict(cluster) for name in self.names}
        for entry in listed(root.get("node", [])):
            for node in (self.nodes[it] for it in self.select(entry["name"])):
                merged = {it: node.get(it, {}) | entry.get(it, {}) for it in ("config", "answers")}
                node |= entry | merged
        links = [Step(0, key, it) for key in ("link", "uplink") for it in listed(root.get(key, []))]
        self.steps = links + read_steps(listed(root.get("step", [])))
        for node in self.nodes.values():
            self.check_node(node)
        for step in self.steps:
            self.check_step(step)
        if "dnssrv+" in self.text:
            raise Unsupported("dnssrv")

    def check_node(self, node: Table) -> None:
        refuse(node.keys() - NODE_KEYS)
        refuse(set(node.get("config", {})) - {*GOSSIP_SETTINGS, *AGENT_SETTINGS, *FIXED_SETTINGS})

    def check_step(self, step: Step) -> None:
        refuse({step.verb} - NETWORK_VERBS - HOST_VERBS - COMMAND_VERBS)
        refuse(step.keys.keys() & {"stay", "groups", "wait_for_restart"})
        refuse(step.keys.keys() & {"interrupt_after", "copy_to", "follow_advice"})
        if step.verb == "link":
            refuse(step.keys.keys() - LINK_KEYS)
            if self.has_slow_links() and re.search("[~+]", step.keys.get("delay", "")):
                raise Unsupported("a normal or exponential delay")
        if step.verb == "dns" and any(isinstance(it, dict) for it in step.keys.values()):
            raise Unsupported("a slow name server")
        if step.verb == "run":
            answers = [it.get("answers", {}).get(step.keys["name"]) for it in self.nodes.values()]
            # The handler that observes all events would make such a run succeed.
            if None in answers:
                raise Unsupported("a run for which some node has no handler")
            if any(isinstance(it, dict) and "restart" in it for it in answers):
                raise Unsupported("a run that restarts its agents")

    def has_slow_links(self) -> bool:
        delays = [it.keys.get("delay", "0s") for it in self.steps if it.verb == "link"]
        is_distant = any(delay_range(it)[1] > DELAY_MAX for it in delays)
        return is_distant or any(it.verb == "uplink" for it in self.steps)

    def sets(self, key: str) -> bool:
        return any(key in node or key in node.get("config", {}) for node in self.nodes.values())

    def hosts_of(self, verb: str) -> set[str]:
        """Returns the hosts on which any step with this verb acts."""
        steps = [it for it in self.steps if it.verb == verb]
        return {host for step in steps for host in self.select(step.keys["nodes"])}

    def select(self, words: str | list[str]) -> list[str]:
        names = []
        for word in listed(words):
            first, _, last = word.partition("..")
            if word == "*":
                names += self.names
            elif first in self.names and last in self.names and expand(word) != [word]:
                names += [it for it in expand(word) if it in self.names]
            elif first in self.names and last in self.names:
                names += self.names[self.names.index(first) : self.names.index(last) + 1]
            else:
                names += expand(word)
        return names

    def across(self, words: list[list[str]]) -> set[Route]:
        """Returns the routes between the groups of a `cut` or a `heal`."""
        groups = [self.select(it) for it in words if listed(it) != ["*"]]
        if len(groups) < len(words):
            groups.append(list(set(self.names).difference(*groups)))
        sides = itertools.permutations(groups, 2)
        return {route for pair in sides for route in itertools.product(*pair)}

    def routes(self, table: Table) -> set[Route]:
        """Returns the routes that `from`, `to` and `both` select."""
        senders, receivers = (self.select(table.get(it, "*")) for it in ("from", "to"))
        routes = {(a, b) for a in senders for b in receivers if a != b}
        return routes | {(b, a) for a, b in routes if table.get("both")}

    def address(self, name: str, has_moved: bool = False) -> str:
        return f"10.{int(has_moved)}.0.{self.names.index(name) + 1}"

    def targets(self, words: str | list[str]) -> list[str]:
        return [self.address(it) if it in self.names else it for it in self.select(words)]
