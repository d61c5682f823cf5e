#!/usr/bin/env python3
"""Compares Villein with HashiCorp's Serf, and with the simulator, on distant and narrow links.

    dev/conformance/congestion.py --serf target/release/serf --sim target/release/sim

In each cluster, one of 20 hosts is behind the slow link. It asks 15 queries with responses of
900 bytes, one every 2 s, and then sends 150 events of 400 bytes in 30 s. Each cell of the table
has Villein's figure, then Serf's, and for bytes the simulator's prediction for Villein.

The traffic on a congested link depends on which packets are dropped, so links with a rate are run
several times. Bytes and suspicions are medians, and the other figures are the worst.

Exits with 1 if Villein loses an event, delivers fewer responses than Serf, reports more failures,
or receives more than 1.3 times its bytes for the queries, or if a prediction is off by more than a
factor of 1.5.
"""

import argparse
import asyncio
import base64
import itertools
import json
import os
import random
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import asdict, astuple, dataclass
from pathlib import Path
from statistics import median_low

import agent_config
from host import Host, Site
from network import IN_NEW_NAMESPACES, is_in_new_namespaces
from real import Cluster, options_in
from scenario import Scenario, Table
from villein.script import finish, print_table
from villein.script import parser as script_parser

QUERIES, EVENTS = 15, 150
# The times at which the queries and the events begin, and at which the measurement ends.
QUERIES_AT, EVENTS_AT, UNTIL = 45, 85, 145
RECEIVED_RATIO_MAX, PREDICTION_RATIO_MAX = 1.3, 1.5
SIMULATED_SEEDS = 5
# A run in which the links were late by more than this many seconds has lacked CPU time.
LAG_MAX = 0.3
# Seconds between the starts of two clusters, which would otherwise have their load at once.
START_INTERVAL = 5


@dataclass(frozen=True)
class Link:
    round_trip_ms: int
    rate: str
    profile: str

    def __str__(self) -> str:
        rate = "unlimited" if self.rate == "none" else self.rate
        return f"{self.round_trip_ms} ms, {rate}, {self.profile}"


@dataclass
class Bytes:
    """The traffic of the distant host."""

    queries_received: int
    events_sent: int
    events_received: int


@dataclass
class Result:
    responses: int
    # The lowest number of events that any host has got.
    events: int
    failures: int
    suspicions: int
    traffic: Bytes


def median_traffic(runs: list[Bytes]) -> Bytes:
    return Bytes(*map(median_low, zip(*map(astuple, runs), strict=True)))


def summary(runs: list[Result]) -> Result:
    """Combines the runs on one link. A median would hide a single run that lost something."""
    return Result(
        responses=min(it.responses for it in runs),
        events=min(it.events for it in runs),
        failures=max(it.failures for it in runs),
        suspicions=median_low(it.suspicions for it in runs),
        traffic=median_traffic([it.traffic for it in runs]),
    )


def scenario_text(link: Link, like: str, size: int, direct_send: bool) -> str:
    generator = random.Random(1)

    def noise(size: int) -> str:
        """Returns a payload that does not shrink much if it is compressed."""
        return base64.b64encode(generator.randbytes(size)).decode()[:size]

    events = "".join(
        f'[[step]]\nat = "{EVENTS_AT * 1000 + number * 200}ms"\n'
        'event = { nodes = "n1", name = "reading", coalesce = false, '
        f'payload = "{noise(400)}" }}\n\n'
        for number in range(EVENTS)
    )
    sender = "" if direct_send else '[[node]]\nname = "n1"\ndirect_send = false\n'
    return f"""
[run]
until = "{UNTIL}s"

[cluster]
count = {size}
start = "joined"
like = "{like}"
profile = "{link.profile}"
encrypt = true
any_address = false
answers = {{ noise = "{noise(900)}" }}

{sender}
[link]
from = "n1"
both = true
delay = "{link.round_trip_ms / 2}ms"

[uplink]
nodes = "n1"
up = "{link.rate}"
down = "{link.rate}"

[[step]]
at = "{QUERIES_AT}s"
every = "2s"
times = {QUERIES}
query = {{ nodes = "n1", name = "noise" }}

{events}"""


