"""Reduces a node's state to a hashable value, so that the search visits equal states once.

Every field counts unless it is listed in ``IGNORED``, so a new field cannot merge different states.
"""

from collections import deque
from collections.abc import Hashable, Iterable
from operator import attrgetter
from typing import Any

from raft.log import Durability, Log, Write
from raft.membership import Membership
from raft.progress import LeaderState, Progress
from raft.state import Core, PendingReads

IGNORED: dict[Any, set[str]] = {
    # Constants, timers, the numbering of writes, and outputs that the search does not use.
    Core: {
        *("config", "rng", "seq", "accepted", "rejected", "reads_rejected"),
        *("election_elapsed", "election_timeout", "may_campaign_early"),
    },
    LeaderState: {"ticks", "heartbeat_elapsed", "quorum_elapsed", "transfer_started"},
    Progress: {"snapshot_tick"},
    PendingReads: {"request_ticks"},
    Write: {"seq"},
    # Byte counts, of which only the differences matter.
    Log: {"_base_end", "_ends"},
    Durability: set(),
    Membership: set(),
}
"""The mutable classes of ``raft``, each with the fields that do not affect a node's future."""

_FIELDS = {
    kind: attrgetter(*[name for name in kind.__slots__ if name not in ignored])
    for kind, ignored in IGNORED.items()
}
_MUTABLE = frozenset({*IGNORED, list, deque, dict})


def fingerprint(value: Any) -> Hashable:
    """Return a hashable equivalent of a list, a deque, a dict or one of the classes above."""
    kind = type(value)
    parts: Iterable[Any]
    if kind is dict:
        parts = [part for item in sorted(value.items()) for part in item]
    elif kind is PendingReads:
        # Each confirmed batch is a tuple that holds a list.
        parts = [
            [list(each) for each in part] if part is value.confirmed else part
            for part in _FIELDS[kind](value)
        ]
    else:
        parts = _FIELDS[kind](value) if kind in _FIELDS else value
    return tuple([fingerprint(part) if type(part) in _MUTABLE else part for part in parts])
