"""Tests for the watch checker."""

import msgspec
import pytest

from kvstore.types import (
    CompactionRequest,
    CompactionResponse,
    Event,
    EventType,
    FilterType,
    KeyValue,
    ResponseHeader,
    WatchCreateRequest,
    WatchResponse,
)
from tests.checking import watches
from tests.checking.history import History, Operation, Outcome, Watch
from tests.checking.violation import ViolationError

A2 = KeyValue(b"a", 2, 2, 1, b"one")
A3 = KeyValue(b"a", 2, 3, 2, b"two")
B3 = KeyValue(b"b", 3, 3, 1, b"beside")
A5 = KeyValue(b"a", mod_revision=5)
A6 = KeyValue(b"a", 6, 6, 1, b"again")
OTHER4 = KeyValue(b"x", 4, 4, 1, b"unwritten")


def put(record: KeyValue, before: KeyValue | None = None) -> Event:
    return Event(EventType.PUT, record, before)


def delete(record: KeyValue, before: KeyValue | None = None) -> Event:
    return Event(EventType.DELETE, record, before)


TRUTH = {
    2: [put(A2)],
    3: [put(A3), put(B3)],
    4: [put(OTHER4)],
    5: [delete(A5)],
    6: [put(A6)],
}
ALL = [event for revision in (2, 3, 5, 6) for event in TRUTH[revision]]


def message(revision: int, *events: Event, **fields: object) -> WatchResponse:
    response = WatchResponse(ResponseHeader(revision=revision), 1, events=list(events))
    for name, value in fields.items():
        setattr(response, name, value)
    return response


def created(revision: int = 1) -> WatchResponse:
    return message(revision, created=True)


def cancelled(revision: int, *, compacted: int = 0, reason: str = "") -> WatchResponse:
    return message(revision, canceled=True, compact_revision=compacted, cancel_reason=reason)


def watched(
    *responses: WatchResponse,
    start: int = 1,
    filters: tuple[FilterType, ...] = (),
    prev_kv: bool = False,
    fragment: bool = False,
) -> History:
    request = WatchCreateRequest(
        b"a", b"c", start, filters=list(filters), prev_kv=prev_kv, fragment=fragment
    )
    heard = [(float(at), response) for at, response in enumerate(responses, 1)]
    return History(watches=[Watch(1, 0, request, 0.0, heard)], truth=dict(TRUTH))


def compaction(at: float, revision: int, outcome: Outcome = Outcome.OK) -> Operation:
    response = CompactionResponse(ResponseHeader(revision=6)) if outcome is Outcome.OK else None
    return Operation(9, "compact", CompactionRequest(revision), 0, at, at, outcome, response)


def assert_violation(history: History, expected: str) -> None:
    with pytest.raises(ViolationError, match=expected) as caught:
        watches.check(history)
    assert caught.value.checker == "watch"


# --- valid histories ------------------------------------------------------------------------------


RIGHT = {
    "nothing at all": watched(),
    "only created": watched(created()),
    "one response": watched(created(), message(6, *ALL)),
    "a revision at a time": watched(
        created(),
        message(2, *TRUTH[2]),
        message(3, *TRUTH[3]),
        message(5, *TRUTH[5]),
        message(6, *TRUTH[6]),
    ),
    "cut off after a revision": watched(created(), message(4, *ALL[:3])),
    "from now on": watched(created(4), message(6, *ALL[3:]), start=0),
    "resumed in the middle": watched(created(6), message(6, *ALL[1:]), start=3),
    "from a future revision": watched(created(), message(6), start=9),
    "progress after events": watched(
        created(), message(3, *ALL[:3]), message(4), message(6, *ALL[3:])
    ),
    "progress a second time": watched(created(), message(6, *ALL), message(6), message(6)),
    "only deletes": watched(
        created(), message(6, *TRUTH[5]), message(6), filters=(FilterType.NOPUT,)
    ),
    "only puts": watched(
        created(), message(6, *ALL[:3], ALL[4]), message(6), filters=(FilterType.NODELETE,)
    ),
    "with previous values": watched(
        created(), message(6, put(A2), put(A3, A2), put(B3), delete(A5, A3), put(A6)), prev_kv=True
    ),
    "in fragments": watched(
        created(),
        message(2, *ALL[:2], fragment=True),
        message(6, *ALL[2:]),
        fragment=True,
    ),
    "cut off between fragments": watched(
        created(), message(2, *ALL[:2], fragment=True), fragment=True
    ),
    "canceled with a reason": watched(created(), cancelled(1, reason="permission denied")),
    "rejected": watched(message(1, created=True, canceled=True, cancel_reason="too many")),
}


@pytest.mark.parametrize("history", RIGHT.values(), ids=RIGHT)
def test_valid_history_is_accepted(history: History) -> None:
    watches.check(history)


def test_client_cancellation_needs_no_reason() -> None:
    history = watched(created(), cancelled(6))
    assert_violation(history, "without a reason")
    history.watches[0].cancelled_at = 1.5
    watches.check(history)


