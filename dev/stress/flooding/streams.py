"""Floods of connections, to the gossip port or the RPC port."""
import errno
import os
import random
import select
import socket
import struct
import time

from villein.agent import RPC_PORT
from villein.rpc import Rpc, RpcError

# Connections per source address. More would use a port twice.
PER_SOURCE = 2000


class Crowd:
    """Many connections to one address. An entry is a socket, a value for the sender, and whether the connection is established."""

    def __init__(self, number, to):
        self.number, self.to, self.made = number, to, 0
        self.open, self.poll = {}, select.epoll()
        self.counts = {"opened": 0, "refused": 0, "ended": 0, "most": 0, "bytes": 0}

    def connect(self):
        new = socket.socket()
        new.setblocking(False)
        new.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        new.bind((f"127.78.{150 + self.number}.{self.made // PER_SOURCE % 250 + 1}", 0))
        self.made += 1
        code = new.connect_ex(self.to)
        if code not in (0, errno.EINPROGRESS):
            self.counts["refused"] += 1
            new.close()
            return
        self.open[new.fileno()] = [new, None, False]
        self.poll.register(new.fileno(), select.EPOLLIN | select.EPOLLOUT | select.EPOLLRDHUP | select.EPOLLET)

    def poll_all(self, wait, ready=lambda entry: None):
        """Handles events of the connections. `ready` is called with each one when it is established."""
        for number, what in self.poll.poll(wait):
            entry = self.open.get(number)
            if entry is None:
                continue
            connection, _, established = entry
            if what & (select.EPOLLHUP | select.EPOLLERR):
                self.drop(number, "ended" if established else "refused")
                continue
            if what & select.EPOLLOUT and not established:
                entry[2] = True
                self.counts["opened"] += 1
                ready(entry)
            if what & (select.EPOLLIN | select.EPOLLRDHUP) and not self.read(connection):
                self.drop(number, "ended")
        self.counts["most"] = max(self.counts["most"], sum(entry[2] for entry in self.open.values()))

    @staticmethod
    def read(connection):
        try:
            while True:
                if not connection.recv(65536):
                    return False
        except BlockingIOError:
            return True
        except OSError:
            return False

    def drop(self, number, why):
        self.counts[why] += 1
        self.open.pop(number)[0].close()

    def send(self, number, data):
        """Sends as much as the socket's buffer takes."""
        try:
            self.counts["bytes"] += self.open[number][0].send(data)
        except BlockingIOError:
            pass
        except OSError:
            self.drop(number, "ended")

    def close(self):
        for connection, _, _ in self.open.values():
            connection.close()
        self.open.clear()
        self.poll.close()
        return self.counts


def opens(number, until, to, total):
    """Opens `total` connections as fast as it can and holds them until the end."""
    crowd = Crowd(number, to)
    while crowd.made < total and time.monotonic() < until:
        for _ in range(min(64, total - crowd.made)):
            crowd.connect()
        crowd.poll_all(0)
    while time.monotonic() < until:
        crowd.poll_all(0.1)
    return crowd.close()


def hold(crowd, until, count, first, again, every):
    """Keeps `count` connections open. `first` is called with each new one, and `again` returns what it sends every `every` seconds."""
    last = 0.0
    while time.monotonic() < until:
        for _ in range(min(64, count - len(crowd.open))):
            crowd.connect()
        crowd.poll_all(0.02, first)
        if time.monotonic() - last >= every:
            last = time.monotonic()
            for at in list(crowd.open):
                if crowd.open[at][2]:
                    crowd.send(at, again(crowd.open[at]))
    return crowd.close()


def loris(number, until, to, count, start):
    """Sends a plausible message at one byte per second."""
    def again(entry):
        entry[1] = (entry[1] or 0) + 1
        return start[entry[1] - 1:entry[1]] or b"\x00"
    return hold(Crowd(number, to), until, count, lambda entry: None, again, 1.0)


def half_close(number, until, to, count, start):
    """Sends the start of a message, closes its side of the connection, and waits."""
    rng = random.Random(number)

    def first(entry):
        try:
            entry[0].send(start[:rng.randrange(len(start) + 1)])
            entry[0].shutdown(socket.SHUT_WR)
        except OSError:
            pass
    return hold(Crowd(number, to), until, count, first, lambda entry: b"", 3600)


def huge(number, until, to, count, start, chunk, every):
    """Announces a huge message and sends it in chunks."""
    piece = os.urandom(chunk)

    def first(entry):
        try:
            entry[0].send(start)
        except OSError:
            pass
    return hold(Crowd(number, to), until, count, first, lambda entry: piece, every)


def join(number, until, through, victim):
    """Makes a regular member exchange its full state with the victim five times per second, as a join does."""
    rpc, counts = Rpc((through, RPC_PORT)), {"joins": 0, "joins failed": 0}
    while time.monotonic() < until:
        try:
            counts["joins"] += rpc.call("join", Existing=[victim], Replay=False)["Num"]
        except RpcError:
            counts["joins failed"] += 1
        time.sleep(0.2)
    return counts
