"""Delays and limited rates between hosts, for kernels without netem.

A thread copies the frames between each host and its port of the bridge, which are TAP devices. A
packet that leaves the bridge waits in the upload queue of its sender, travels for the delay of its
link, and waits in the download queue of its receiver. ARP and the name server are not delayed.
The queues are in the "modem", so a sender's socket never blocks.
"""

import contextlib
import fcntl
import heapq
import itertools
import os
import random
import select
import struct
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from scenario import Route, Scenario, Table, bytes_per_second, delay_range

TUNSETIFF, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x0002, 0x1000
ETHERNET_HEADER_BYTES = 14
IPV4 = b"\x08\x00"
SOURCE_ADDRESS = slice(ETHERNET_HEADER_BYTES + 12, ETHERNET_HEADER_BYTES + 16)
DEFAULT_QUEUE_BYTES = 64_000
# The thread wakes up at least this often, in seconds, so that it notices when it is late.
TICK = 0.05


def open_tap(name: str) -> int:
    """Creates a TAP device in the current network namespace."""
    tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return tap


def write(tap: int, frame: bytes) -> None:
    # The device of an unplugged host is down.
    with contextlib.suppress(OSError):
        os.write(tap, frame)


@dataclass(eq=False)
class Uplink:
    """The uplink of some hosts. `keys` are those of the scenario's `[[uplink]]`."""

    keys: Table = field(default_factory=dict)
    busy_until: dict[str, float] = field(default_factory=lambda: {"up": 0.0, "down": 0.0})

    def departure(self, direction: str, now: float, size: int) -> float | None:
        """Queues a packet. Returns when it has been sent, or `None` if it is dropped."""
        rate = bytes_per_second(self.keys.get(direction, "none"))
        if rate is None:
            return now
        sent_at = max(now, self.busy_until[direction]) + size / rate
        if (sent_at - now) * rate > self.keys.get("queue", DEFAULT_QUEUE_BYTES):
            return None
        self.busy_until[direction] = sent_at
        return sent_at


@dataclass
class Packet:
    sender: str
    receiver: str
    frame: bytes

    @property
    def size(self) -> int:
        return len(self.frame) - ETHERNET_HEADER_BYTES


Stage = Callable[[float, Packet], None]


class SlowLinks:
    def __init__(self, scenario: Scenario) -> None:
        self.hosts_by_address = {
            bytes(map(int, scenario.address(name, has_moved).split("."))): name
            for name in scenario.names
            for has_moved in (False, True)
        }
        self.host_taps: dict[str, int] = {}
        self.port_taps: dict[str, int] = {}
        self.delays: dict[Route, tuple[float, float]] = {}
        self.uplinks: dict[str, Uplink] = {}
        self.pending: list[tuple[float, int, Stage, Packet]] = []
        self.order = itertools.count()
        # The bytes of IP packets by host, as the expectation `traffic` counts them.
        self.sent: Counter[str] = Counter()
        self.received: Counter[str] = Counter()
        # The longest time by which the thread was late. A measurement is void if that is long.
        self.lag = 0.0

    def set_delay(self, routes: set[Route], text: str) -> None:
        self.delays |= dict.fromkeys(routes, delay_range(text))

    def set_uplink(self, hosts: list[str], keys: Table) -> None:
        uplink = self.uplinks.get(hosts[0], Uplink())
        uplink.keys = uplink.keys | keys
        self.uplinks |= dict.fromkeys(hosts, uplink)

    def start(self) -> None:
        threading.Thread(target=self.run, daemon=True).start()

    def departure(self, host: str, direction: str, now: float, packet: Packet) -> float | None:
        uplink = self.uplinks.get(host)
        if uplink is None or self.uplinks.get(packet.sender) is self.uplinks.get(packet.receiver):
            return now
        return uplink.departure(direction, now, packet.size)

    def schedule(self, at: float, stage: Stage, packet: Packet) -> None:
        heapq.heappush(self.pending, (at, next(self.order), stage, packet))

    def upload(self, now: float, packet: Packet) -> None:
        self.sent[packet.sender] += packet.size
        if (sent_at := self.departure(packet.sender, "up", now, packet)) is not None:
            low, high = self.delays.get((packet.sender, packet.receiver), (0.0, 0.0))
            self.schedule(sent_at + random.uniform(low, high), self.download, packet)

    def download(self, now: float, packet: Packet) -> None:
        if (sent_at := self.departure(packet.receiver, "down", now, packet)) is not None:
            self.schedule(sent_at, self.deliver, packet)

    def deliver(self, _now: float, packet: Packet) -> None:
        self.received[packet.receiver] += packet.size
        write(self.host_taps[packet.receiver], packet.frame)

    def on_frame(self, host: str, tap: int, frame: bytes) -> None:
        if tap == self.host_taps[host]:
            write(self.port_taps[host], frame)
        elif frame[12:14] == IPV4 and (sender := self.hosts_by_address.get(frame[SOURCE_ADDRESS])):
            self.upload(time.monotonic(), Packet(sender, host, frame))
        else:
            write(self.host_taps[host], frame)

    def run(self) -> None:
        owners = {tap: host for it in (self.host_taps, self.port_taps) for host, tap in it.items()}
        poll = select.epoll()
        for tap in owners:
            poll.register(tap, select.EPOLLIN)
        while True:
            now = time.monotonic()
            while self.pending and self.pending[0][0] <= now:
                at, _, stage, packet = heapq.heappop(self.pending)
                stage(at, packet)
            wait = min(self.pending[0][0] - now, TICK) if self.pending else TICK
            for tap, _ in poll.poll(wait):
                with contextlib.suppress(BlockingIOError):
                    while True:
                        self.on_frame(owners[tap], tap, os.read(tap, 2048))
            self.lag = max(self.lag, time.monotonic() - now - wait)
