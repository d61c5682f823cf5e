#!/usr/bin/env python3
"""Floods a real agent in every way that an outsider can, and checks that it stays responsive and small.

    dev/stress/flood.py --serf target/release/serf --seconds 10

The victim is one of three agents on 127.78.N.1 to 127.78.N.3, encrypted with a keyring of three keys, or unencrypted. Datagrams are sent
as fast as the machine can, connections are opened until the limits. During each flood the script measures the victim:

- packets received, CPU, and response times of an RPC client that was connected before
- ack times of an outsider's ping, without encryption
- anonymous memory at its peak, and afterwards relative to the value before the first flood
- open file descriptors, log lines by kind, and false failure reports of all three agents

Exit code 1: a limit was exceeded. Run it on an otherwise idle machine.
"""
import json
import os
import resource
import signal
import sys
import tempfile
import time

from flooding import datagrams, events, streams
from flooding.cluster import OTHER_KEY, Cluster, member, record
from flooding.senders import CONTEXT, Senders
from flooding.watch import ACKS_MIN, ANSWER_MS_MAX, BACKLOG_MAX, MEMORY_MAX, STREAMS_MAX, Watch
from villein import script
from villein.agent import GOSSIP_PORT, KEYS, RPC_PORT

SEALED = ["random", "long random", "mutated", "replayed", "wrong key", "wrong key" + datagrams.FROM_MANY,
          "wrong key" + datagrams.FROM_MEMBER, "plaintext"]
PLAIN = ["random", "mutated", "replayed", "typed random", "accusations", "nested compounds", "full compounds", "LZW bombs", "pings",
         "acks for nobody", "indirect pings"]
# These use up the rate of replies to unverified peers, and the script's own pings come from such a peer.
WITH_PINGS = ["replayed", "pings", "indirect pings"]
# Behind expensive packets, a ping waits until the agent has read a full socket buffer. That time depends on the host's speed and
# buffer size. It must stay well below the probe timeout of 500 ms.
FULL_BUFFER_ACK_MS_MAX: int = 300
GOSSIP_START = b"\x0a\x01\x40\x00\x00\x01"  # The start of an encrypted message of 20 MiB.
RPC_START = b"\x82\xa7Command\xdb\x00\x0f\x00\x00"  # The start of a text of 960 KiB.
STREAMS = {
    "opens": lambda to, start: (streams.opens, to, 5_000),
    "slow-loris": lambda to, start: (streams.loris, to, 1_000, start),
    "half-close": lambda to, start: (streams.half_close, to, 500, start),
    "too huge": lambda to, start: (streams.huge, to, 600, start.replace(b"\x00", b"\x7f"), 1 << 10, 0.5),
    "huge, slow": lambda to, start: (streams.huge, to, 600, start, 1 << 10, 0.5),
    "huge, fast": lambda to, start: (streams.huge, to, 600, start, 1 << 20, 0.1),
}
COLUMNS = ["flood", "sent/s", "taken/s", "opened", "at once", "cpu %", "p50 ms", "p99 ms", "ack ms", "memory +KiB", "after +KiB", "lines of a kind",
           "accepted lines", "descriptors", "failures"]


