"""Tests for the checkers of the client chaos run."""

import itertools
from collections.abc import Callable
from typing import Any

import pytest

from kvstore.types import Event, EventType, KeyValue
from tests.chaos.clients import guarantees
from tests.chaos.clients.records import Call, Evidence, Line, Outcome, Sample, State, Watched
from tests.checking.violation import ViolationError

NUMBERS = itertools.count(100)
Checker = Callable[[Evidence, guarantees.IndexedHistory], None]


def _truth(*changed: tuple[int, str, str | None]) -> guarantees.IndexedHistory:
    events: dict[int, list[Event]] = {}
    for revision, key, value in changed:
        kind = EventType.DELETE if value is None else EventType.PUT
        version = 0 if value is None else 1
        kv = KeyValue(key.encode(), revision, revision, version, (value or "").encode())
        events.setdefault(revision, []).append(Event(kind, kv))
    return guarantees.IndexedHistory(events)


TRUTH = _truth(
    (2, "keys/a", "one"),
    (3, "keys/a", "two"),
    (3, "keys/b", "two"),
    (4, "keys/b", None),
    (5, "counter/a", "1"),
    (6, "counter/a", "2"),
    (7, "lock/a/f1", ""),
    (8, "lock/a/f2", ""),
    (9, "guarded/lock/a", "x"),
    (10, "lock/a/f1", None),
    (11, "guarded/lock/a", "y"),
    (12, "once/1", "done"),
    (13, "queue/tasks/t", "task"),
    (14, "queue/tasks/t", None),
)


def _call(
    what: str, key: str, outcome: Outcome = "unknown", result: Any = None, **more: Any
) -> Call:
    """Return a call that by default starts at 1 and ends at 1.5."""
    times = {"at": 1.0, "ended": more.get("at", 1.0) + 0.5}
    name = more.pop("name", str(next(NUMBERS)))
    return Call(name, what, key.split(), outcome=outcome, result=result, **times | more)


def _seen(after: int, position: int, *changes: tuple[str, int, str | None]) -> list[Line]:
    return [Watched("", "keys/", after, position, list(changes))]


ONE = ("keys/a", 2, "one")
TWO = ("keys/a", 3, "two")
OTHER = ("keys/b", 3, "two")
GONE = ("keys/b", 4, None)
ADDED = _call("add", "counter/a", "done", 2)
FIRST = _call("lock", "lock/a", fence=7, held=[2, 3], name="x")
SECOND = _call("lock", "lock/a", fence=8, held=[4, 5], name="y")
ONCE = _call("once", "once/1", "done", True)
WORKED = _call("take", "queue/tasks/t", fence=0, held=[1, 2])

VALID: list[tuple[Checker, list[Line]]] = [
    (guarantees.check_writes, [_call("put", "keys/a", "done", 2, name="one")]),
    (guarantees.check_writes, [_call("put", "keys/a keys/b", "done", 3, name="two")]),
    (guarantees.check_writes, [_call("put", "keys/a", name="one")]),
    (guarantees.check_writes, [_call("put", "keys/a", name="none")]),
    (guarantees.check_writes, [_call("put", "keys/a", "conflict", 2, name="none")]),
    (guarantees.check_writes, [_call("push", "", "done", name="task")]),
    (guarantees.check_writes, [_call("delete", "keys/b", "done", True)]),
    (guarantees.check_writes, [_call("delete", "keys/a", "rejected")]),
    (guarantees.check_reads, [_call("get", "keys/a", "done", (3, "two"))]),
    (guarantees.check_counters, [ADDED, _call("add", "counter/a")]),
    (guarantees.check_locks, [FIRST, SECOND]),
    (guarantees.check_guarded, [FIRST, SECOND]),
    (guarantees.check_once, [ONCE]),
    (guarantees.check_tasks, [WORKED]),
    (guarantees.check_watches, _seen(2, 4, TWO, OTHER, GONE)),
    (guarantees.check_watches, _seen(2, 2, TWO)),
    (
        guarantees.check_states,
        [State("", "keys/", 3, {"keys/a": (3, "two"), "keys/b": (3, "two")})],
    ),
    (guarantees.check_states, [State("", "keys/", 9, {"keys/a": (3, "two")})]),
]

