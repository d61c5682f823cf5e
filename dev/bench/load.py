#!/usr/bin/env python3
"""Counts the events that reach the RPC subscribers of ten agents under load.

    dev/bench/load.py --ours target/release/serf --theirs /usr/bin/serf

rates: steady streams of 100-byte events, also from five senders and with packet loss.
flood: 100,000 events as fast as the sender accepts them, also with one member frozen for 30 s.
ceiling: the highest rate that HashiCorp's agents carry for a minute without a loss.
queries: 1,000 queries per second to one of three members.
mixed: the events that reach HashiCorp's agents, from one of them and from a Villein agent.
upgrade: a rolling upgrade from the program --before under 200 events per second.

The agents run in a network namespace of their own. Packet loss needs nft.
"""

import argparse
import itertools
import re
import selectors
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from delivery import started
from villein import proc
from villein.agent import Agent
from villein.msgpack import pack
from villein.namespace import enter_network_namespace
from villein.original import hashicorp_serf
from villein.rpc import Rpc

SIZE = 10
LOSS = (
    "table ip loss { chain in { type filter hook input priority 0; "
    "meta l4proto udp numgen random mod 100 < 1 drop; }; }"
)
NUMBER = re.compile(rb"<(\d{7})>")
# The end of a response without an error.
ACCEPTED = b"\xa5Error\xa0"
# Requests that a sender may be ahead of its responses.
WINDOW = 256
now = time.monotonic


@dataclass
class Load:
    count: int
    # Events per second of all senders together. 0 is as fast as they are accepted.
    rate: int
    senders: int = 1
    has_loss: bool = False
    freezes: bool = False
    has_snapshots: bool = False


class Client:
    """An RPC connection. What it receives is decoded later, so that the agents get the CPU."""

    def __init__(self, agent: Agent, selector: selectors.BaseSelector) -> None:
        self.rpc = Rpc(agent.rpc_address)
        self.chunks: list[bytes] = []
        self.last_at = now()
        self.accepted = 0
        self.selector = selector
        selector.register(self.rpc.socket, selectors.EVENT_READ, self)

    def read(self) -> None:
        try:
            chunk = self.rpc.socket.recv(1 << 20)
        except ConnectionError:
            chunk = b""
        if not chunk:
            self.selector.unregister(self.rpc.socket)
        before = self.chunks[-1][1 - len(ACCEPTED) :] if self.chunks else b""
        self.accepted += (before + chunk).count(ACCEPTED)
        self.chunks.append(chunk)
        self.last_at = now()

    def numbers(self) -> Counter[int]:
        return Counter(map(int, NUMBER.findall(b"".join(self.chunks))))


def subscribe(agent: Agent, selector: selectors.BaseSelector) -> Client:
    client = Client(agent, selector)
    client.rpc.call("stream", Type="user")
    return client


def pump(selector: selectors.BaseSelector, timeout: float) -> None:
    for key, _ in selector.select(timeout):
        key.data.read()


def request(number: int) -> bytes:
    payload = (b"<%07d>" % number).ljust(100, b"x")
    body = {"Name": "load", "Payload": payload, "Coalesce": False}
    return bytes(pack({"Command": "event", "Seq": number}) + pack(body))


def send(
    selector: selectors.BaseSelector,
    senders: list[Client],
    load: Load,
    meanwhile: Callable[[int], None],
) -> float:
    """Sends the events, and returns the seconds until the last one was accepted."""
    requests = [request(number) for number in range(load.count)]
    begin, sent = now(), 0
    while (accepted := sum(sender.accepted for sender in senders)) < load.count:
        due = int((now() - begin) * load.rate) + 1 if load.rate else load.count
        due = min(due, load.count, accepted + WINDOW)
        for number, sender in enumerate(senders):
            first = sent + (number - sent) % len(senders)
            if batch := b"".join(requests[first : due : len(senders)]):
                sender.rpc.socket.sendall(batch)
        sent = max(sent, due)
        meanwhile(sent)
        pump(selector, 0.002)
        if now() - max(sender.last_at for sender in senders) > 30:
            raise SystemExit(f"only {accepted} of {sent} events were accepted")
    return now() - begin


def settle(selector: selectors.BaseSelector, clients: list[Client], quiet: float) -> None:
    """Reads until no client has received anything for `quiet` seconds."""
    begin = now()
    while now() - max(begin, *(client.last_at for client in clients)) < quiet:
        pump(selector, 0.1)


@contextmanager
def packet_loss(is_on: bool) -> Iterator[None]:
    if is_on:
        subprocess.run(["nft", LOSS], check=True)
    try:
        yield
    finally:
        if is_on:
            subprocess.run(["nft", "delete table ip loss"], check=True)


def reported(agent: Agent) -> int:
    return sum(map(int, re.findall(r"Missed user events \(count: (\d+)", agent.log())))


