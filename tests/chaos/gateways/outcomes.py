"""Checks that the gateway's design allows the outcome of each call.

The guarantees of ``docs/reference/gateway.md``, in terms of faults:

- Every call succeeds as long as no process is killed.
- An idempotent request with a body of at most 64 KiB fails only if two backends are down.
- Any other request also fails if its backend is killed while handling it.
- A response is truncated if its backend or gateway is killed, and never appears complete.
- No POST is delivered twice, and no partial request appears complete.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from tests.chaos.gateways.backend import ARRIVED, WHOLE
from tests.chaos.gateways.load import Call

SLACK_SECONDS: Final = 0.5
"""The time that a busy gateway may take to notice a closed connection."""
LISTED_SECONDS: Final = 10.0
"""How long after a kill a backend may be missing from the store."""
BACKENDS: Final = ("a", "b", "c")


class Outage(msgspec.Struct):
    """An interval during which a process was down.

    Attributes:
        name: The process name.
        began: When it was killed or asked to stop.
        ended: When it was serving again.
        is_orderly: Whether it shut down gracefully, completing in-flight responses.
    """

    name: str
    began: float
    ended: float = math.inf
    is_orderly: bool = False

    def overlaps(self, began: float, ended: float) -> bool:
        """Return whether the outage overlaps an interval."""
        return self.began <= ended and began <= self.ended


def has_cause(call: Call, outages: Sequence[Outage]) -> bool:
    """Return whether the outages explain the outcome of a call."""

    def outages_of(names: Iterable[str], since: float) -> list[Outage]:
        return [each for each in outages if each.name in names and each.overlaps(since, call.ended)]

    began = call.began - SLACK_SECONDS
    gateway = outages_of([call.gateway], call.connected_at)
    backends = outages_of(BACKENDS, began)
    was_killed = any(each.began >= began for each in backends)
    match call.outcome, call.status:
        case (("ok" | "abandoned"), _):
            return True
        case "lost", _:
            return bool(gateway)
        case "cut", _:
            return was_killed or not all(each.is_orderly for each in gateway)
        case "rejected", 502:
            are_two = len({each.name for each in backends}) > 1
            return are_two or (was_killed and not call.is_repeatable)
        case "rejected", 503:
            return {each.name for each in outages_of(BACKENDS, began - LISTED_SECONDS)} == {
                *BACKENDS
            }
    return False


def check_arrivals(calls: Sequence[Call], seen: Counter[tuple[str, str]]) -> None:
    """Check how often, and how completely, each call reached the backends."""
    for call in calls:
        times, is_whole = seen[ARRIVED, call.name], bool(seen[WHOLE, call.name])
        assert times <= (2 if call.is_repeatable else 1), f"it arrived {times} times: {call}"
        assert not (is_whole and call.outcome == "abandoned"), (
            f"a partial request appeared complete: {call}"
        )
        assert is_whole or call.outcome != "ok", f"it reached no backend: {call}"


def describe_call(call: Call, outages: Sequence[Outage]) -> str:
    """Describe a call and the outages around it."""
    near = [outage for outage in outages if outage.overlaps(call.began - 5, call.ended)]
    return "\n  ".join(map(str, [call, *near]))
