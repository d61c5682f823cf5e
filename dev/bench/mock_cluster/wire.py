"""The part of memberlist's encoding that the mock needs (dev/serf/gossip-wire.md)."""

import enum
import random
import socket
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from villein import msgpack

PORT = 7946
VERSIONS = bytes([1, 5, 2, 2, 5, 5])
ROLES = ["web", "api", "worker", "cache", "db", "search", "queue", "batch"]
PACKET_BYTES = 1_300

LZW_CLEAR, LZW_END, LZW_CODES = 256, 257, 4_096


class Kind(enum.IntEnum):
    """The first byte of a message."""

    PING = 0
    INDIRECT_PING = 1
    ACK = 2
    DEAD = 5
    PUSH_PULL = 6
    COMPOUND = 7
    SERF = 8
    COMPRESSED = 9
    CHECKSUM = 12
    ERROR = 13


class SerfKind(enum.IntEnum):
    """The byte after `Kind.SERF`."""

    STATE = 2
    QUERY = 4
    RESPONSE = 5


def encode(kind: int, body: object) -> bytes:
    return bytes([kind]) + bytes(msgpack.pack(body))


def body_of(message: bytes, at: int = 1) -> Any:
    return msgpack.unpack(message, at)[0]


@dataclass
class Member:
    name: str
    ip: str
    tags: dict[str, str]
    is_up: bool = True

    @staticmethod
    def numbered(number: int) -> "Member":
        """Returns a member with a long name and five tags, at an address in 127.16.0.0/12."""
        rng = random.Random(number)
        role = rng.choice(ROLES)
        tags = {
            "role": role,
            "dc": "eu-west-1",
            "az": "eu-west-1" + rng.choice("abc"),
            "version": f"2.41.{rng.randrange(4)}",
            "id": f"i-0{rng.getrandbits(64):016x}",
        }
        ip = f"127.{16 + number // 62_500}.{number // 250 % 250}.{1 + number % 250}"
        return Member(f"{role}-{rng.getrandbits(40):010x}.prod.example.net", ip, tags)

    def entry(self) -> bytes:
        """Returns the member as a push/pull lists it."""
        fields = {
            "Addr": socket.inet_aton(self.ip),
            "Incarnation": 1,
            "Meta": encode(0xFF, self.tags),
            "Name": self.name,
            "Port": PORT,
            "State": 0,
            "Vsn": VERSIONS,
        }
        return bytes(msgpack.pack(fields))

    def verdict(self, accuser: "Member") -> bytes:
        """Returns the message that declares this member dead."""
        return encode(Kind.DEAD, {"From": accuser.name, "Incarnation": 1, "Node": self.name})

    def query(self, number: int, name: str, target: str) -> bytes:
        """Returns this member's query for the member `target`. `number` becomes its id."""
        query = {
            "Addr": socket.inet_aton(self.ip),
            "Filters": [encode(0, [target])],
            "Flags": 0,
            "ID": number,
            "LTime": number,
            "Name": name,
            "Payload": None,
            "Port": PORT,
            "RelayFactor": 0,
            "SourceNode": self.name,
            "Timeout": 10 * 10**9,
        }
        return bytes([Kind.SERF]) + encode(SerfKind.QUERY, query)


def state_of(members: list[Member], is_join: bool = False) -> bytes:
    """Returns a push/pull that lists these members as alive."""
    times = {member.name: 1 for member in members}
    clocks = {"EventLTime": 1, "LTime": 2, "QueryLTime": 1}
    serf = encode(SerfKind.STATE, clocks | {"StatusLTimes": times})
    head = {"Join": is_join, "Nodes": len(members), "UserStateLen": len(serf)}
    return encode(Kind.PUSH_PULL, head) + b"".join(member.entry() for member in members) + serf


def packets(messages: Iterable[bytes]) -> Iterator[bytes]:
    """Packs short messages into full datagrams."""
    batch: list[bytes] = []
    for message in messages:
        if sum(map(len, batch)) + len(message) > PACKET_BYTES:
            yield compound(batch)
            batch = []
        batch.append(message)
    if batch:
        yield compound(batch)


def compound(messages: list[bytes]) -> bytes:
    head = struct.pack(f">BB{len(messages)}H", Kind.COMPOUND, len(messages), *map(len, messages))
    return head + b"".join(messages)


def messages_in(data: bytes) -> Iterator[bytes]:
    """Returns the messages in a datagram."""
    if data[0] == Kind.CHECKSUM:
        yield from messages_in(data[5:])
    elif data[0] == Kind.COMPRESSED:
        yield from messages_in(decompress(body_of(data)["Buf"]))
    elif data[0] == Kind.COMPOUND:
        at = 2 + 2 * data[1]
        for length in struct.unpack_from(f">{data[1]}H", data, 2):
            yield from messages_in(data[at : at + length])
            at += length
    else:
        yield data


def decompress(data: bytes) -> bytes:
    """Decodes Go's LZW, whose codes begin with their lowest bit."""
    literals = [bytes([byte]) for byte in range(256)] + [b"", b""]
    table, output, previous = list(literals), [], b""
    width, bits, bit_count = 9, 0, 0
    for byte in data:
        bits |= byte << bit_count
        bit_count += 8
        if bit_count < width:
            continue
        code = bits & ((1 << width) - 1)
        bits >>= width
        bit_count -= width
        if code == LZW_END:
            break
        if code == LZW_CLEAR:
            table, previous, width = list(literals), b"", 9
            continue
        entry = table[code] if code < len(table) else previous + previous[:1]
        if previous and len(table) < LZW_CODES:
            table.append(previous + entry[:1])
        if 1 << width <= len(table) < LZW_CODES:
            width += 1
        output.append(entry)
        previous = entry
    return b"".join(output)
