"""Gives an agent the commands of steps by RPC, and words the replies as `simulated.py` does.

Starting a client process would take too long, and would move a command behind the next step.
"""

import asyncio
from collections import Counter
from typing import Any

from agent_config import key
from scenario import Scenario, Step, Table, payload, seconds
from villein.msgpack import Incomplete, pack, unpack


class Refused(Exception):
    """A reply that has an error, and no body."""


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.buffer = bytearray()

    async def read(self) -> Any:
        while True:
            try:
                value, end = unpack(self.buffer)
            except Incomplete:
                if not (more := await self.reader.read(1 << 16)):
                    raise EOFError from None
                self.buffer += more
            else:
                del self.buffer[:end]
                return value

    def send(self, command: str, body: Table) -> None:
        self.writer.write(pack({"Command": command, "Seq": 1}) + (pack(body) if body else b""))

    async def call(self, command: str, **body: Any) -> None:
        self.send(command, body)
        if error := (await self.read())["Error"]:
            raise Refused(error.decode())

    async def fetch(self, command: str, **body: Any) -> Table:
        """Calls a command whose reply has a body even after an error."""
        self.send(command, body)
        return await self.next_body()

    async def next_body(self) -> Table:
        await self.read()
        return dict(await self.read())

    async def records(self) -> list[Table]:
        records = []
        while (record := await self.next_body())["Type"] != b"done":
            records.append(record)
        return records


def nanoseconds(text: str) -> int:
    return round(seconds(text) * 1e9)


async def give(rpc: Connection, scenario: Scenario, step: Step) -> str | None:
    """Returns the reply, unless the simulator shows none."""
    keys = step.keys
    match step.verb:
        case "join":
            targets = scenario.targets(keys["targets"])
            reply = await rpc.fetch("join", Existing=targets, Replay=keys.get("replay", False))
            return f"contacted {reply['Num']}"
        case "leave":
            await rpc.call("leave")
        case "force_leave":
            await rpc.call("force-leave", Node=keys["target"], Prune=keys.get("prune", False))
        case "tags":
            await rpc.call("tags", Tags=keys.get("set", {}), DeleteTags=keys.get("delete", []))
        case "event":
            await send_events(rpc, scenario, keys, step.repetition)
            return None
        case "key":
            return await manage_keys(rpc, keys)
        case "query":
            return await query(rpc, scenario, keys)
        case "run":
            return await run(rpc, scenario, keys)
    return "done"


async def send_events(rpc: Connection, scenario: Scenario, keys: Table, repetition: int) -> None:
    """Sends all events before it reads a reply, so that they form one burst."""
    count = keys.get("count", 1)
    for number in range(repetition * count + 1, (repetition + 1) * count + 1):
        texts = keys["name"], payload(keys.get("payload", ""))
        name, text = (it.replace("{}", str(number)) for it in texts)
        coalesce = keys.get("coalesce", scenario.coalesces_by_default)
        body = {"Name": name, "Payload": text, "Coalesce": coalesce}
        rpc.send("event", body)
    for _ in range(count):
        await rpc.read()


async def manage_keys(rpc: Connection, keys: Table) -> str:
    (operation,) = keys.keys() & {"install", "use", "remove", "list"}
    if operation == "list":
        reply = await rpc.fetch("list-keys")
    else:
        reply = await rpc.fetch(f"{operation}-key", Key=key(keys[operation]))
    text = f"{reply['NumResp']} of {reply['NumNodes']} nodes answered"
    if counts := sorted((reply["Keys"] or {}).values(), reverse=True):
        text += f"; {len(counts)} keys on {', '.join(map(str, counts))} nodes"
    return text


def question(scenario: Scenario, keys: Table) -> Table:
    """Returns the fields that a query and a run have in common."""
    body = {"Name": keys["name"], "Payload": payload(keys.get("payload", ""))}
    body["FilterTags"] = keys.get("tags", {})
    if "for" in keys:
        body["FilterNodes"] = scenario.select(keys["for"])
    if "timeout" in keys:
        body["Timeout"] = nanoseconds(keys["timeout"])
    return body


async def query(rpc: Connection, scenario: Scenario, keys: Table) -> str:
    await rpc.call(
        "query",
        RequestAck=keys.get("ack", True),
        RelayFactor=keys.get("relay_factor", 0),
        **question(scenario, keys),
    )
    # HashiCorp's agent sends empty records when a query ends.
    kinds = Counter(it["Type"] for it in await rpc.records() if it["From"])
    return f"{kinds[b'ack']} acks, {kinds[b'response']} answers"


async def run(rpc: Connection, scenario: Scenario, keys: Table) -> str:
    amounts = {"batch": "Batch", "max_errors": "MaxErrors"}
    await rpc.call(
        "run",
        Exclude=scenario.select(keys.get("exclude", [])),
        Pause=nanoseconds(keys.get("pause", "0s")),
        **{name: str(keys[it]) for it, name in amounts.items() if it in keys},
        **question(scenario, keys),
    )
    await rpc.read()
    results = Counter(it["Status"] for it in await rpc.records() if it["Type"] == b"result")
    return ", ".join(sorted(f"{count} {status.decode()}" for status, count in results.items()))
