"""Measurements during a flood, and their limits."""
import re
import select
import socket
import time

from flooding import wire
from flooding.datagrams import STRANGER
from villein import proc
from villein.agent import GOSSIP_PORT
from villein.msgpack import pack
from villein.rpc import Rpc

MIB = 1024
EVERY, MEMORY_EVERY = 0.02, 0.25
# Milliseconds for the 99th percentile of RPC responses and acks.
ANSWER_MS_MAX = 100
# A weaker flood, or fewer acks, would prove nothing.
SENT_PER_SECOND_MIN, ACKS_MIN = 10_000, 10
MEMORY_MAX = 8 * MIB
# STREAMS_BYTES_MAX in core/src/base/limits.rs: the allocator may keep the memory of closed streams.
STREAMS_MAX = 64 * MIB + MEMORY_MAX
# CLIENTS_BACKLOG_BYTES_MAX in runtime-mio/daemon/src/limits.rs.
BACKLOG_MAX = 64 * MIB + MEMORY_MAX
# Log lines of one kind that may come in a burst; after that one per second is allowed.
LINES_AT_ONCE = {"WARN": 10, "ERR": 10, "INFO": 10}
MORE_AT_ONCE = {"Accepted client": 600, "Dropping event to ipc.client": 60}
# Seconds for file descriptors to be closed after a flood.
SETTLE = 25
STAMP = re.compile(r"^ *\d{4}/\d\d/\d\d \d\d:\d\d:\d\d \[(\w+)\] (.*?)(?: \(and (\d+) more like it\))?$", re.M)


def kinds(log):
    """Counts log lines by level and text, without numbers and addresses."""
    found = {}
    for level, text, _ in STAMP.findall(log):
        kind = (level, re.sub(r"'[^']*'|\"[^\"]*\"", "'-'", re.sub(r"\d+(?:[.:]\d+)*", "N", text))[:90])
        found[kind] = found.get(kind, 0) + 1
    return found


def part(times, share):
    """Returns the percentile `share` of the times."""
    times = sorted(times) or [float("inf")]
    return round(times[int(len(times) * share)], 1)


def dropped(ip):
    """Returns the datagrams that the kernel dropped because the agent's socket buffer was full."""
    wanted = f"{socket.inet_aton(ip)[::-1].hex().upper()}:{GOSSIP_PORT:04X}"
    with open("/proc/net/udp") as file:
        return sum(int(line.split()[-1]) for line in file if line.split()[1] == wanted)


class Pings:
    """Sends unencrypted pings from an address that sends nothing else."""

    def __init__(self, victim):
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("127.78.98.1", 0))
        self.socket.connect((victim.ip, GOSSIP_PORT))
        self.seq, self.sent, self.took = 1 << 20, {}, []

    def wait(self, seconds):
        """Sends a ping and collects acks. The kernel drops many pings, so none waits for an earlier one, and a late ack still counts."""
        self.seq += 1
        now = self.sent[pack(self.seq)] = time.monotonic()
        self.socket.send(wire.ping("", self.seq))
        while select.select([self.socket], [], [], max(0.0, now + seconds - time.monotonic()))[0]:
            ack = wire.expanded(self.socket.recv(65536))
            for seq in [seq for seq in self.sent if seq in ack]:
                self.took.append((time.monotonic() - self.sent.pop(seq)) * 1000)


