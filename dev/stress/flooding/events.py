"""RPC clients that subscribe to events, fast and slow ones, while events are sent."""
import re
import select
import socket
import time

from flooding.senders import CONTEXT
from villein.agent import RPC_PORT
from villein.rpc import Rpc

NUMBER = re.compile(rb"#(\d{8})#")
# Together the slow clients must fall behind by more than the agent queues for all clients.
FILLER = b"." * 420
# So many events overflow that queue. A host that cannot keep up the rate goes on until it has sent them.
EVENTS_MIN: int = 3_000
FAST, SLOW, PROCESSES = 192, 64, 4
# Bytes of a slow client's receive buffer and of its TCP segments. With small segments the agent's kernel buffers little, too.
SLOW_BUFFER, SLOW_SEGMENT = 4096, 536
# Seconds without an event after which a client stops reading.
QUIET = 3
DROPPED = re.compile(r"agent\.ipc: Dropping event to ipc\.client: ([0-9.:]+)(?: \(and (\d+) more like it\))?$", re.M)


def work(number, until, victim, seconds, rate, barrier, all_sent):
    """Sends events in the first process. The second one runs the slow clients, the others the fast clients."""
    if number == 0:
        try:
            return send_events(victim, seconds, rate, barrier)
        finally:
            all_sent.set()
    if number == 1:
        return watch_slowly(victim, barrier, all_sent)
    return watch(victim, seconds, FAST // (PROCESSES - 2), barrier)


def barrier():
    """Returns a barrier, so that all processes start together."""
    return CONTEXT.Barrier(PROCESSES)


def send_events(victim, seconds, rate, barrier):
    rpc = Rpc((victim, RPC_PORT))
    barrier.wait()
    begin, sent = time.monotonic(), 0
    while time.monotonic() < begin + seconds or sent < min(seconds * rate, EVENTS_MIN):
        if sent < (time.monotonic() - begin) * rate:
            rpc.call("event", Name="flood", Payload=b"#%08d#" % sent + FILLER, Coalesce=False)
            sent += 1
        else:
            time.sleep(0.002)
    return {"fired": sent}


class Watcher:
    """A subscribed client and the events that it received."""

    def __init__(self, victim, source, slow=False):
        self.socket = socket.socket()
        if slow:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SLOW_BUFFER)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SLOW_SEGMENT)
        self.socket.bind((source, 0))
        self.socket.settimeout(30)
        self.socket.connect((victim, RPC_PORT))
        Rpc((victim, RPC_PORT), self.socket).call("stream", Type="user:flood")
        self.name = "%s:%d" % self.socket.getsockname()
        self.tail, self.seen, self.gaps, self.expected, self.closed = b"", 0, 0, 0, False

    def read(self):
        chunk = self.socket.recv(1 << 18)
        if not chunk:
            self.closed = True
            return
        self.tail += chunk
        end = 0
        for match in NUMBER.finditer(self.tail):
            number, end = int(match.group(1)), match.end()
            self.gaps += number != self.expected
            self.expected = number + 1
            self.seen += 1
        self.tail = self.tail[end:]


def read_until_quiet(watchers, until):
    poll = select.epoll()
    by_number = {watcher.socket.fileno(): watcher for watcher in watchers}
    for number in by_number:
        poll.register(number, select.EPOLLIN)
    last = time.monotonic()
    while time.monotonic() < max(until, last) + QUIET:
        for number, _ in poll.poll(0.1):
            watcher = by_number[number]
            before = watcher.seen
            watcher.read()
            if watcher.seen > before:
                last = time.monotonic()
            if watcher.closed:
                poll.unregister(number)
    poll.close()


def watch(victim, seconds, count, barrier):
    watchers = [Watcher(victim, "127.78.241.1") for _ in range(count)]
    barrier.wait()
    read_until_quiet(watchers, time.monotonic() + seconds)
    return {"fast": count, "seen": sum(watcher.seen for watcher in watchers), "gaps": sum(watcher.gaps for watcher in watchers),
            "closed": sum(watcher.closed for watcher in watchers)}


def watch_slowly(victim, barrier, all_sent):
    watchers = [Watcher(victim, "127.78.242.1", slow=True) for _ in range(SLOW)]
    barrier.wait()
    all_sent.wait()
    read_until_quiet(watchers, time.monotonic())
    return {"slow": SLOW, "slow closed": sum(watcher.closed for watcher in watchers),
            **{"slow seen by " + watcher.name: watcher.seen for watcher in watchers}}


def problems(counts, log):
    """Yields the problems. Fast clients must miss no event, and the log must count every event that a slow client missed."""
    sent, logged = counts.get("fired", 0), {}
    for peer, more in DROPPED.findall(log):
        logged[peer] = logged.get(peer, 0) + 1 + int(more or 0)
    if counts.get("seen") != sent * FAST or counts.get("gaps") or counts.get("closed"):
        yield (f"{FAST} fast clients received {counts.get('seen')} events in total, expected {sent} each; {counts.get('gaps')} gaps, "
               f"{counts.get('closed')} clients closed")
    missed = {key[len("slow seen by "):]: sent - seen for key, seen in counts.items() if key.startswith("slow seen by ")}
    if not any(missed.values()):
        yield "the slow clients missed nothing: the flood was too short"
    wrong = {peer: (count, logged.get(peer, 0)) for peer, count in missed.items() if count != logged.get(peer, 0)}
    if wrong:
        peer, (count, found) = next(iter(wrong.items()))
        yield f"wrong number of dropped events logged for {len(wrong)} of {SLOW} slow clients: {peer} missed {count}, the log counts {found}"
    counts["missed by slow clients"], counts["told"] = sum(missed.values()), sum(logged.values())
