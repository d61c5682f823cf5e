"""The members of the mock, which answer the agent's probes and push/pulls.

One socket of each kind listens on all addresses, so this must run in a network namespace of its
own.
"""

import socket
import struct
import threading
import time
from collections.abc import Iterable

from villein import msgpack

from mock_cluster import wire
from mock_cluster.wire import PORT, Kind, Member, SerfKind

IP_PKTINFO, SO_RCVBUFFORCE = 8, 33
BUFFER_BYTES = 64 << 20
# A compressed request that is shorter than this is a ping.
COMPRESSED_PING_BYTES = 200


class Cluster:
    """The members around the agent at the address `agent`."""

    def __init__(self, agent: tuple[str, int]) -> None:
        self.agent = agent
        self.by_ip: dict[str, Member] = {}
        self.state = b""
        # What the agent has sent.
        self.datagrams = 0
        self.responses: set[int] = set()
        self.udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
        try:
            self.udp.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
        except PermissionError:
            self.udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
        self.udp.bind(("0.0.0.0", PORT))
        self.tcp = socket.create_server(("0.0.0.0", PORT), backlog=1_024)
        for serve in (self.serve_datagrams, self.serve_streams):
            threading.Thread(target=serve, daemon=True).start()

    def reset(self, members: list[Member]) -> None:
        """Replaces all members."""
        self.by_ip = {member.ip: member for member in members}
        self.state = wire.state_of(members)
        self.responses.clear()

    def send(self, source: str, data: bytes) -> None:
        """Sends the agent a datagram from this IP address."""
        info = struct.pack("I4s4s", 0, socket.inet_aton(source), bytes(4))
        self.udp.sendmsg([data], [(socket.IPPROTO_IP, IP_PKTINFO, info)], 0, self.agent)

    def gossip(self, sender: Member, messages: Iterable[bytes]) -> None:
        """Sends the agent these messages, slowly enough for its socket."""
        for packet in wire.packets(messages):
            self.send(sender.ip, packet)
            time.sleep(0.005)

    def push_pull(self, sender: Member, state: bytes) -> bool:
        """Starts a push/pull with the agent. Returns `True` if it answers with its state."""
        try:
            with socket.create_connection(self.agent, 60, (sender.ip, 0)) as stream:
                stream.sendall(state)
                start = stream.recv(1)
                while stream.recv(1 << 20):
                    pass
        except OSError:
            return False
        return start not in (b"", bytes([Kind.ERROR]))

    def running(self, ip: str) -> Member | None:
        member = self.by_ip.get(ip)
        return member if member and member.is_up else None

    def serve_datagrams(self) -> None:
        while True:
            data, [(_, _, info)], _, _ = self.udp.recvmsg(1 << 16, 64)
            self.datagrams += 1
            if member := self.running(socket.inet_ntoa(info[8:12])):
                for message in wire.messages_in(data):
                    self.on_message(member, message)

    def on_message(self, member: Member, message: bytes) -> None:
        if message[0] in (Kind.PING, Kind.INDIRECT_PING):
            ping = wire.body_of(message)
            if message[0] == Kind.PING or self.running(socket.inet_ntoa(ping["Target"][-4:])):
                self.send(member.ip, ack(ping["SeqNo"]))
        elif message[:2] == bytes([Kind.SERF, SerfKind.RESPONSE]):
            self.responses.add(wire.body_of(message, 2)["ID"])

    def serve_streams(self) -> None:
        while True:
            stream, _ = self.tcp.accept()
            threading.Thread(target=self.answer, args=(stream,), daemon=True).start()

    def answer(self, stream: socket.socket) -> None:
        with stream:
            if not self.running(stream.getsockname()[0]):
                return
            request = b""
            try:
                while more := stream.recv(1 << 22):
                    request += more
                    if reply := self.reply_to(request):
                        stream.sendall(reply)
                        return
            except OSError:  # The agent has given up, or was killed.
                pass

    def reply_to(self, request: bytes) -> bytes | None:
        """Returns the answer to a request on a stream, or `None` if that is incomplete."""
        try:
            head, at = msgpack.unpack(request, 1)
            if request[0] == Kind.COMPRESSED and len(request) < COMPRESSED_PING_BYTES:
                return self.reply_to(wire.decompress(head["Buf"]))
            if request[0] == Kind.PING:
                return ack(head["SeqNo"])
            for _ in range(head.get("Nodes", 0)):
                _, at = msgpack.unpack(request, at)
        except msgpack.Incomplete:
            return None
        return self.state if len(request) >= at + head.get("UserStateLen", 0) else None


def ack(seq: int) -> bytes:
    return wire.encode(Kind.ACK, {"Payload": None, "SeqNo": seq})