def predict(sim: str, path: Path) -> Bytes:
    """Reads the simulated traffic from expectations that allow none."""
    windows = [
        (QUERIES_AT, EVENTS_AT, "max_received_bytes"),
        (EVENTS_AT, UNTIL, "max_bytes"),
        (EVENTS_AT, UNTIL, "max_received_bytes"),
    ]
    text = path.read_text()
    for begin, end, key in windows:
        text += f'[[expect]]\nfrom = "{begin}s"\nby = "{end}s"\nat = "n1"\n'
        text += f"traffic = {{ {key} = 0 }}\n"
    path.write_text(text)
    return median_traffic([simulate(sim, path, seed) for seed in range(SIMULATED_SEEDS)])


def simulate(sim: str, path: Path, seed: int) -> Bytes:
    words = [sim, "run", str(path), f"--seed={seed}", "--set=plays=1", "--format=json"]
    lines = map(json.loads, subprocess.run(words, capture_output=True).stdout.splitlines())
    unmet = sorted((it["line"], it["seen"]) for it in lines if it["kind"] == "unmet")
    return Bytes(*(int(seen.split()[-1]) for _, seen in unmet))


class QuietHost(Host):
    """A host without the observer's handler, whose processes would take the CPU from the links."""

    def config(self) -> Table:
        return super().config() | {"event_handlers": agent_config.handlers(self.node)}


def fix_neighbours(site: Site) -> None:
    """All namespaces share one ARP table of 1,024 entries. Permanent ones do not count."""
    scenario = site.scenario
    macs = {name: f"02:00:00:00:01:{number:02x}" for number, name in enumerate(scenario.names)}
    lines = [f"neigh replace {scenario.address(it)} lladdr {macs[it]} dev eth0" for it in macs]
    for name, mac in macs.items():
        site.network.ip(name, f"link set eth0 address {mac}", *lines)


async def run_agents(site: Site) -> None:
    """Runs the scenario, and prints the traffic of the distant host and the lag of the links."""
    fix_neighbours(site)
    cluster = Cluster(site, options_in(site.scenario))
    cluster.hosts = [QuietHost(site, it.name, it.name, it.node) for it in cluster.hosts]
    running = asyncio.create_task(cluster.run())
    links, sent, received = site.network.slow_links, [], []
    for at in (QUERIES_AT, EVENTS_AT, UNTIL):
        while site.observer.now() < at and not running.done():
            await asyncio.sleep(0.05)
        sent.append(links.sent["n1"])
        received.append(links.received["n1"])
        if at == QUERIES_AT:
            links.lag = 0.0
    await running
    traffic = Bytes(received[1] - received[0], sent[2] - sent[1], received[2] - received[1])
    print(json.dumps({"traffic": asdict(traffic), "lag": links.lag}))


def measure(path: Path, serf: str) -> Result:
    """Runs a scenario with real agents in new namespaces, and keeps their log beside it."""
    log_path = path.with_suffix(".log")
    with tempfile.TemporaryDirectory() as folder, log_path.open("w") as log_file:
        words = [*IN_NEW_NAMESPACES, sys.executable, "-B", __file__, f"--serf={serf}"]
        words += ["--inside", str(path), folder]
        process = subprocess.run(words, stdout=subprocess.PIPE, stderr=log_file)
    if process.returncode != 0:
        sys.exit(f"the run has failed: see {log_path}")
    report, log = json.loads(process.stdout), log_path.read_text()
    if report["lag"] > LAG_MAX:
        sys.exit(f"the links were {report['lag']:.1f} s late: use an idle machine or fewer --jobs")
    events = Counter(re.findall(r"(n\d+): .*Received event: user-event: reading", log))
    return Result(
        responses=sum(map(int, re.findall(r"reply: query: \d+ acks, (\d+) answers", log))),
        events=min(events[name] for name in Scenario(path).names),
        failures=log.count("EventMemberFailed"),
        suspicions=log.count("Refuting"),
        traffic=Bytes(**report["traffic"]),
    )


def losses(ours: list[Result], theirs: list[Result]) -> Iterator[str]:
    """Compares the runs by rank, so that one bad run of Serf excuses only one of ours."""

    def ranked(figure: str) -> Iterator[tuple[int, int]]:
        our, their = (sorted(getattr(it, figure) for it in runs) for runs in (ours, theirs))
        return zip(our, their, strict=True)

    if any(it.events < EVENTS for it in ours):
        yield "a lost event"
    if any(our < their or our == 0 for our, their in ranked("responses")):
        yield "no responses, or fewer than Serf"
    if any(our > their for our, their in ranked("failures")):
        yield "more failure reports than Serf"


