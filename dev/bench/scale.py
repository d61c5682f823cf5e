#!/usr/bin/env python3
"""Measures one large cluster of real agents, of Villein or of HashiCorp's Serf.

    dev/bench/scale.py --serf target/release/serf --agents 750

Agents with default settings start at a fixed rate and join the first one. The script then measures
the time until each lists all others, the CPU of the idle cluster, a query and a run that every
agent answers with a handler, and the detection of a killed agent. It exits with 1 if a step is
incomplete, or if a running agent was reported as failed. The idle step alone takes a minute.

A cluster that needs more CPU than the host has does not recover, and stalls other programs. So the
agents run at the lowest priority, and are killed at the deadline. They have a network namespace of
their own, and need `setpriv`.
"""

import argparse
import resource
import signal
import subprocess
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import NoReturn

from phases.cluster import Cluster, now, until_all
from villein import script
from villein.agent import Agent
from villein.namespace import enter_network_namespace
from villein.original import is_villein

SETTINGS = argparse.Namespace(log_level="info", profile="lan", encrypt="", addr_mode="ip")
HANDLER = "-event-handler=query:ok=echo ok"
# The kernel kills the agents if this script is killed.
PREFIX = ("setpriv", "--pdeathsig=KILL", "nice", "-n19")
POLL_SECONDS = 0.25
QUERY_SECONDS = 60
# Gossip about the last joins must have ended before the cluster counts as idle.
SETTLE_SECONDS = 30
IDLE_SECONDS = 30


class Incomplete(Exception):
    """A step that did not reach every agent."""


class Benchmark:
    """The steps of the measurement. Each prints its result when it ends."""

    def __init__(self, program: str, size: int, folder: str) -> None:
        self.cluster = Cluster(size, [("", program)], SETTINGS, folder)
        self.agents: list[Agent] = self.cluster.agents
        self.failed = Counter[str]()
        self.killed: Agent | None = None
        self.step = "start"

    def start(self, rate: float) -> None:
        seed, begin = self.agents[0], now()
        # Connecting in another thread keeps a slow agent from delaying the next start.
        connector = ThreadPoolExecutor(1)
        try:
            connections = []
            for number, agent in enumerate(self.agents):
                time.sleep(max(0, begin + number / rate - now()))
                agent.start(HANDLER, joins=[seed], prefix=PREFIX)
                connections.append(connector.submit(connect, agent))
                if agent is seed:
                    connections[0].result()
            last_start = now()
            report("started", f"{len(self.agents)} agents in {last_start - begin:.1f} s")
            self.step = "listing of all agents"
            for connection in connections:
                connection.result()
        finally:
            connector.shutdown(wait=False, cancel_futures=True)
        seconds = wait_for_count(self.agents, "members", len(self.agents), last_start)
        cpu = self.cluster.cpu()
        report("all listed", f"within {seconds:.1f} s of the last start, with {cpu:.0f} s of CPU")

    def idle(self) -> None:
        time.sleep(SETTLE_SECONDS)
        begin, cpu = now(), self.cluster.cpu()
        time.sleep(IDLE_SECONDS)
        report("idle CPU", f"{(self.cluster.cpu() - cpu) / (now() - begin):.2f} cores")

    def query(self) -> None:
        rpc, begin, responded = self.agents[0].rpc, now(), set[bytes]()
        rpc.send("query", Name="ok", Payload=b"", Timeout=QUERY_SECONDS * 10**9)
        while len(responded) < len(self.agents):
            records = [response.body for response in rpc.receive() if response.body]
            responded.update(it["From"] for it in records if it["Type"] == b"response")
            if len(responded) < len(self.agents) and any(it["Type"] == b"done" for it in records):
                raise Incomplete(f"{len(responded)} responses in {QUERY_SECONDS} s")
        report("query", f"all responses after {now() - begin:.1f} s")

    def run(self) -> None:
        asker = self.agents[0]
        if not is_villein(asker.program):
            return
        begin = now()
        command = [asker.program, "run", asker.rpc_option(), "ok"]
        result = subprocess.run(command, stdout=subprocess.PIPE, text=True)
        if result.returncode != 0:
            raise Incomplete(result.stdout[-1000:])
        report("run", f"all ok after {now() - begin:.1f} s")

    def kill_one(self) -> None:
        self.require_no_failures()
        *others, self.killed = self.agents
        self.killed.kill()
        seconds = wait_for_count(others, "failed", 1, now())
        self.require_no_failures()
        report("killed agent", f"failed at all others within {seconds:.1f} s")

    def require_no_failures(self) -> None:
        self.count_failures()
        if self.failed:
            raise Incomplete("other agents have failed, so the killed one cannot be told apart")

    def stop(self) -> None:
        # Waiting for each in turn would leave the others running on an overloaded host.
        for agent in self.cluster.live():
            agent.process.kill()
        self.cluster.kill()

    def count_failures(self) -> None:
        """Counts how often the logs report each running agent as failed."""
        self.failed.clear()
        for agent in self.agents:
            try:
                _, *reports = agent.log().split("EventMemberFailed: ")
            except FileNotFoundError:  # The deadline came before its start.
                continue
            self.failed.update(text.partition(" ")[0] for text in reports)
        if self.killed:
            del self.failed[self.killed.name]


