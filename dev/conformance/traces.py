"""What was observed in one run, real or simulated."""

import json
import re
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from typing import NamedTuple

# For each host, the state of each member that it lists, worded as in the simulator's final views.
Views = dict[str, dict[str, str]]


class Layer(StrEnum):
    """The place at which something was observed."""

    LIST = "list"  # A change of a member list, from the log.
    HANDLER = "handler"  # A member event that a handler got.
    HEARD = "heard"  # A user event or a query that a handler got.
    REPLY = "reply"  # The result of a command.
    EXIT = "exit"  # An exit that no step has asked for.


class Entry(NamedTuple):
    at: float
    layer: Layer
    host: str
    subject: str
    change: str


@dataclass
class Trace:
    """A real run."""

    entries: list[Entry] = field(default_factory=list)
    views: Views = field(default_factory=dict)
    # Panics and crashes of agents, which no repetition excuses.
    defects: list[str] = field(default_factory=list)
    # The longest delay of the runner's timer or of an agent's start, in seconds.
    lag: float = 0.0

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> "Trace":
        fields = json.loads(text)
        entries = [Entry(at, Layer(layer), *rest) for at, layer, *rest in fields.pop("entries")]
        return cls(entries, **fields)


def member_change(line: str) -> tuple[str, str] | None:
    """Returns the member and the change that a log line reports."""
    found = re.search(r"serf: EventMember(\w+)(?: \(forced\))?: (\S+)", line)
    return (found[2], found[1].lower()) if found else None