def traffic_problems(ours: Result, theirs: Result, predicted: Bytes) -> Iterator[str]:
    if ours.traffic.queries_received > RECEIVED_RATIO_MAX * theirs.traffic.queries_received:
        yield "too many bytes for the queries"
    for name, real in asdict(ours.traffic).items():
        if not 1 / PREDICTION_RATIO_MAX <= asdict(predicted)[name] / real <= PREDICTION_RATIO_MAX:
            yield f"a wrong prediction of {name}"


def row(link: Link, ours: Result, theirs: Result, predicted: Bytes) -> list[str]:
    counts = zip(astuple(ours)[:-1], astuple(theirs)[:-1], strict=True)
    sizes = zip(*map(astuple, (ours.traffic, theirs.traffic, predicted)), strict=True)
    return [
        str(link),
        *(" / ".join(map(str, it)) for it in counts),
        *(" / ".join(f"{size / 1000:.0f}" for size in it) for it in sizes),
    ]


def compare(options: argparse.Namespace) -> None:
    links = [
        Link(*it) for it in itertools.product(options.round_trip, options.rate, options.profile)
    ]
    options.out.mkdir(parents=True, exist_ok=True)
    starting = threading.Lock()

    def write(link: Link, like: str, label: str) -> Path:
        path: Path = options.out / (re.sub(r"\W+", "-", f"{link} {like} {label}") + ".toml")
        direct_send = like != "villein" or not options.disable_direct_send
        path.write_text(scenario_text(link, like, options.size, direct_send))
        return path

    def run(link: Link, like: str, number: int) -> Result:
        with starting:
            time.sleep(START_INTERVAL)
        result = measure(write(link, like, f"run {number}"), options.serf)
        print(f"{link}, {like}: {result}", file=sys.stderr)
        return result

    def start(link: Link, like: str) -> list[Future[Result]]:
        count = 1 if link.rate == "none" else options.runs
        return [pool.submit(run, link, like, number) for number in range(count)]

    predictions = [predict(options.sim, write(link, "villein", "simulated")) for link in links]
    with ThreadPoolExecutor(options.jobs) as pool:
        started = [(start(link, "villein"), start(link, "serf-0.9")) for link in links]
    rows, failed = [], []
    for link, both, predicted in zip(links, started, predictions, strict=True):
        our_runs, their_runs = ([it.result() for it in runs] for runs in both)
        ours, theirs = summary(our_runs), summary(their_runs)
        rows.append(row(link, ours, theirs, predicted))
        problems = [*losses(our_runs, their_runs), *traffic_problems(ours, theirs, predicted)]
        failed += [f"{link}: {it}" for it in problems]
    head = ["Link", "Responses", "Events", "Failures", "Refuted suspicions"]
    print_table([*head, "Queries: kB in", "Events: kB out", "Events: kB in"], rows)
    finish(failed)


def main() -> None:
    parser = script_parser(__doc__)
    add = parser.add_argument
    add("--sim", default="target/release/sim", help="the simulator")
    add("--round-trip", type=int, nargs="+", default=[80, 300, 600], help="in milliseconds")
    add("--rate", nargs="+", default=["none", "256kbit/s"], help="in each direction")
    add("--profile", nargs="+", default=["lan", "wan"])
    add("--disable-direct-send", action="store_true", help="on Villein's distant host")
    add("--size", type=int, default=20, help="number of hosts (default: 20)")
    add("--runs", type=int, default=3, help="runs on each link with a rate (default: 3)")
    add("--jobs", type=int, default=6, help="clusters at a time (default: 6)")
    add("--out", type=Path, default=Path("target/congestion"), help="for scenarios and logs")
    add("--inside", nargs=2, type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    # Debian has `nft` there, outside the PATH of ordinary users.
    os.environ["PATH"] += ":/usr/sbin"
    if not options.inside:
        compare(options)
    elif is_in_new_namespaces():
        os.umask(0o077)
        path, folder = options.inside
        asyncio.run(run_agents(Site(Scenario(path), folder, options.serf)))
    else:
        parser.error("--inside needs new namespaces")


if __name__ == "__main__":
    main()