def measure(programs: list[str], load: Load) -> int:
    """Prints the result of a load. Returns the events of the worst receiver that kept running."""
    # Suspicions are logged at the level INFO.
    with (
        started(programs, "-log-level=info", has_snapshots=load.has_snapshots) as cluster,
        selectors.DefaultSelector() as selector,
    ):
        agents, frozen = cluster.agents, cluster.agents[-1]
        time.sleep(5)
        clients = [subscribe(agent, selector) for agent in agents]
        senders = [Client(agent, selector) for agent in agents[: load.senders]]
        if load.freezes:
            frozen.process.send_signal(signal.SIGSTOP)
        begin = now()
        with packet_loss(load.has_loss):
            seconds, end = send(selector, senders, load, lambda _: None), now()
            if load.freezes:
                while now() < begin + 30:
                    pump(selector, 0.1)
                frozen.process.send_signal(signal.SIGCONT)
            settle(selector, clients, 12 if load.freezes else 6)
        counts = [client.numbers() for client in clients]
        running = len(agents) - load.freezes
        worst = min(map(len, counts[load.senders : running]))
        twice = sum(sum(count.values()) - len(count) for count in counts)
        late = max(client.last_at for client in clients[:running]) - end
        logs = "".join(agent.log() for agent in agents[:running])
        suspects = set(re.findall(r"Suspect (\S+) has failed", logs))
        suspects -= {frozen.name} if load.freezes else set()
        peak = max(proc.memory(agent.process.pid)["hwm_kb"] for agent in agents)
        print(
            f"  {programs[0]}: {worst} of {load.count} at {load.count / seconds:.0f} per second,"
            f" the last {max(late, 0):.1f} s later, {twice} twice, {len(suspects)} suspected,"
            f" peak {peak / 1024:.1f} MiB",
            flush=True,
        )
        if load.freezes:
            print(f"    frozen member: {len(counts[-1])} handled, {reported(frozen)} reported")
        return worst


def compare(programs: list[str], loads: list[Load], has_snapshots: bool = False) -> None:
    for load in loads:
        load.has_snapshots = has_snapshots
        print(f" {load}", flush=True)
        for program in programs:
            measure([program] * SIZE, load)


def ceiling(program: str) -> None:
    for rate in (10, 20, 30, 40, 60, 80, 120, 160):
        if measure([program] * SIZE, Load(60 * rate, rate)) < 60 * rate:
            return


def queries(program: str) -> None:
    count, rate = 10_000, 1_000
    with started([program] * 3) as cluster, selectors.DefaultSelector() as selector:
        time.sleep(5)
        asker, member = (agent.rpc for agent in cluster.agents[:2])
        member.call("stream", Type="query")
        body = {"Name": "load", "FilterNodes": [cluster.agents[1].name], "Timeout": 5 * 10**9}
        for rpc in (asker, member):
            selector.register(rpc.socket, selectors.EVENT_READ, rpc)
        begin, sent, answered = now(), 0, 0
        while answered < count and now() < begin + count / rate + 6:
            while sent < min(count, (now() - begin) * rate):
                asker.send("query", **body)
                sent += 1
            for key, _ in selector.select(0.001):
                for response in key.data.receive():
                    if response.command == "stream":
                        member.send("respond", ID=response.body["ID"], Payload=b"1")
                    elif response.command == "query" and response.body:
                        # HashiCorp's agent also sends empty responses when a query ends.
                        answered += response.body.get("Payload") == b"1"
        print(f"  {program}: {answered} of {count} answered after {now() - begin:.1f} s")


def upgrade(before: str, ours: str) -> None:
    """Replaces one agent every 3 s. The events come from the last one, which stays old."""
    load = Load(200 * 3 * SIZE, 200)
    with started([before] * SIZE) as cluster, selectors.DefaultSelector() as selector:
        *agents, sender = cluster.agents
        upgraded: list[tuple[int, Client]] = []

        def replace(sent: int) -> None:
            if len(upgraded) < min(len(agents), sent // (3 * load.rate)):
                agent = agents[len(upgraded)]
                agent.kill()
                agent.program = ours
                agent.start().connect()
                client = subscribe(agent, selector)
                agent.rpc.call("join", Existing=[sender.address])
                upgraded.append((sent, client))

        send(selector, [Client(sender, selector)], load, replace)
        settle(selector, [client for _, client in upgraded], 6)
        # No events are sent while an agent is replaced, so it must get all later ones.
        lost = [len(set(range(sent, load.count)) - set(it.numbers())) for sent, it in upgraded]
        print(f"  events that each new agent lost: {lost}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--ours", required=True, help="Villein's serf binary")
    parser.add_argument("--theirs", help="HashiCorp's serf binary (default: from the PATH)")
    parser.add_argument("--before", help="the last release of Villein, for the case upgrade")
    parser.add_argument("--only-ours", action="store_true", help="leave out the comparisons")
    parser.add_argument("--cases", default="rates,flood,ceiling,queries,mixed", help="which to run")
    parser.add_argument("--snapshots", action="store_true", help="use them for rates and flood")
    args = parser.parse_args()
    theirs = args.theirs or hashicorp_serf()
    programs = [args.ours] if args.only_ours else [theirs, args.ours]
    if not enter_network_namespace():
        raise SystemExit("cannot create a network namespace")
    for case in args.cases.split(","):
        print(case, flush=True)
        if case == "rates":
            steady = itertools.product([(3_000, 200), (20_000, 2_000)], [False, True])
            loads = [Load(count, rate, has_loss=has_loss) for (count, rate), has_loss in steady]
            loads.append(Load(10_000, 1_000, senders=5, has_loss=True))
            compare(programs, loads, args.snapshots)
        elif case == "flood":
            loads = [Load(100_000, 0), Load(100_000, 0, freezes=True)]
            compare(programs, loads, args.snapshots)
        elif case == "ceiling":
            ceiling(theirs)
        elif case == "queries":
            for program in programs:
                queries(program)
        elif case == "mixed":
            for sender in programs:
                measure([sender, *[theirs] * (SIZE - 1)], Load(20_000, 2_000))
        elif case == "upgrade" and args.before:
            upgrade(args.before, args.ours)
        else:
            parser.error(f"unknown case {case}, or upgrade without --before")


if __name__ == "__main__":
    main()
