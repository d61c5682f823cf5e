#!/usr/bin/env python3
"""Times each command from its start to its exit, beside HashiCorp's Serf.

    dev/bench/command_times.py --serf target/release/serf --sizes 4,40 --mocked 10000

Each program is the agents and the command. The real agents encrypt. The mocked members only answer
probes and push/pulls, so only commands that need no answer from them are timed there. The script
has a network namespace of its own, and takes about a quarter of an hour.
"""

import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager

from mock_cluster import wire
from mock_cluster.cluster import Cluster
from mock_cluster.wire import Member
from villein import script
from villein.agent import KEYS, Agent, wait_until
from villein.namespace import enter_network_namespace
from villein.original import hashicorp_serf, is_villein

# The mock listens on the default port of all addresses.
GOSSIP_PORT = 7900
GOSSIP_INTERVAL = 0.2
# The gossip of one command would delay the next.
SETTLE_SECONDS = 1.0
MOCK_SETTLE_SECONDS = 5.0
AGENT_OPTIONS = (f"-encrypt={KEYS[0]}", "-event-handler=query:who=echo me")


class Timer:
    """Collects the times of one program's commands in one cluster."""

    def __init__(self, program: str) -> None:
        self.program = program
        self.is_villein = is_villein(program)
        self.samples: dict[str, list[float]] = defaultdict(list)
        self.failed: set[str] = set()

    def time(self, row: str, agent: Agent, name: str, *words: str, settles: bool = False) -> None:
        # Otherwise each command would begin at the same point between two gossip rounds.
        time.sleep(random.uniform(0, GOSSIP_INTERVAL))
        begin = time.monotonic()
        command = [self.program, name, agent.rpc_option(), *words]
        done = subprocess.run(command, capture_output=True)
        if name == "leave" and done.returncode == 0:
            agent.process.wait()
        self.samples[row].append(time.monotonic() - begin)
        # `health` exits with 1 for a warning.
        if done.returncode != 0 and name != "health":
            self.failed.add(row)
            print(f"{command} has failed: {(done.stdout + done.stderr)[-200:]!r}", file=sys.stderr)
        if settles:
            time.sleep(SETTLE_SECONDS)

    def local_commands(self, agent: Agent, peer: str, number: int) -> None:
        """Times the commands that need no answer from other members."""
        self.time("`members`", agent, "members")
        self.time("`info`", agent, "info")
        self.time("`rtt`", agent, "rtt", agent.name, peer)
        self.time("`event`", agent, "event", "deploy", settles=True)
        self.time("`tags -set`", agent, "tags", "-set", f"step={number}", settles=True)
        if self.is_villein:
            self.time("`health`", agent, "health")

    def cluster_commands(self, agent: Agent, peer: str) -> None:
        self.time("`query` that all answer", agent, "query", "who", settles=True)
        self.time("`query` without a handler", agent, "query", "nobody", settles=True)
        self.time("`reachability`", agent, "reachability")
        self.time("`keys -list`", agent, "keys", "-list", settles=True)
        self.time("`keys -install`", agent, "keys", "-install", KEYS[1], settles=True)
        self.time("`keys -use`", agent, "keys", "-use", KEYS[0], settles=True)
        self.time("`keys -remove`", agent, "keys", "-remove", KEYS[1], settles=True)
        if self.is_villein:
            self.time("`run`", agent, "run", "who")
            self.time("`status`", agent, "status")
            self.time("`why`", agent, "why", peer)

    def visit(self, guest: Agent, target: str) -> None:
        """Lets a new agent join and leave."""
        guest.start().connect()
        self.time("`join`", guest, "join", target, settles=True)
        self.time("`leave`, until the agent exits", guest, "leave", settles=True)

    def median(self, row: str) -> str:
        samples = self.samples.get(row)
        if not samples:
            return ""
        return f"{statistics.median(samples) * 1_000:,.0f}{' (fails)' * (row in self.failed)}"


@contextmanager
def agents(program: str, count: int, *options: str) -> Iterator[list[Agent]]:
    """Yields agents that have not started, and kills them in the end."""
    with tempfile.TemporaryDirectory() as folder:
        ips = (f"127.200.{number // 250}.{number % 250 + 1}" for number in range(count))
        created = [
            Agent(program, folder, f"n{number}", ip, *options, gossip_port=GOSSIP_PORT)
            for number, ip in enumerate(ips)
        ]
        try:
            yield created
        finally:
            for agent in created:
                agent.kill()


def await_members(agent: Agent, count: int) -> None:
    if wait_until(lambda: int(agent.rpc.call("stats")["serf"]["members"]) >= count) is None:
        raise SystemExit(f"{agent.name} lacks members:\n{agent.log()[-2_000:]}")


def with_agents(program: str, size: int, repetitions: int) -> Timer:
    timer = Timer(program)
    with agents(program, size + repetitions, *AGENT_OPTIONS) as created:
        cluster, guests = created[:size], created[size:]
        first, peer = cluster[:2]
        for agent in cluster:
            agent.start(joins=[first]).connect()
        for agent in cluster:
            await_members(agent, size)
        # `rtt` needs the coordinate of the peer, which comes with a probe.
        rtt = [program, "rtt", first.rpc_option(), first.name, peer.name]
        wait_until(lambda: subprocess.run(rtt, capture_output=True).returncode == 0, 120, pause=1)
        for number in range(repetitions):
            timer.local_commands(first, peer.name, number)
            timer.cluster_commands(first, peer.name)
        for guest in guests:
            timer.visit(guest, first.address)
            timer.time("`force-leave`", first, "force-leave", guest.name, settles=True)
    return timer


def with_mock(program: str, mock: Cluster, size: int, repetitions: int) -> Timer:
    timer = Timer(program)
    members = [Member.numbered(number) for number in range(size)]
    for number in range(repetitions):
        mock.reset(members)
        with agents(program, 1) as [agent]:
            agent.start().connect()
            timer.time("`join`", agent, "join", f"{members[0].ip}:{wire.PORT}")
            await_members(agent, size)
            time.sleep(MOCK_SETTLE_SECONDS)
            timer.local_commands(agent, agent.name, number)
            timer.time("`force-leave`", agent, "force-leave", members[-1].name, settles=True)
            timer.time("`leave`, until the agent exits", agent, "leave")
    return timer


def main() -> None:
    parser = script.parser(__doc__)
    parser.add_argument("--sizes", default="4,40", help="numbers of real agents")
    parser.add_argument("--mocked", type=int, default=10_000, help="members of the mock, or 0")
    parser.add_argument("--repetitions", type=int, default=5)
    args = parser.parse_args()
    if not enter_network_namespace():
        raise SystemExit("cannot create a network namespace")
    programs = {"Serf": hashicorp_serf(), "Villein": args.serf}
    columns: dict[str, Timer] = {}
    for size in map(int, args.sizes.split(",")):
        for name, program in programs.items():
            columns[f"{name}, {size}"] = with_agents(program, size, args.repetitions)
    if args.mocked:
        mock = Cluster(("127.200.0.1", GOSSIP_PORT))
        for name, program in programs.items():
            timer = with_mock(program, mock, args.mocked, args.repetitions)
            columns[f"{name}, {args.mocked:,}"] = timer
    rows = dict.fromkeys(row for timer in columns.values() for row in timer.samples)
    table = [[row, *(timer.median(row) for timer in columns.values())] for row in rows]
    script.print_table(["Command (ms)", *columns], table)


if __name__ == "__main__":
    main()
