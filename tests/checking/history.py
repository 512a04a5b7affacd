"""The client-side record of a run: calls with their times and outcomes, and watches.

All times are in seconds, on a clock shared by all clients.
"""

from enum import Enum
from math import inf
from typing import Any

import msgspec

from kvstore.types import Event, LeaderResponse, WatchCreateRequest, WatchResponse
from tests.checking.violation import ViolationError

SHOWN_MAX = 1000
"""In characters per line."""


class Outcome(Enum):
    """The outcome of a call, as known to its client."""

    OK = "ok"
    REJECTED = "rejected"
    """An error that guarantees that the call had no effect."""
    UNKNOWN = "unknown"
    """The call may have applied, may still apply, or may never apply."""


class Operation(msgspec.Struct):
    """One call.

    Attributes:
        client: The client number. A client has one call in flight at a time. After an unknown
            outcome it continues under a new number, because the old call may still apply.
        method: The RPC name: "put", "range", "txn", "delete_range", "compact", "lease_grant", ...
        request: The typed message (``kvstore.types``).
        member: The zero-based number of the member that was called.
        called_at: When the request was sent.
        returned_at: When the outcome became known; ``inf`` while it is unknown.
        outcome: The outcome as known to the client.
        response: The typed response, if the outcome is ``OK``.
        error: The error message otherwise.
        user: The user whose token was sent, or "".
    """

    client: int
    method: str
    request: Any
    member: int
    called_at: float
    returned_at: float = inf
    outcome: Outcome = Outcome.UNKNOWN
    response: Any = None
    error: str = ""
    user: str = ""


class Watch(msgspec.Struct):
    """The lifetime of one watch on one member.

    A client resumes by opening another watch with the same ``client``, whose ``request`` starts
    right after the last revision seen.

    Attributes:
        client: The client number.
        member: The member that served the watch.
        request: The create request.
        opened_at: When the stream was opened.
        responses: The responses and their arrival times, in order.
        ended_at: When the stream closed, or ``inf`` if it stayed open.
        ended: Why the stream closed, or "" if it stayed open.
        user: As in ``Operation``.
        cancelled_at: When the client canceled the watch, or ``inf``.
    """

    client: int
    member: int
    request: WatchCreateRequest
    opened_at: float
    responses: list[tuple[float, WatchResponse]] = []
    ended_at: float = inf
    ended: str = ""
    user: str = ""
    cancelled_at: float = inf


class Observation(msgspec.Struct):
    """The responses that one election observer received from one member.

    Attributes:
        member: The member that was called.
        name: The election name.
        responses: The responses, in order.
    """

    member: int
    name: bytes
    responses: list[LeaderResponse] = []


class History(msgspec.Struct):
    """A run as its clients saw it.

    Attributes:
        operations: The calls, in invocation order.
        watches: The watches, in creation order.
        observations: The election observations.
        truth: The ground truth: each revision's events, in order. Empty if unknown.
        truth_at: An upper bound on the time at which each revision was applied.
        is_heard: Whether ``truth_at`` holds the times at which a watch received the revisions,
            which may be much later.
        calm_until: The time of the first fault. Before it, clients see responses without delay and
            no member may serve from outdated state.
        ended_at: When the run ended.
        last_revision: The store's revision when the run ended, or 0 if unknown. ``truth`` may end
            earlier, because it covers only the keys under test.
        changed_by_engine: The prefixes of the planned changes, whose calls do not name their keys.
    """

    operations: list[Operation] = []
    watches: list[Watch] = []
    observations: list[Observation] = []
    truth: dict[int, list[Event]] = {}
    truth_at: dict[int, float] = {}
    is_heard: bool = False
    calm_until: float = -inf
    ended_at: float = inf
    last_revision: int = 0
    changed_by_engine: tuple[bytes, ...] = ()


def shown(operation: Operation) -> str:
    """Format a call with its client, member, times, request and outcome."""
    client = f"client {operation.client}" + (f" ({operation.user})" if operation.user else "")
    return (
        f"{client}, member {operation.member}, {operation.called_at:.6f} to "
        f"{operation.returned_at:.6f}: {operation.request} {operation.response or operation.error}"
    )


def wrong(checker: str, message: str, *operations: Operation) -> ViolationError:
    """Return a violation that lists the calls that prove it."""
    lines = [message, *map(shown, operations)]
    return ViolationError(checker, "\n  ".join(line[:SHOWN_MAX] for line in lines))
