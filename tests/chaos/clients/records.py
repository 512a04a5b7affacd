"""The journal records of a ``make client-chaos`` program."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Literal

import msgspec

type Outcome = Literal["done", "conflict", "rejected", "unknown"]
"""``rejected`` is any error that guarantees that the call had no effect."""


class Call(msgspec.Struct, tag=True):
    """A client call or a critical section.

    The record is written before the call and again after each update, so that it survives a killed
    program. The last record wins.

    Attributes:
        name: Unique across all programs; also used as the written value.
        what: ``put``, ``lock``, …
        keys: The keys involved.
        at: The start time, on the machine-wide monotonic clock.
        outcome: The outcome that the client reported.
        result: The simplified return value.
        error: The exception raised, if any.
        ended: The end time, on the same clock.
        fence: The fencing token of this or the enclosing critical section, if any.
        held: The times at which the client reported the lock as still held.
    """

    name: str
    what: str
    keys: list[str]
    at: float
    outcome: Outcome = "unknown"
    result: Any = None
    error: str = ""
    ended: float = 0.0
    fence: int = 0
    held: list[float] = []


class Watched(msgspec.Struct, tag=True):
    """The events that a watch yielded: key, revision and value (None for a delete).

    ``after`` and ``position`` are the watch's reported positions at its start and end.
    """

    program: str
    prefix: str
    after: int
    position: int = 0
    changes: list[tuple[str, int, str | None]] = []


class State(msgspec.Struct, tag=True):
    """The contents of a mirror or list at a revision: each key's revision and value."""

    program: str
    prefix: str
    revision: int
    items: dict[str, tuple[int, str]]


class Sample(msgspec.Struct, tag=True):
    """A mirror's revision at one time, and whether it reported an error."""

    program: str
    at: float
    revision: int
    has_error: bool


Line = Call | Watched | State | Sample


class Evidence:
    """The journal records of all programs."""

    def __init__(self, lines: Sequence[Line]) -> None:
        self.calls = {line.name: line for line in lines if isinstance(line, Call)}
        self.watches = [line for line in lines if isinstance(line, Watched)]
        self.states = [line for line in lines if isinstance(line, State)]
        self.samples = [line for line in lines if isinstance(line, Sample)]

    def of(self, *kinds: str) -> list[Call]:
        """Return the calls of the given kinds."""
        return [call for call in self.calls.values() if call.what in kinds]

    def by_key(self, *kinds: str) -> dict[str, list[Call]]:
        """Return the calls of the given kinds, grouped by their first key."""
        grouped: dict[str, list[Call]] = defaultdict(list)
        for call in self.of(*kinds):
            if call.keys:
                grouped[call.keys[0]].append(call)
        return grouped
