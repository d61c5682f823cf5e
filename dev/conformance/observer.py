"""Collects the trace of a real run from the agents' logs and handlers, and writes the run's log."""

import asyncio
import os
import re
import sys
import time
from collections.abc import AsyncIterator
from pathlib import Path

from traces import Entry, Layer, Trace, member_change

# Reports each line of its input, or one empty line, through a pipe. A run shows in its reply.
HANDLER = (
    "*=say() { printf '%s\\n'"
    ' "$HOST|$SERF_SELF_NAME|$SERF_EVENT|$SERF_USER_EVENT$SERF_QUERY_NAME|$line"; };'
    ' [ "$SERF_RUN_ID" ] || { read -r line; say; while read -r line; do say; done; } >"$EVENTS"'
)
LAG_INTERVAL = 0.25


async def lines(descriptor: int) -> AsyncIterator[str]:
    reader = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, open(descriptor, "rb", 0))
    async for line in reader:
        yield line.decode(errors="replace").rstrip("\n")


class Observer:
    def __init__(self, folder: Path, until: float) -> None:
        self.trace = Trace()
        self.until = until
        self.zero = float("inf")
        self.pipe = folder / ".events"
        os.mkfifo(self.pipe)

    def begin(self) -> None:
        """Starts the scenario's own time. Nothing is recorded before."""
        self.zero = time.monotonic()

    def now(self) -> float:
        return time.monotonic() - self.zero

    async def wait_until(self, at: float) -> None:
        await asyncio.sleep(at - self.now())

    def record(self, layer: Layer, host: str, subject: str, change: str) -> None:
        if 0 <= (at := self.now()) < self.until:
            self.trace.entries.append(Entry(at, layer, host, subject, change))

    def log(self, host: str, line: str) -> None:
        print(f"{self.now():8.3f} {host}: {line.strip()}", file=sys.stderr)

    def environment(self, host: str) -> dict[str, str]:
        """Returns the variables that `HANDLER` needs."""
        return {"PATH": os.environ["PATH"], "HOST": host, "EVENTS": str(self.pipe)}

    async def read_log(self, host: str, own: str, descriptor: int) -> None:
        started = self.now()
        async for line in lines(descriptor):
            if started >= 0 and "Serf agent running" in line:
                self.trace.lag = max(self.trace.lag, self.now() - started)
            self.log(host, line)
            if (change := member_change(line)) and change[0] != own:
                self.record(Layer.LIST, host, *change)
            if joined := re.match(r" +Join completed. Synced with (\d+)", line):
                self.record(Layer.REPLY, host, "join", f"contacted {joined[1]}")
            if re.search("panicked at|^panic: |[Dd]efect|internal error", line):
                self.trace.defects.append(f"{host}: {line.strip()}")

    async def read_handlers(self) -> None:
        # Opened for writing too, so that the exit of a handler does not end the pipe.
        async for line in lines(os.open(self.pipe, os.O_RDWR)):
            host, own, kind, name, text = line.split("|", 4)
            self.log(host, f"handler: {kind} {name} {text}")
            if kind == "user":
                payload = f' "{text}"' if text else ""
                self.record(Layer.HEARD, host, f"event {name}{payload}", "heard")
            elif kind == "query":
                self.record(Layer.HEARD, host, f"query {name}", "heard")
            elif text and (member := text.split("\t")[0]) != own:
                self.record(Layer.HANDLER, host, member, kind.removeprefix("member-"))

    async def measure_lag(self) -> None:
        while True:
            due = self.now() + LAG_INTERVAL
            await self.wait_until(due)
            self.trace.lag = max(self.trace.lag, self.now() - due)
