"""A client of the RPC port that every Serf agent has."""
import collections
import socket

from villein.msgpack import Incomplete, pack, unpack

# Commands whose response has a body. Those in the second set have one even with an error.
WITH_BODY = {"members", "members-filtered", "stats"}
WITH_BODY_ALWAYS = {"join", "install-key", "use-key", "remove-key", "list-keys", "key-status"}
# Commands whose first response has no body, and that then send a series of bodies.
SUBSCRIPTIONS = {"stream", "query", "monitor"}

Response = collections.namedtuple("Response", "seq command error body")


class RpcError(Exception):
    """A command that the agent refused."""


class Rpc:
    """One connection after its handshake. `connected` is a socket to use instead of a new one."""

    def __init__(self, address, connected=None):
        self.socket = connected or socket.create_connection(address, timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.buffer, self.commands, self.subscribed = bytearray(), [], set()
        self.call("handshake", Version=1)

    def send(self, command, **body):
        """Sends a request without waiting. Returns its sequence number."""
        self.commands.append(command)
        seq = len(self.commands) - 1
        self.socket.sendall(pack({"Command": command, "Seq": seq}) + (pack(body) if body else b""))
        return seq

    def receive(self):
        """Reads from the socket once. Returns the responses that are complete."""
        data = self.socket.recv(1 << 18)
        if not data:
            raise ConnectionError("the agent closed the RPC connection")
        self.buffer += data
        responses, at = [], 0
        while True:
            try:
                head, end = unpack(self.buffer, at)
                seq, error, body = head["Seq"], head["Error"].decode(), None
                command = self.commands[seq]
                if command in WITH_BODY_ALWAYS or command in WITH_BODY and not error or seq in self.subscribed:
                    body, end = unpack(self.buffer, end)
            except Incomplete:
                del self.buffer[:at]
                return responses
            if command in SUBSCRIPTIONS:
                self.subscribed.add(seq)
            self.response_bytes, at = end - at, end
            responses.append(Response(seq, command, error, body))

    def call(self, command, **body):
        """Sends a request and returns the body of its response."""
        return self.wait(self.send(command, **body))

    def wait(self, seq):
        """Returns the body of the response to a request. Other responses that come before it are dropped."""
        while True:
            for response in self.receive():
                if response.seq == seq:
                    if response.error:
                        raise RpcError(f"{response.command}: {response.error} {response.body or ''}")
                    return response.body

    def close(self):
        self.socket.close()