INVALID: list[tuple[str, Checker, list[Line]]] = [
    ("is missing", guarantees.check_writes, [_call("put", "keys/a", "done", 9, name="lost")]),
    ("is 2", guarantees.check_writes, [_call("put", "keys/a", "done", 9, name="one")]),
    ("was written", guarantees.check_writes, [_call("put", "keys/a", "rejected", name="one")]),
    ("was written", guarantees.check_writes, [_call("put", "keys/a", "conflict", 1, name="one")]),
    ("partially", guarantees.check_writes, [_call("put", "keys/a keys/b", name="one")]),
    ("was written", guarantees.check_writes, [_call("push", "", "rejected", name="task")]),
    ("was written", guarantees.check_writes, [_call("delete", "keys/b", "rejected")]),
    ("is missing", guarantees.check_writes, [_call("delete", "keys/a", "done", True)]),
    ("its revision", guarantees.check_writes, [_call("delete", "keys/b", "done", False)]),
    ("never stored", guarantees.check_reads, [_call("get", "keys/a", "done", (3, "one"))]),
    (
        "had been acknowledged",
        guarantees.check_reads,
        [
            _call("put", "keys/a", "done", 3, name="two"),
            _call("get", "keys/a", "done", (2, "one"), at=2.0),
        ],
    ),
    ("is 2 after 1 additions", guarantees.check_counters, [ADDED]),
    ("with 1 sums", guarantees.check_counters, [ADDED, _call("add", "counter/a", "done", 2)]),
    (
        "after the next holder",
        guarantees.check_locks,
        [FIRST, _call("lock", "lock/a", fence=8, held=[2.5])],
    ),
    ("no key under", guarantees.check_locks, [_call("lock", "lock/a", fence=6, held=[1])]),
    (
        "lower fencing token",
        guarantees.check_locks,
        [SECOND, _call("lock", "lock/a", fence=7, held=[6])],
    ),
    ("it wrote at 9", guarantees.check_guarded, [_call("put", "", fence=8, name="x"), SECOND]),
    ("had done it", guarantees.check_once, [ONCE, _call("once", "once/1", "done", True)]),
    ("no completion record", guarantees.check_once, [_call("once", "once/2", "done", True)]),
    ("had been done", guarantees.check_once, [ONCE, _call("once", "once/1", held=[2])]),
    ("tasks differ", guarantees.check_tasks, [_call("take", "queue/tasks/t", held=[1])]),
    ("expected", guarantees.check_watches, _seen(1, 4, TWO, OTHER, GONE)),
    ("expected", guarantees.check_watches, _seen(2, 4, TWO, TWO, OTHER, GONE)),
    ("expected", guarantees.check_watches, _seen(2, 4, OTHER, TWO, GONE)),
    ("expected", guarantees.check_watches, _seen(2, 4, TWO, OTHER)),
    ("1 keys differ", guarantees.check_states, [State("", "keys/", 4, {})]),
]


@pytest.mark.parametrize(("check", "lines"), VALID)
def test_valid_journal_is_accepted(check: Checker, lines: list[Line]) -> None:
    check(Evidence(lines), TRUTH)


@pytest.mark.parametrize(("message", "check", "lines"), INVALID)
def test_violation_is_detected(message: str, check: Checker, lines: list[Line]) -> None:
    with pytest.raises(ViolationError, match=message):
        check(Evidence(lines), TRUTH)


def test_duplicate_write_is_detected() -> None:
    twice = _truth((2, "keys/a", "one"), (3, "keys/a", "one"))
    with pytest.raises(ViolationError, match="more than once"):
        guarantees.check_writes(Evidence([_call("put", "keys/a", "done", 2, name="one")]), twice)


def _sampled(*samples: tuple[float, int, bool]) -> Evidence:
    """Return a mirror's samples after revision 3 was acknowledged at time 0."""
    put = _call("put", "keys/a", "done", 3)
    return Evidence([put, *(Sample("mirror", *sample) for sample in samples)])


def test_silently_stale_mirror_is_found() -> None:
    with pytest.raises(ViolationError, match="missed revision 3"):
        guarantees.check_freshness(_sampled(*((at, 2, False) for at in range(1, 15))), TRUTH)


@pytest.mark.parametrize(
    "samples",
    [
        [(at, 2 if at < 10 else 3, False) for at in range(1, 30)],
        [(at, 2, at >= 10) for at in range(1, 30)],
        [(1, 2, False), (2, 2, False), (60, 2, False), (61, 3, False)],
    ],
    ids=["catches up", "reports an error", "was paused"],
)
def test_mirror_within_the_freshness_bound_is_accepted(samples: list[Any]) -> None:
    guarantees.check_freshness(_sampled(*samples), TRUTH)


def test_leftover_task_is_detected() -> None:
    with pytest.raises(ViolationError, match="no program took"):
        guarantees.check_tasks(Evidence([]), _truth((2, "queue/tasks/t", "task")))


def test_last_record_of_a_call_wins() -> None:
    begun, done = (_call("add", "counter/a", outcome, name="x") for outcome in ("unknown", "done"))
    assert Evidence([begun, done]).of("add") == [done]
