"""Tests for mapping times to revisions."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.mvcc.model import small_blocks


def write(store: Store, key: bytes, time: int) -> None:
    store.time = time
    if store.delete(key) is None:
        store.put(key, b"", 0)
    store.publish()


@given(
    st.lists(st.tuples(st.sampled_from([b"a", b"b", b"c"]), st.integers(0, 3)), max_size=40),
    st.integers(0, 40),
    st.booleans(),
)
def test_time_maps_to_the_last_revision_written_by_then(
    writes: list[tuple[bytes, int]], compacted: int, is_swept: bool
) -> None:
    with small_blocks():
        store, times = Store(), {1: 0}
        time = 10
        for key, passed in writes:
            time += passed
            write(store, key, time)
            times[store.revision] = time
        if 0 < compacted <= store.revision:
            store.compact(compacted)
            if is_swept:
                finish(store.sweep(CountedBudget(1)), CountedBudget(1))
        for asked in range(1, time + 3):
            expected = max(revision for revision, written in times.items() if written <= asked)
            is_left = expected >= store.oldest_revision
            assert store.revision_at(asked) == (expected if is_left else None)
        for revision in range(store.oldest_revision, store.revision + 1):
            assert store.time_of(revision) == times[revision]


def test_revisions_without_timestamps_are_not_guessed() -> None:
    store = Store()
    write(store, b"a", 0)
    write(store, b"b", 0)
    assert store.revision_at(5) is None
    write(store, b"c", 20)
    assert [store.revision_at(time) for time in (5, 20, 30)] == [None, 4, 4]
    assert [store.time_of(revision) for revision in (2, 3, 4)] == [0, 0, 20]


def test_unpublished_write_is_ignored() -> None:
    store = Store()
    write(store, b"a", 10)
    write(store, b"a", 20)
    store.time = 30
    store.put(b"b", b"", 0)
    assert [store.revision_at(time) for time in (9, 10, 25, 30)] == [1, 2, 3, 3]


def test_only_the_current_revision_is_known_after_skipping() -> None:
    store = Store()
    write(store, b"a", 10)
    store.skip_revisions(100)
    assert [store.revision_at(time) for time in (5, 10, 15)] == [None, 102, 102]
    write(store, b"a", 20)
    assert [store.revision_at(time) for time in (15, 20)] == [None, 103]