def test_compaction_cancels_a_lagging_watch() -> None:
    history = watched(created(), message(3, *ALL[:3]), cancelled(6, compacted=5))
    assert_violation(history, "that was not requested")
    watches.check(history, (5,))
    history.operations = [compaction(0.5, 5)]
    watches.check(history)
    history.operations = [compaction(2.5, 5, Outcome.UNKNOWN)]
    watches.check(history)
    history.operations = [compaction(0.5, 5, Outcome.REJECTED)]
    assert_violation(history, "that was not requested")
    history.operations = [compaction(9.5, 5)]
    assert_violation(history, "that was not requested")


def test_compacted_previous_values_may_be_missing() -> None:
    history = watched(created(), message(3, put(A2), put(A3), put(B3)), prev_kv=True)
    assert_violation(history, "before: 2")
    history.operations = [compaction(0.5, 3)]
    watches.check(history)
    history.operations = [compaction(0.5, 2)]
    assert_violation(history, "before: 2")


# --- violations -----------------------------------------------------------------------------------


WRONG = {
    "an event is missing": (watched(created(), message(6, *ALL[:1], *ALL[3:])), "of 5"),
    "the last event is missing": (watched(created(), message(6, *ALL[:4]), message(6)), "of 5"),
    "the first event is missing": (watched(created(), message(6, *ALL[1:])), "event 1 was"),
    "half a revision at the end": (watched(created(), message(3, *ALL[:2])), "of 3"),
    "a revision in two": (
        watched(created(), message(3, *ALL[:2]), message(6, *ALL[2:])),
        "up to 3",
    ),
    "an event twice": (watched(created(), message(6, *ALL), message(6, ALL[-1])), "up to 6"),
    "an event twice in one response": (
        watched(created(), message(6, *ALL, ALL[-1])),
        "6 events of 5",
    ),
    "backwards": (watched(created(), message(6, *ALL[3:], *ALL[:3])), "after already receiving"),
    "of another key": (watched(created(), message(4, *ALL[:3], *TRUTH[4])), "of 3"),
    "an event that never happened": (
        watched(created(), message(6, put(KeyValue(b"a", 2, 2, 1, b"x")))),
        "1 events",
    ),
    "from before its start": (watched(created(6), message(6, *ALL), start=3), "up to 2"),
    "from before its creation": (watched(created(4), message(6, *ALL), start=0), "up to 4"),
    "an event after its progress notification": (
        watched(created(), message(3, *ALL[:3]), message(5), message(6, *ALL[3:])),
        "up to 5",
    ),
    "an event after a header that passed it": (
        watched(created(), message(6, *ALL[:3]), message(6, *ALL[3:])),
        "up to 6",
    ),
    "cut off after a header that passed an event": (
        watched(created(), message(6, *ALL[:3])),
        "3 events of 5",
    ),
    "a fragment's header passes the rest of its revision": (
        watched(created(), message(3, *ALL[:2], fragment=True), fragment=True),
        "2 events of 3",
    ),
    "a cancellation's header passes an event": (
        watched(created(), cancelled(6, reason="permission denied")),
        "0 events of 5",
    ),
    "a filtered event": (watched(created(), message(6, *ALL), filters=(FilterType.NOPUT,)), "of 1"),
    "a wrong previous value": (
        watched(created(), message(6, put(A2), put(A3, B3), put(B3)), prev_kv=True),
        "was .*before: 3.*, not .*before: 2",
    ),
    "an unrequested previous value": (
        watched(created(), message(6, put(A2), put(A3, A2), put(B3))),
        "before: 2., not put",
    ),
    "unrequested fragments": (
        watched(created(), message(2, *ALL[:2], fragment=True)),
        "without requesting",
    ),
    "a fragment of another revision": (
        watched(
            created(), message(2, *ALL[:2], fragment=True), message(6, *ALL[3:]), fragment=True
        ),
        "part of revision",
    ),
    "progress between fragments": (
        watched(created(), message(2, *ALL[:2], fragment=True), message(3), fragment=True),
        "in the middle of",
    ),
    "never created": (watched(message(6, *ALL)), "not in its first response"),
    "created twice": (watched(created(), created()), "created twice"),
    "a response after cancellation": (
        watched(created(), cancelled(6, reason="over"), message(6, *ALL)),
        "after cancellation",
    ),
    "compacted without lagging": (
        watched(created(), message(3, *ALL[:3]), cancelled(6, compacted=4)),
        "canceled at 4 as compacted at 4",
    ),
    "a future revision": (watched(created(), message(2, *ALL[:3])), "of revision 3 at 2"),
    "no header": (
        watched(created(), WatchResponse(None, 1, events=ALL)),
        "without a header",
    ),
}


@pytest.mark.parametrize(("history", "expected"), WRONG.values(), ids=WRONG)
def test_violation_is_detected(history: History, expected: str) -> None:
    assert_violation(history, expected)


def test_without_ground_truth_order_and_progress_are_checked() -> None:
    def without(history: History) -> History:
        return msgspec.structs.replace(history, truth={})

    watches.check(without(watched(created(), message(6, *ALL[:1], *ALL[3:]))))
    assert_violation(without(watched(created(), message(6, *ALL), message(6, ALL[-1]))), "up to 6")
