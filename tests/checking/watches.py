"""Checks that watches deliver every event once, in order and in whole revisions.

A watch must deliver every event in its range from its start revision up to its latest header. A
header guarantees that nothing at or below its revision is still pending, unless it confirms a
create or cancel request. A stream may end at any time, but not within a revision unless it allows
fragments. Events lost to compaction must be reported.
"""

from itertools import zip_longest
from math import inf
from typing import TYPE_CHECKING

import msgspec

from kvstore.types import EventType, FilterType
from tests.checking.compactions import Compactions
from tests.checking.past import Past
from tests.checking.violation import ViolationError
from tests.kvstore.store.mvcc.model import in_range

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvstore.types import Event, WatchCreateRequest, WatchResponse
    from tests.checking.history import History, Watch

CHECKER = "watch"


def check(history: History, compacted: Iterable[int] | None = ()) -> None:
    """Check the watches in a history.

    Args:
        history: The recorded history. Without ``truth``, only each stream's internal consistency is
            checked: order, whole revisions and progress notifications.
        compacted: Revisions compacted without a client call, or None if unknown.

    Raises:
        ViolationError: A watch delivered the wrong events.
    """
    compactions = Compactions(history, compacted)
    past = Past(history.truth)
    for watch in history.watches:
        state = _WatchState(watch, compactions)
        for at, response in watch.responses:
            state.receive(at, response)
        if history.truth:
            _check_delivered(state, history.truth, past)


class _WatchState:
    """The state of one watch, which validates each response as it arrives.

    Attributes:
        start: The first revision to deliver; 0 until the watch is created.
        done: The revision at or below which nothing is pending.
        partial: The revision that the last response left incomplete, or 0.
    """

    def __init__(self, watch: Watch, compactions: Compactions) -> None:
        self.watch = watch
        self.compactions = compactions
        self.received: list[tuple[float, Event]] = []
        self.start = self.done = self.partial = 0
        self._created = self._over = False

    def receive(self, at: float, response: WatchResponse) -> None:
        if self._over:
            raise self.wrong(f"received a response after cancellation: {response}")
        if response.header is None:
            raise self.wrong(f"received a response without a header: {response}")
        if response.created == self._created:
            raise self.wrong(f"was created twice, or not in its first response: {response}")
        if response.created:
            self._created = True
            self.start = self.watch.request.start_revision or response.header.revision + 1
            self.done = self.start - 1
        if response.canceled:
            self._over = True
            self._end(at, response)
        elif response.events:
            self._take(at, response)
        elif not response.created:
            self._progress(response.header.revision)

    def _take(self, at: float, response: WatchResponse) -> None:
        first, last = _revision(response.events[0]), _revision(response.events[-1])
        if response.fragment and not self.watch.request.fragment:
            raise self.wrong("received fragments without requesting them")
        if self.partial and first != self.partial:
            raise self.wrong(f"received part of revision {self.partial}, then {first}")
        before = self.done
        for event in response.events:
            revision = _revision(event)
            if revision <= self.done or revision < before:
                raise self.wrong(
                    f"received {_shown(event)} after already receiving everything up to "
                    f"{max(self.done, before)}"
                )
            before = revision
            self.received.append((at, event))
        assert response.header is not None, "checked by the caller"
        self.done = response.header.revision
        if self.done < last - response.fragment:
            raise self.wrong(f"received an event of revision {last} at {self.done}")
        self.partial = last if self.done < last else 0

    def _progress(self, revision: int) -> None:
        if self.partial and revision >= self.partial:
            raise self.wrong(
                f"received progress {revision} in the middle of revision {self.partial}"
            )
        self.done = max(self.done, revision)

    def _end(self, at: float, response: WatchResponse) -> None:
        to = response.compact_revision
        if not to:
            if not response.cancel_reason and self.watch.cancelled_at > at:
                raise self.wrong("was canceled without a reason")
            if response.cancel_reason and not response.created:
                assert response.header is not None, "checked by the caller"
                self._progress(response.header.revision)
        elif self.done + 1 >= to:
            raise self.wrong(f"was canceled at {self.done + 1} as compacted at {to}")
        elif not self.compactions.has(to, at):
            raise self.wrong(f"reported a compaction at {to} that was not requested")

    def wrong(self, message: str) -> ViolationError:
        watch = self.watch
        return ViolationError(
            CHECKER,
            f"client {watch.client} on member {watch.member} since {watch.opened_at:.6f} {message}"
            f"\n  {watch.request}",
        )


def _check_delivered(state: _WatchState, truth: dict[int, list[Event]], past: Past) -> None:
    """Check the delivered events, and any requested previous values, against the ground truth."""
    request = state.watch.request
    expected = [
        event
        for revision in past.revisions
        if state.start <= revision <= max(state.done, state.partial)
        for event in truth[revision]
        if _matches(event, request)
    ]
    if state.partial:
        del expected[len(state.received) :]
    for position, (received, known) in enumerate(zip_longest(state.received, expected), 1):
        at, event = received or (inf, None)
        if event is not None and known is not None and known.kv is not None:
            earlier = known.kv.mod_revision - 1
            before = past.get(known.kv.key, earlier) if request.prev_kv else None
            if event.prev_kv is None and state.compactions.hides(earlier, at):
                before = None
            known = msgspec.structs.replace(known, prev_kv=before)
        if event != known:
            raise state.wrong(
                f"received {len(state.received)} events of {len(expected)} from {state.start} to "
                f"{state.done}; event {position} was {_shown(event)}, not {_shown(known)}"
            )


def _matches(event: Event, request: WatchCreateRequest) -> bool:
    """Return whether an event matches a watch's range and filters."""
    assert event.kv is not None, "the event has no key"
    unwanted = FilterType.NOPUT if event.type == EventType.PUT else FilterType.NODELETE
    if unwanted in request.filters:
        return False
    return in_range(event.kv.key, request.key or b"\0", request.range_end)


def _revision(event: Event) -> int:
    assert event.kv is not None, "the event has no key"
    return event.kv.mod_revision


def _shown(event: Event | None) -> str:
    if event is None or event.kv is None:
        return "nothing more"
    before = f" (before: {event.prev_kv.mod_revision})" if event.prev_kv else ""
    return f"{event.type.name.lower()} {event.kv.key!r} at {event.kv.mod_revision}{before}"
