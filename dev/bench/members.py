#!/usr/bin/env python3
"""Measures one real agent in a mock of a cluster with thousands of members, beside HashiCorp's.

    dev/bench/members.py --serf target/release/serf --sizes 1000,10000,30000

The members have long names and five tags, and speak memberlist's encoding. The CPU times are the
agent's, without those of the command. Each is the median of five requests, apart from the join and
`status`. A second pass repeats the requests while another process pings the agent. The script has a
network namespace of its own, and takes one or two minutes for each size.
"""

import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from mock_cluster import wire
from mock_cluster.cluster import Cluster
from mock_cluster.prober import Prober
from mock_cluster.wire import Member
from villein import proc, script
from villein.agent import Agent, wait_until
from villein.namespace import enter_network_namespace
from villein.original import hashicorp_serf, is_villein

NAME, IP, GOSSIP_PORT, HTTP_PORT = "subject", "127.0.0.1", 7900, 7980
REPETITIONS = 5
# Gossip about the join would count for the next request.
SETTLE_SECONDS = 5
PAGE_CACHED_SECONDS = 1
JOINERS = 100
ASKERS, QUERIES_PER_SECOND = 300, 100
OUTAGE_SECONDS = 10

Results = dict[str, str]


class Benchmark:
    """The steps for one agent and one size. Each adds its rows to `results`."""

    def __init__(self, program: str, size: int, cluster: Cluster, folder: str) -> None:
        self.members = [Member.numbered(number) for number in range(size)]
        self.cluster = cluster
        self.is_villein = is_villein(program)
        self.agent = Agent(program, folder, NAME, IP, gossip_port=GOSSIP_PORT)
        self.results: Results = {}

    def run(self) -> Results:
        self.cluster.reset(self.members)
        options = ["-event-handler=query:who=echo me"]
        options += [f"-metrics-addr={IP}:{HTTP_PORT}"] if self.is_villein else []
        self.agent.start(*options)
        try:
            self.agent.connect()
            self.join()
            self.requests()
            self.askers()
            self.joiners()
            self.outage()
        finally:
            self.agent.kill()
        return self.results

    def cpu_of(self, act: Callable[[], object]) -> float:
        """Returns the agent's CPU time for an action, in milliseconds."""
        before = proc.cpu(self.agent.process.pid)
        act()
        return float(proc.cpu(self.agent.process.pid) - before) * 1_000

    def command(self, name: str, *words: str) -> None:
        command = [self.agent.program, name, self.agent.rpc_option(), *words]
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)

    def count(self, key: str) -> int:
        return int(self.agent.rpc.call("stats")["serf"][key])

    def join(self) -> None:
        seed = f"{self.members[0].ip}:{wire.PORT}"
        self.results["Join (CPU ms)"] = f"{self.cpu_of(lambda: self.command('join', seed)):.0f}"
        if wait_until(lambda: self.count("members") > len(self.members)) is None:
            raise SystemExit(f"the agent did not join:\n{self.agent.log()[-2_000:]}")
        time.sleep(SETTLE_SECONDS)
        memory = proc.memory(self.agent.process.pid)["rss_kb"] / 1_024
        self.results["Memory after the join (MiB)"] = f"{memory:.0f}"

    def requests(self) -> None:
        requests: dict[str, Callable[[], object]] = {
            "Push/pull": lambda: self.cluster.push_pull(self.members[0], self.cluster.state),
            "`members`": lambda: self.command("members"),
            "`members -status=alive -tag role=web`": lambda: self.command(
                "members", "-status=alive", "-tag", "role=web"
            ),
            "`members -tag 'az=.*-1[ab]'`": lambda: self.command("members", "-tag", "az=.*-1[ab]"),
            "`members -name='web-.*'`": lambda: self.command("members", "-name=web-.*"),
        }
        if self.is_villein:
            requests |= {
                "`status`": lambda: self.command("status"),
                "`health`": lambda: self.command("health"),
                "`/members`": lambda: get("/members"),
                "`/metrics`": lambda: get("/metrics"),
            }
            # Later calls would find the releases of the first.
            self.results["`status` (CPU ms)"] = f"{self.cpu_of(requests['`status`']):.0f}"
        times: dict[str, list[float]] = {name: [] for name in requests if name != "`status`"}
        for _ in range(REPETITIONS):
            for name, samples in times.items():
                samples.append(self.cpu_of(requests[name]))
            time.sleep(PAGE_CACHED_SECONDS)
        for name, samples in times.items():
            self.results[f"{name} (CPU ms)"] = f"{statistics.median(samples):.1f}"
        prober = Prober(self.cluster.agent)
        for request in requests.values():
            request()
        self.results["Slowest ack during these (ms)"] = f"{prober.finish() * 1_000:.0f}"

    def askers(self) -> None:
        begin = time.monotonic()
        for number, member in enumerate(self.members[-ASKERS:], start=10):
            time.sleep(max(0, begin + number / QUERIES_PER_SECOND - time.monotonic()))
            self.cluster.send(member.ip, member.query(number, "who", NAME))
        wait_until(lambda: len(self.cluster.responses) == ASKERS, limit=5)
        self.results[f"Responses to {ASKERS} askers"] = str(len(self.cluster.responses))

    def joiners(self) -> None:
        joiners = [Member.numbered(len(self.members) + number) for number in range(JOINERS)]
        self.cluster.by_ip |= {member.ip: member for member in joiners}

        def join(member: Member) -> bool:
            return self.cluster.push_pull(member, wire.state_of([member], is_join=True))

        prober, begin = Prober(self.cluster.agent), time.monotonic()
        with ThreadPoolExecutor(JOINERS) as pool:
            answered = sum(pool.map(join, joiners))
        self.results[f"Answers to {JOINERS} joins at once"] = str(answered)
        self.results["Time for these joins (s)"] = f"{time.monotonic() - begin:.1f}"
        self.results["Slowest ack during them (ms)"] = f"{prober.finish() * 1_000:.0f}"

    def outage(self) -> None:
        failed = self.members[-(len(self.members) // 3) :]
        for member in failed:
            member.is_up = False
        before, begin = self.cluster.datagrams, time.monotonic()
        accuser = self.members[0]
        self.cluster.gossip(accuser, (member.verdict(accuser) for member in failed))
        time.sleep(max(0, begin + OUTAGE_SECONDS - time.monotonic()))
        row = f"Datagrams in {OUTAGE_SECONDS} s after a third has failed"
        self.results[row] = str(self.cluster.datagrams - before)


def get(path: str) -> None:
    # Without a handler for proxies, the request stays in the namespace.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{IP}:{HTTP_PORT}{path}") as response:
        response.read()


def main() -> None:
    parser = script.parser(__doc__)
    parser.add_argument("--original", help="HashiCorp's serf (default: the one in the PATH)")
    parser.add_argument("--sizes", default="1000,10000,30000", help="default: %(default)s")
    args = parser.parse_args()
    words = args.sizes.split(",")
    if not all(word.isdecimal() and 2 * ASKERS <= int(word) <= 100_000 for word in words):
        parser.error(f"--sizes takes numbers from {2 * ASKERS} to 100000, separated by commas")
    programs = [("Serf", args.original or hashicorp_serf()), ("Villein", args.serf)]
    if not enter_network_namespace():
        raise SystemExit("cannot create a network namespace")

    cluster = Cluster((IP, GOSSIP_PORT))
    columns: list[tuple[str, Results]] = []
    for size in map(int, words):
        for product, program in programs:
            with tempfile.TemporaryDirectory(prefix="members.") as folder:
                results = Benchmark(program, size, cluster, folder).run()
            columns.append((f"{product}, {size:,}", results))
    _, last = columns[-1]
    rows = [[row, *(results.get(row, "") for _, results in columns)] for row in last]
    script.print_table(["", *(head for head, _ in columns)], rows)


if __name__ == "__main__":
    main()