class Watch:
    """Measures the victim during one flood."""

    def __init__(self, cluster, acks_min=ACKS_MIN):
        self.cluster, self.victim, self.acks_min = cluster, cluster.victim, acks_min
        self.pings = None if cluster.encrypted else Pings(cluster.victim)
        self.client = Rpc(self.victim.rpc_address)
        time.sleep(0.2)
        self.pid = self.victim.process.pid
        self.before = {"memory": self.victim.memory(), "descriptors": proc.descriptors(self.pid), "dropped": dropped(self.victim.ip),
                       "cpu": proc.cpu(self.pid)}
        if cluster.memory_at_rest is None:
            cluster.memory_at_rest = self.before["memory"]
        for agent in cluster.agents:
            agent.mark_log()
        self.answers, self.most, self.unanswered = [], 0, None
        self.begun = time.monotonic()

    def follow(self, senders, seconds):
        """Measures until the senders have finished."""
        measured = 0.0
        while senders.running():
            now = time.monotonic()
            if now > self.begun + seconds + 120:
                raise SystemExit("the senders did not end within 120 s after the flood")
            try:
                self.client.call("stats")
            except OSError as problem:
                self.unanswered = self.unanswered or repr(problem)
                time.sleep(0.5)
            else:
                self.answers.append((time.monotonic() - now) * 1000)
            if now - measured >= MEMORY_EVERY:
                measured = now
                self.most = max(self.most, self.victim.memory())
            (self.pings.wait if self.pings else time.sleep)(EVERY)
        self.seconds = time.monotonic() - self.begun
        self.cpu = proc.cpu(self.pid) - self.before["cpu"]

    def settle(self):
        """Waits until the victim has closed its connections."""
        time.sleep(1.2)  # The agent logs what it has counted after one second.
        self.read_log()
        end = time.monotonic() + SETTLE
        while (descriptors := proc.descriptors(self.pid)) > self.before["descriptors"] and time.monotonic() < end:
            time.sleep(0.2)
        self.after = {"memory": self.victim.memory(), "descriptors": descriptors}

    def read_log(self):
        self.log = self.victim.log()
        self.logged = time.monotonic() - self.begun

    def found(self, counts):
        """Returns the measurements."""
        lines = kinds(self.log)
        accepted = sum(count for (_, kind), count in lines.items() if "Accepted client" in kind)
        happened = sum(count for (_, kind), count in lines.items() if "Received event" in kind)
        rest = {kind: count for kind, count in lines.items() if not re.search("Accepted client|Received event", kind[1])}
        worst = max(rest, key=rest.get, default=None)
        sent = counts.get("sent", 0)
        pings = self.pings and {"acks": len(self.pings.took), "lost": len(self.pings.sent), "p99 ms": part(self.pings.took, 0.99)}
        return {"seconds": round(self.seconds, 1), "sent/s": round(sent / self.seconds), "opened": counts.get("opened", 0),
                "at once": counts.get("most", 0),
                "taken/s": round((sent - (dropped(self.victim.ip) - self.before["dropped"])) / self.seconds) if sent else 0,
                "cpu %": round(100 * self.cpu / self.seconds),
                "p50 ms": part(self.answers, 0.5), "p99 ms": part(self.answers, 0.99), "pings": pings,
                "ack ms": pings["p99 ms"] if pings else "",
                "memory +KiB": self.most - self.before["memory"], "after +KiB": self.after["memory"] - self.cluster.memory_at_rest,
                "lines of a kind": rest.get(worst, 0), "that kind": " ".join(worst) if worst else "", "accepted lines": accepted,
                "event lines": happened, "descriptors": [self.before["descriptors"], self.after["descriptors"]],
                "failures": self.failures(), "unanswered": self.unanswered, "counts": counts}

    def failures(self):
        """Returns the reported failures of the agents, none of which is stopped, and of the strangers that floods name.

        Without encryption, other members are left out. As in Serf, an ack in memberlist's encoding
        has no CRC, so a flipped bit in its gossip can announce a member that does not exist.
        """
        names = {agent.name for agent in self.cluster.agents}
        return [f"{agent.name}: {who}" for agent in self.cluster.agents
                for who in re.findall(r"EventMemberFailed: (\S+)", agent.log())
                if self.cluster.encrypted or who in names or who.startswith(STRANGER.decode())]

    def problems(self, found, memory_max, ack_ms_max):
        """Yields the limits that were exceeded."""
        if "sent" in found["counts"] and found["sent/s"] < SENT_PER_SECOND_MIN:
            yield f"only {found['sent/s']} packets per second were sent: the flood was too short, or the host is busy"
        if found["pings"] and found["pings"]["acks"] < self.acks_min:
            yield f"only {found['pings']['acks']} pings were answered, and {found['pings']['lost']} were not"
        if found["counts"].get("joins") == 0:
            yield "no join succeeded"
        if found["failures"]:
            yield f"false failures: {', '.join(found['failures'])}"
        if found["unanswered"]:
            yield f"a connected client got no response: {found['unanswered']}"
        if found["p99 ms"] > ANSWER_MS_MAX:
            yield f"99th percentile of RPC responses is {found['p99 ms']} ms (limit {ANSWER_MS_MAX} ms)"
        if found["pings"] and found["pings"]["acks"] and found["ack ms"] > ack_ms_max:
            yield f"99th percentile of acks is {found['ack ms']} ms (limit {ack_ms_max} ms)"
        if found["memory +KiB"] > memory_max:
            yield f"memory grew by {found['memory +KiB']} KiB (limit {memory_max} KiB)"
        if found["after +KiB"] > STREAMS_MAX:
            yield f"memory is {found['after +KiB']} KiB above its value before the first flood (limit {STREAMS_MAX} KiB)"
        if found["descriptors"][1] > found["descriptors"][0]:
            yield f"{found['descriptors'][1]} open file descriptors, {found['descriptors'][0]} before the flood"
        for (level, kind), count in kinds(self.log).items():
            at_once = next((most for part, most in MORE_AT_ONCE.items() if part in kind), LINES_AT_ONCE.get(level, 0))
            most = at_once + self.logged + 1
            if count > most and "Received event" not in kind and level in LINES_AT_ONCE:
                yield f"{count} log lines of one kind in {self.logged:.0f} s: [{level}] {kind}"
        for key in found["counts"]:
            if key.startswith("sender failed"):
                yield key
