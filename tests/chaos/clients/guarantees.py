"""Checkers that compare the results each program received with the store's history.

Each takes the programs' journals and the history, and raises ``ViolationError``.
"""

from bisect import bisect_left
from collections import defaultdict
from itertools import accumulate, pairwise
from math import inf
from typing import Final

from kvstore.client import prefix_end
from kvstore.types import Event, EventType, KeyValue
from tests.chaos.clients.records import Call, Evidence, Sample
from tests.chaos.clients.workers import KEYS, LOCKS, QUEUE
from tests.checking.past import Past
from tests.checking.violation import ViolationError

STALE_SECONDS_MAX: Final = 10.0
"""How long a mirror may miss an acknowledged write without reporting an error."""
SAMPLE_GAP_SECONDS_MAX: Final = 1.0
"""A longer gap between samples means that the program was paused, which does not count."""


class IndexedHistory(Past):
    """The store's history, indexed for the checkers."""

    def __init__(self, events: dict[int, list[Event]]) -> None:
        super().__init__(events)
        self.changes: list[tuple[str, int, str | None]] = []
        """Key, revision and value of every event, in order. The value is None for a delete."""
        self.values: dict[str, list[str | None]] = defaultdict(list)
        """Each key's versions, in order."""
        self.written: dict[str, list[tuple[int, str]]] = defaultdict(list)
        """Maps each value to the revisions and keys at which it was written."""
        for revision in sorted(events):
            for event in events[revision]:
                assert event.kv is not None, "the event has no key"
                key = event.kv.key.decode()
                value = event.kv.value.decode() if event.type is EventType.PUT else None
                self.changes.append((key, revision, value))
                self.values[key].append(value)
                if value is not None:
                    self.written[value].append((revision, key))

    def below(self, prefix: str, revision: int) -> list[KeyValue]:
        """Return the keys under a prefix at a revision."""
        return self.at(revision, prefix.encode(), prefix_end(prefix.encode()))