def connect(agent: Agent) -> None:
    """Connects to an agent, with no time limit other than the deadline."""
    agent.connect(limit=float("inf")).rpc.socket.settimeout(None)


def wait_for_count(agents: list[Agent], key: str, count: int, begin: float) -> float:
    """Returns the seconds from `begin` until a number of `serf info` is that high on all agents."""

    def is_reached(stats: dict[str, dict[str, bytes]]) -> bool:
        return int(stats["serf"][key]) >= count

    return float(until_all(agents, is_reached, begin, float("inf"), POLL_SECONDS, "stats")[-1])


def report(step: str, result: str) -> None:
    print(f"{step:<15} {result}", flush=True)


def on_signal(number: int, _: object) -> NoReturn:
    raise Incomplete("the deadline has passed" if number == signal.SIGALRM else "interrupted")


def main() -> None:
    parser = script.parser(__doc__)
    parser.add_argument("--agents", type=int, default=750, help="number of agents (default 750)")
    parser.add_argument("--rate", type=float, default=20, help="starts per second (default 20)")
    parser.add_argument("--deadline", type=int, default=420, help="in seconds (default 420)")
    args = parser.parse_args()
    if args.agents < 2 or not args.rate > 0 or not 0 < args.deadline <= 86_400:
        parser.error("--agents must be at least 2, --rate above 0, and --deadline 1 to 86400")
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    if files < args.agents + 64:
        parser.error(f"each agent needs a connection, and `ulimit -Hn` allows {files} open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    if not enter_network_namespace():
        raise SystemExit("cannot create a network namespace")

    problems = []
    with tempfile.TemporaryDirectory(prefix="scale.") as folder:
        benchmark = Benchmark(args.serf, args.agents, folder)
        for number in (signal.SIGALRM, signal.SIGINT, signal.SIGTERM):
            signal.signal(number, on_signal)
        signal.alarm(args.deadline)
        try:
            benchmark.start(args.rate)
            for step in (benchmark.idle, benchmark.query, benchmark.run, benchmark.kill_one):
                benchmark.step = step.__name__
                step()
        except (Incomplete, OSError, SystemExit) as error:
            problems.append(f"{benchmark.step}: {error}")
        finally:
            signal.alarm(0)
            benchmark.stop()
        benchmark.count_failures()
    failed = benchmark.failed
    report("false failures", f"{failed.total()} reports about {len(failed)} agents")
    if failed:
        problems.append("running agents were reported as failed")
    script.finish(problems)


if __name__ == "__main__":
    main()
