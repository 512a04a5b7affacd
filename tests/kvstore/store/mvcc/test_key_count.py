"""Tests for key counting, including pagination under concurrent writes."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.store.mvcc.store import Store
from kvstore.types import RangeRequest, RangeResponse, SortOrder
from kvstore.util.time_slicing import CountedBudget, Sliced, finish
from tests.kvstore.store.mvcc.model import small_blocks
from tests.kvstore.store.mvcc.support import CountedSteps

KEYS = 24
numbers = st.integers(0, KEYS + 8)


def key(number: int) -> bytes:
    return b"%02d" % number


def count_work(store: Store, low: int, revision: int = 0) -> Sliced[RangeResponse]:
    request = RangeRequest(key(low), b"\0", revision=revision, count_only=True)
    return store.range(request, CountedBudget(1), 1 << 30)


def toggle(store: Store, number: int) -> None:
    """Delete the key if it exists, and put it otherwise."""
    if store.delete(key(number)) is None:
        store.put(key(number), b"", 0)
    store.publish()


def filled() -> Store:
    store = Store()
    for number in range(KEYS):
        store.put(key(number), b"", 0)
    store.publish()
    return store


@given(st.lists(st.one_of(numbers, st.tuples(numbers)), max_size=40), st.integers(0, 9))
def test_each_page_counts_the_keys_at_its_revision(
    steps: list[int | tuple[int]], changes_before: int
) -> None:
    """An integer toggles a key, and a tuple starts a page at that key."""
    with small_blocks():
        store = filled()
        for number in range(changes_before):
            toggle(store, number)
        began = store.revision
        existing = {number for number in range(KEYS) if store.get(key(number))}
        for step in steps:
            if isinstance(step, tuple):
                expected = sum(number >= step[0] for number in existing)
                found = finish(count_work(store, step[0], began), CountedBudget(1))
                assert found.count == expected
            else:
                toggle(store, step)


def test_sliced_count_is_consistent_under_concurrent_writes():
    with small_blocks():
        store = filled()
        began = store.revision
        for number in range(10):
            toggle(store, number)
        work = count_work(store, 0, began)
        for number in range(KEYS, KEYS + 4):
            next(work)
            toggle(store, number)
        assert finish(work, CountedBudget(1)).count == KEYS


def test_count_ignores_unpublished_writes():
    store = filled()
    store.delete(key(3))
    store.put(b"new", b"", 0)
    assert finish(count_work(store, 0), CountedBudget(1)).count == KEYS
    store.publish()
    assert finish(count_work(store, 1), CountedBudget(1)).count == KEYS - 1


def test_change_cache_is_bounded_and_dropped_by_compaction():
    with small_blocks():
        store = filled()
        for number in range(9):
            toggle(store, number)
        for revision in range(2, store.revision):
            finish(count_work(store, 0, revision), CountedBudget(1))
        kept = store._counter._changes
        assert list(kept) == [store.revision - 2, store.revision - 1]
        store.compact(store.revision - 1)
        assert list(kept) == [store.revision - 1]


def steps_of(store: Store, request: RangeRequest) -> int:
    budget = CountedSteps()
    finish(store.range(request, budget, 1 << 30), budget)
    return budget.asked


def test_page_cost_is_independent_of_the_list_length():
    for order in (SortOrder.NONE, SortOrder.DESCEND):
        taken = set()
        for keys in (1_000, 20_000):
            store = Store()
            for number in range(keys):
                store.put(b"%05d" % number, b"", 0)
            store.publish()
            began = store.revision
            page = RangeRequest(b"0", b"\0", limit=500, sort_order=order)
            newest = steps_of(store, page)
            store.put(b"new", b"", 0)
            store.publish()
            page.revision = began
            taken.add((newest, steps_of(store, page)))
        assert len(taken) == 1