class Floods:
    """The floods, and the clusters they attack. A cluster starts with its first flood."""

    def __init__(self, arguments, folder):
        self.arguments, self.folder, self.clusters, self.foreign = arguments, folder, {}, None

    def cluster(self, kind):
        if kind not in self.clusters:
            folder = os.path.join(self.folder, kind)
            os.mkdir(folder)
            if kind == "sealed":
                ring = os.path.join(folder, "ring")
                with open(ring, "w") as file:
                    json.dump(KEYS, file)
                cluster = Cluster(self.arguments.serf, folder, 0, "n", ["-encrypt=" + KEYS[0]], ["-keyring-file=" + ring])
            else:
                cluster = Cluster(self.arguments.serf, folder, 2, "p", [], [])
            self.clusters[kind] = cluster
            cluster.start(self.arguments.record)
            if kind == "clear" and not datagrams.answers(cluster.victim.ip, "127.78.99.1"):
                raise SystemExit("no ack to a compressed ping: floods of compressed messages would test nothing")
            print(f"recorded {len(cluster.packets)} packets of the {kind} cluster", file=sys.stderr)
        return self.clusters[kind]

    def recorded(self, kind, flood):
        """Returns the recorded packets that a flood is made from."""
        if flood == "plaintext":
            return self.cluster("clear").packets
        if flood.startswith("wrong key"):
            if not self.foreign:
                folder = os.path.join(self.folder, "foreign")
                os.mkdir(folder)
                pair = [member(self.arguments.serf, folder, f"f{n}", f"127.78.1.{n}", "-encrypt=" + OTHER_KEY) for n in (1, 2)]
                try:
                    self.foreign = record(pair, self.arguments.record)
                finally:
                    for agent in pair:
                        agent.kill()
            return self.foreign
        return self.cluster(kind).packets

    def floods(self):
        """Yields the name of each flood and the function that runs it."""
        for kind, names in (("sealed", SEALED), ("clear", PLAIN)):
            for name in names:
                yield f"{kind}: {name}", lambda kind=kind, name=name: self.datagrams(kind, name)
        yield "rpc: events", self.events
        for kind, name in (("sealed", "long random"), ("clear", "LZW bombs")):
            yield f"{kind}: all at once", lambda kind=kind, name=name: self.all_at_once(kind, name)
        for service, port, start, most in (("rpc", RPC_PORT, RPC_START, MEMORY_MAX), ("gossip", GOSSIP_PORT, GOSSIP_START, STREAMS_MAX)):
            for name, work in STREAMS.items():
                play = lambda port=port, start=start, most=most, work=work: self.streams(port, start, most, work)
                yield f"{service}: {name}", play

    def datagrams(self, kind, name):
        recorded, victim = self.recorded(kind, name), self.cluster(kind).victim
        watch = Watch(self.cluster(kind), 0 if name in WITH_PINGS else ACKS_MIN)
        ack_ms_max = FULL_BUFFER_ACK_MS_MAX if name == "nested compounds" else ANSWER_MS_MAX
        return self.finish(watch, [(datagrams.send, victim.ip, name, 1, recorded)] * self.arguments.senders, MEMORY_MAX, ack_ms_max)

    def streams(self, port, start, memory_max, work):
        cluster = self.cluster("sealed")
        watch = Watch(cluster)
        jobs = [work((cluster.victim.ip, port), start)] * 2
        if port == GOSSIP_PORT:
            jobs += [(streams.join, cluster.agents[2].ip, cluster.victim.ip)]
        return self.finish(watch, jobs, memory_max)

    def all_at_once(self, kind, name):
        """Sends expensive datagrams while both ports are at their connection limits."""
        recorded, victim = self.recorded(kind, name), self.cluster(kind).victim
        watch = Watch(self.cluster(kind))
        jobs = [(datagrams.send, victim.ip, name, 1, recorded)] * self.arguments.senders
        jobs += [(streams.loris, (victim.ip, port), 1_000, start) for port, start in ((GOSSIP_PORT, GOSSIP_START), (RPC_PORT, RPC_START))]
        jobs += [(streams.join, self.cluster(kind).agents[2].ip, victim.ip)]
        return self.finish(watch, jobs, MEMORY_MAX, ack_ms_max=FULL_BUFFER_ACK_MS_MAX)

    def events(self):
        cluster, seconds = self.cluster("sealed"), self.arguments.seconds
        watch = Watch(cluster)
        jobs = [(events.work, cluster.victim.ip, seconds, self.arguments.rate, events.barrier(), CONTEXT.Event())] * events.PROCESSES
        found, problems = self.finish(watch, jobs, BACKLOG_MAX)
        # The log counts the dropped events of one slow client per second.
        for _ in range(events.SLOW + 5):
            wrong = list(events.problems(found["counts"], watch.log))
            if not wrong:
                break
            time.sleep(1)
            watch.read_log()
        problems += wrong
        found["counts"] = {key: value for key, value in found["counts"].items() if not key.startswith("slow seen by")}
        return found, problems

    def finish(self, watch, jobs, memory_max, ack_ms_max=ANSWER_MS_MAX):
        senders = Senders(self.arguments.seconds, jobs)
        try:
            watch.follow(senders, self.arguments.seconds)
        finally:
            senders.end()
        watch.settle()
        found = watch.found(dict(senders.counts))
        return found, list(watch.problems(found, memory_max, ack_ms_max))

    def kill(self):
        for cluster in self.clusters.values():
            cluster.kill()


def cell(found, column):
    value = found[column]
    if column == "descriptors":
        return f"{value[0]}-{value[1]}"
    return str(len(value)) if column == "failures" else str(value)


def main():
    parser = script.parser(__doc__)
    parser.add_argument("--seconds", type=int, default=10, help="length of each flood (default 10)")
    parser.add_argument("--only", action="append", help="run only floods whose name contains this; repeatable")
    parser.add_argument("--senders", type=int, default=max(1, (os.cpu_count() or 2) - 1), help="sending processes (default: CPUs - 1)")
    parser.add_argument("--rate", type=int, default=300, help="events per second in 'rpc: events' (default 300)")
    parser.add_argument("--record", type=int, default=4, help="seconds of recording real packets (default 4)")
    parser.add_argument("--json", action="store_true", help="print all measurements as JSON")
    arguments = parser.parse_args()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    rows, broken = [], []
    with tempfile.TemporaryDirectory() as folder:
        floods = Floods(arguments, folder)
        try:
            for name, play in floods.floods():
                if arguments.only and not any(part in name for part in arguments.only):
                    continue
                found, problems = play()
                found = {"flood": name, **found, "problems": problems}
                rows.append(found)
                broken += [f"{name}: {problem}" for problem in problems]
                if sys.stdout.isatty() or arguments.json:
                    print(f"{name}: {'; '.join(problems) or 'ok'}", file=sys.stderr)
                else:
                    cells = [f"{column} {cell(found, column)}" for column in COLUMNS[1:]]
                    print(f"{name}: {', '.join(cells)}, most of [{found['that kind']}]", flush=True)
                extra = {key: value for key, value in found["counts"].items() if key not in ("sent", "opened", "most")}
                if extra and not arguments.json:
                    print(f"    {extra}", flush=True)
        finally:
            floods.kill()
    if not rows:
        broken.append("no flood has such a name")
    if arguments.json:
        print(json.dumps(rows, indent=2))
    elif sys.stdout.isatty():
        script.print_table(COLUMNS, [[cell(row, column) for column in COLUMNS] for row in rows])
    script.finish(broken, sys.stderr if arguments.json else sys.stdout)


if __name__ == "__main__":
    main()
