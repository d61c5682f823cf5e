"""A DNS server with the answers of the scenario's `dns` steps."""

import asyncio
import contextlib
import socket
import struct

from scenario import Scenario

ADDRESS = "10.0.0.250"
# These are from RFC 1035.
HEADER_BYTES = 12
AUTHORITATIVE_ANSWER = 0x8580
NO_ERROR, SERVER_FAILURE, NO_SUCH_NAME = 0, 2, 3
TYPE_A, TYPE_ANY = 1, 255
# An address record for the name in the question, with a TTL of zero.
RECORD_HEADER = struct.pack(">3HIH", 0xC000 | HEADER_BYTES, TYPE_A, 1, 0, 4)


class NameServer:
    def __init__(self, scenario: Scenario) -> None:
        self.scenario = scenario
        # A string stands for an error.
        self.answers: dict[str, list[str] | str] = {}

    def answer(self, query: bytes) -> bytes:
        labels, end = [], HEADER_BYTES
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode())
            end += 1 + length
        known = self.answers.get(".".join(labels))
        code, addresses = NO_ERROR, []
        if known is None:
            code = NO_SUCH_NAME
        elif isinstance(known, str):
            code = SERVER_FAILURE
        elif int.from_bytes(query[end + 1 : end + 3]) in (TYPE_A, TYPE_ANY):
            addresses = self.scenario.targets(known)
        header = struct.pack(">2s5H", query, AUTHORITATIVE_ANSWER | code, 1, len(addresses), 0, 0)
        records = b"".join(RECORD_HEADER + socket.inet_aton(it) for it in addresses)
        return header + query[HEADER_BYTES : end + 5] + records

    async def start(self) -> None:
        async def on_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError, EOFError), contextlib.closing(writer):
                while length := int.from_bytes(await reader.readexactly(2)):
                    answer = self.answer(await reader.readexactly(length))
                    writer.write(len(answer).to_bytes(2) + answer)

        def on_datagram() -> None:
            query, sender = udp.recvfrom(2048)
            udp.sendto(self.answer(query), sender)

        udp = socket.socket(type=socket.SOCK_DGRAM)
        udp.bind((ADDRESS, 53))
        asyncio.get_running_loop().add_reader(udp, on_datagram)
        await asyncio.start_server(on_stream, ADDRESS, 53)