def check_watches(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that each watch saw every change up to its position, once and in order."""
    for watch in programs.watches:
        first = bisect_left(truth.changes, watch.after + 1, key=lambda change: change[1])
        expected_changes = [
            change for change in truth.changes[first:] if change[0].startswith(watch.prefix)
        ]
        seen = [tuple(change) for change in watch.changes]
        least = sum(revision <= watch.position for _, revision, _ in expected_changes)
        for place in range(max(least, len(seen))):
            change, expected = (each[place : place + 1] for each in (seen, expected_changes))
            if change != expected:
                message = f"change {place + 1} was {change}, expected {expected}"
                where = f"{watch.prefix!r} after {watch.after}, up to {watch.position}"
                raise ViolationError("watch", f"{watch.program}, a watch of {where}: {message}")


def check_states(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that mirrors and lists match the store at their revision."""
    for state in programs.states:
        there = {
            kv.key.decode(): (kv.mod_revision, kv.value.decode())
            for kv in truth.below(state.prefix, state.revision)
        }
        if state.items != there:
            wrong = sorted(dict(state.items.items() ^ there.items()))
            message = f"had {wrong[0]} as {state.items.get(wrong[0])}, not {there.get(wrong[0])}"
            where = f"{state.program} at revision {state.revision}"
            raise ViolationError("linearizability", f"{where} {message} ({len(wrong)} keys differ)")


def check_freshness(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that a mirror has each acknowledged write within the bound, or reports an error."""
    del truth
    puts = [call for call in programs.of("put") if call.outcome == "done"]
    writes = sorted((call.ended, call.result) for call in puts if call.keys[0].startswith(KEYS))
    newest = [0, *accumulate((revision for _, revision in writes), max)]
    by_mirror: dict[str, list[Sample]] = defaultdict(list)
    for sample in programs.samples:
        by_mirror[sample.program].append(sample)
    for name, samples in by_mirror.items():
        required, seconds = 0, 0.0
        for previous, sample in pairwise(samples):
            if sample.has_error or sample.revision >= required:
                required, seconds = newest[bisect_left(writes, (sample.at, 0))], 0.0
                continue
            seconds += min(sample.at - previous.at, SAMPLE_GAP_SECONDS_MAX)
            if seconds > STALE_SECONDS_MAX:
                message = (
                    f"missed revision {required} for {seconds:.1f} s without reporting an error"
                )
                raise ViolationError("liveness", f"the mirror of {name} {message}")


def check_writes(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that acknowledged writes applied once and atomically, and failed writes did not."""
    for call in programs.of("put", "push", "delete"):
        writes = truth.written[call.name]
        if call.what == "delete":
            # No other call deletes this key.
            writes = [(0, key) for key in call.keys for value in truth.values[key] if value is None]
        if call.outcome == "done" and not writes:
            raise _call_violation(call, "but the write is missing")
        if call.outcome in ("conflict", "rejected") and writes:
            raise _call_violation(call, f"but it was written: {writes}")
        if not writes or call.what == "push":
            continue  # As documented, a push with an unknown outcome is retried.
        revision = writes[0][0]
        if writes != [(revision, key) for key in call.keys]:
            raise _call_violation(call, f"but it was written more than once or partially: {writes}")
        if call.outcome == "done" and call.result != (revision if call.what == "put" else True):
            raise _call_violation(call, f"but its revision is {revision}")


def check_reads(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that a get returns a written value no older than the last acknowledged write."""
    done = [call for call in programs.of("put") if call.outcome == "done"]
    acknowledged = sorted((call.ended, call.result) for call in done)
    newest = [0, *accumulate((revision for _, revision in acknowledged), max)]
    for call in programs.of("get"):
        if call.outcome == "done":
            (key,) = call.keys
            known = newest[bisect_left(acknowledged, (call.at, 0))]
            there = truth.get(key.encode(), known)
            revision, value = call.result or (0, "")
            if there is not None and revision < there.mod_revision:
                raise _call_violation(call, f"but revision {known} had been acknowledged before")
            if revision and (revision, key) not in truth.written[value]:
                raise _call_violation(call, "but that value was never stored")


def check_counters(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that acknowledged increments count once and rejected ones do not count."""
    for key, calls in programs.by_key("add").items():
        sums = {call.result for call in calls if call.outcome == "done"}
        done, unknown = (
            sum(call.outcome == outcome for call in calls) for outcome in ("done", "unknown")
        )
        values = truth.values[key]
        if values != [str(number + 1) for number in range(len(values))]:
            raise ViolationError("durability", f"{key} lost an increment: {values}")
        if not len(sums) == done <= len(values) <= done + unknown:
            message = f"{done} additions with {len(sums)} sums, and {unknown} in doubt"
            raise ViolationError("durability", f"{key} is {len(values)} after {message}")


def check_locks(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that no program sees a lock as held after a later holder has acquired it.

    A later holder has a higher fencing token, which is the revision of its key.
    """
    for name, calls in programs.by_key("lock", "once", "take").items():
        # A program may be paused before its first check, so count from that check.
        holders = sorted((call for call in calls if call.held), key=lambda call: call.held[0])
        for call in holders:
            there = [kv.create_revision for kv in truth.below(f"{name}/", call.fence)]
            if call.fence and call.fence not in there:
                raise _lock_violation("its fencing token matches no key under its name", call)
        for former, later in pairwise(holders):
            if former.held[-1] > later.held[0]:
                raise _lock_violation(
                    "reported as held after the next holder acquired it", former, later
                )
            if former.fence > later.fence:
                raise _lock_violation("the next holder has a lower fencing token", former, later)


def check_guarded(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that each guarded write was made by the lock holder at that revision."""
    for key, revision, value in truth.changes:
        lock = key.removeprefix("guarded/")
        if lock in LOCKS:
            there = [kv.create_revision for kv in truth.below(f"{lock}/", revision)]
            call = programs.calls[str(value)]
            if call.fence != min(there, default=0):
                raise _lock_violation(f"it wrote at {revision}, when {lock} had {there}", call)


def check_once(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that completed run-once work never restarts, and that only one program claims it."""
    for name, calls in programs.by_key("once").items():
        done = [call for call in calls if call.outcome == "done"]
        executions = [call for call in done if call.result]
        if done and "done" not in truth.values[name]:
            raise _call_violation(done[0], "but there is no completion record")
        if len(executions) > 1:
            raise _call_violation(executions[1], f"but {executions[0].name} had done it")
        done_at = min((call.ended for call in done), default=inf)
        for call in calls:
            if call.held and call.held[0] > done_at:
                raise _lock_violation("it restarted work that had been done", call)


def check_tasks(programs: Evidence, truth: IndexedHistory) -> None:
    """Check that no task leaves the queue unprocessed, and that none remains at the end."""
    pushed = {key for key in truth.values if key.startswith(f"{QUEUE}/tasks/")}
    left = [key for key in pushed if truth.values[key][-1] is not None]
    if left:
        raise ViolationError("liveness", f"no program took these tasks from the queue: {left}")
    # A task is complete if the program still held its claim after the work.
    worked = {call.keys[0] for call in programs.of("take") if len(call.held) > 1}
    if worked != pushed:
        message = f"pushed and processed tasks differ: {worked ^ pushed}"
        raise ViolationError("durability", message)


CHECKS = (
    check_watches, check_states, check_writes, check_reads, check_counters, check_locks,
    check_guarded, check_once, check_tasks, check_freshness,
)  # fmt: skip


def _call_violation(call: Call, message: str) -> ViolationError:
    return ViolationError("durability", f"{call}\n  {message}")


def _lock_violation(message: str, *calls: Call) -> ViolationError:
    return ViolationError("mutual exclusion", "\n  ".join([message, *map(str, calls)]))
