#!/usr/bin/env python3
"""Measures the delivery of events and queries in cases that agent_bench.py lacks.

    dev/bench/delivery.py --ours target/release/serf --theirs /usr/bin/serf

typed: the time from `serf event` until all shell handlers have run, with and without coalescing.
mixed: the time to reach HashiCorp's agents, if the sender is one of them or the only Villein agent.
joined: the time to reach all agents, if the sender has just joined.
loss: complete queries while 20 percent of all datagrams are dropped. It needs nft.
large: responses of 1 MiB, and the asker's peak memory.

The agents run in a network namespace of their own.
"""

import argparse
import json
import os
import random
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager

from phases import membership, messages
from phases.cluster import Cluster, Streams, now
from villein import proc
from villein.agent import Agent
from villein.namespace import enter_network_namespace
from villein.original import hashicorp_serf

LOSS = (
    "table ip loss { chain in { type filter hook input priority 0; "
    "meta l4proto udp numgen random mod 100 < 20 drop; }; }"
)
SETTINGS = argparse.Namespace(
    log_level="warn",
    profile="lan",
    encrypt="",
    addr_mode="ip",
    boot_window=8,
    join_window=1,
    poll=0.02,
)


@contextmanager
def started(programs: list[str], *options: str, has_snapshots: bool = False) -> Iterator[Cluster]:
    """Yields a joined cluster with one agent per program."""
    with tempfile.TemporaryDirectory(prefix="delivery.") as folder:
        cluster = Cluster(len(programs), [("", path) for path in programs], SETTINGS, folder)
        try:
            for agent in cluster.agents:
                agent.options += options
                if has_snapshots:
                    agent.options += (f"-snapshot={agent.path('snapshot')}",)
            cluster.boot()
            membership.join(cluster)
            yield cluster
        finally:
            cluster.kill()


def event_ms(streams: Streams, sender: Agent, name: bytes) -> float:
    """Returns the time until all streams have a new event, or 30 s."""
    begin, waiting = now(), set(streams.agents)
    sender.rpc.send("event", Name=name, Payload=b"", Coalesce=False)
    while waiting and now() - begin < 30:
        waiting -= {agent for agent, _ in streams.events(name)}
    return float(now() - begin) * 1000


def query_ms(streams: Streams, sender: Agent, name: bytes) -> float:
    """Returns the time until all agents have responded to a query, or its timeout."""
    _, responses = messages.query(streams, sender, name, 5.0, 6.0)
    is_complete = len(responses) == len(streams.agents)
    return float(max(responses.values())) * 1000 if is_complete else 5000.0


def latency(programs: list[str], senders: list[int], rejoin: bool) -> None:
    """Prints the median times of five events and queries from each sender."""
    with started(programs) as cluster:
        time.sleep(5)
        for sender in (cluster.agents[number] for number in senders):
            for kind, measure in (("user", event_ms), ("query", query_ms)):
                times = []
                for number in range(5):
                    if rejoin:
                        sender.kill()
                        sender.start().connect()
                    with Streams(cluster, kind) as streams:
                        if rejoin:
                            sender.rpc.call("join", Existing=[cluster.agents[0].address])
                        times.append(measure(streams, sender, f"{sender.name}-{number}".encode()))
                print(f"  {sender.program}: {kind} {statistics.median(times):.1f} ms", flush=True)


def typed(programs: list[str]) -> None:
    """Prints the median times of eleven commands, until each agent's handler has written a byte."""
    handler = "-event-handler=user=echo >>{}"
    with tempfile.NamedTemporaryFile() as log, started(programs, handler.format(log.name)) as it:
        sender = it.agents[0]
        for words in (["event"], ["event", "-coalesce=false"]):
            command = [sender.program, *words, sender.rpc_option(), "deploy"]
            times = []
            for _ in range(11):
                # Earlier gossip ends meanwhile. The random part varies the phase of the rounds.
                time.sleep(3 + random.random())
                log.truncate(0)
                begin = now()
                subprocess.run(command, capture_output=True, check=True)
                while os.path.getsize(log.name) < len(programs) and now() - begin < 30:
                    time.sleep(0.001)
                times.append((now() - begin) * 1000)
            median = statistics.median(times)
            print(f"  {sender.program} {' '.join(words)}: {median:.0f} ms", flush=True)


def ask(agent: Agent, *words: str) -> list[bytes]:
    """Runs `serf query`, and returns the responses."""
    command = [agent.program, "query", agent.rpc_option(), *words]
    lines = subprocess.run(command, capture_output=True, check=True).stdout.splitlines()
    return [line.split(b"': ", 1)[1] for line in lines if line.startswith(b"Response from")]


def loss(programs: list[str]) -> None:
    handler = '-event-handler=query=echo "$SERF_SELF_NAME $SERF_QUERY_LTIME" >>{}; echo ok'
    with tempfile.NamedTemporaryFile() as log, started(programs, handler.format(log.name)) as it:
        subprocess.run(["nft", LOSS], check=True)
        begin = now()
        complete = sum(len(ask(it.agents[0], "load")) == len(programs) for _ in range(100))
        seconds = (now() - begin) / 100
        subprocess.run(["nft", "delete table ip loss"], check=True)
        runs = log.read().splitlines()
    print(f"  {complete} of 100 queries complete, after {seconds:.2f} s on average")
    print(f"  {len(runs)} handlers ran, {len(runs) - len(set(runs))} of them twice")


def large(programs: list[str]) -> None:
    handler = r"-event-handler=query=head -c 1048576 /dev/zero | tr '\0' x"
    with tempfile.NamedTemporaryFile("w", suffix=".json") as config:
        json.dump({"query_response_size_limit": 1 << 20}, config)
        config.flush()
        with started(programs, handler, f"-config-file={config.name}") as cluster:
            asker, begin = cluster.agents[0], now()
            whole = ask(asker, "-timeout=60s", "dump").count(b"x" * (1 << 20))
            peak = proc.memory(asker.process.pid)["hwm_kb"]
            print(f"  {whole} whole responses after {now() - begin:.1f} s, asker's peak {peak} kB")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--ours", required=True, help="Villein's serf binary")
    parser.add_argument("--theirs", help="HashiCorp's serf binary (default: from the PATH)")
    parser.add_argument("--size", type=int, default=50, help="number of agents (default 50)")
    parser.add_argument("--cases", default="typed,mixed,joined,loss,large", help="default: all")
    args = parser.parse_args()
    args.theirs = args.theirs or hashicorp_serf()
    if not enter_network_namespace():
        raise SystemExit("cannot create a network namespace")
    ours, theirs = [args.ours] * args.size, [args.theirs] * args.size
    for case in args.cases.split(","):
        print(case, flush=True)
        if case == "typed":
            typed(theirs)
            typed(ours)
        elif case == "mixed":
            latency([*theirs[1:], args.ours], [-2, -1], rejoin=False)
        elif case == "joined":
            latency(theirs, [-1], rejoin=True)
            latency(ours, [-1], rejoin=True)
        elif case == "loss":
            loss(ours)
        elif case == "large":
            large(ours)
        else:
            parser.error(f"unknown case {case}")


if __name__ == "__main__":
    main()
