"""Measures how long an agent takes to answer pings."""

import multiprocessing
import socket
import time
from multiprocessing.connection import Connection

from mock_cluster import wire
from mock_cluster.wire import Kind

# This stays below the rate at which Villein answers an address that is no member's.
PAUSE_SECONDS = 0.005
LOST_SECONDS = 10


class Prober:
    """Pings an agent again and again, from a process that the mock's threads cannot delay."""

    def __init__(self, agent: tuple[str, int]) -> None:
        context = multiprocessing.get_context("spawn")
        self.pipe, theirs = context.Pipe()
        self.process = context.Process(target=probe, args=(agent, theirs), daemon=True)
        self.process.start()
        self.pipe.recv()

    def finish(self) -> float:
        """Returns the longest wait for an ack, in seconds."""
        self.pipe.send(None)
        longest = float(self.pipe.recv())
        self.process.join()
        return longest


def probe(agent: tuple[str, int], pipe: Connection) -> None:
    longest = 0.0
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(LOST_SECONDS)
        pipe.send(None)
        while not pipe.poll(PAUSE_SECONDS):
            begin = time.monotonic()
            udp.sendto(wire.encode(Kind.PING, {"Node": "", "SeqNo": 1}), agent)
            try:
                udp.recv(1 << 16)
            except TimeoutError:
                pass
            longest = max(longest, time.monotonic() - begin)
    pipe.send(longest)
