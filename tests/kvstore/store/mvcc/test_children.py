"""Tests for directory-style listing against a brute-force model."""

from typing import NamedTuple
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

from kvstore.store.mvcc.children import CHILDREN_MAX
from kvstore.store.mvcc.keyrange import Area, prefix_area
from kvstore.store.mvcc.store import Store
from kvstore.types import Child, ChildrenRequest, ChildrenResponse, KeyValue
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.mvcc.model import Model, small_blocks
from tests.kvstore.store.mvcc.support import CountedSteps

BYTES_MAX = 1 << 30
# A small alphabet makes keys share prefixes; 0xff has no successor.
byte_strings = st.text("a/b\xff\x00", max_size=6).map(lambda text: text.encode("latin-1"))
keys = byte_strings.filter(bool)
separators = st.one_of(st.just(b"/"), keys)


class Query(NamedTuple):
    """The parameters of a listing."""

    prefix: bytes
    separator: bytes
    from_name: bytes
    limit: int


query = st.builds(Query, byte_strings, separators, byte_strings, st.integers(0, 4))


def level_of(state: dict[bytes, KeyValue], prefix: bytes, separator: bytes) -> list[Child]:
    """List the children by scanning every key."""
    found: dict[bytes, Child] = {}
    for key in sorted(state):
        if not key.startswith(prefix):
            continue
        name, is_shared, _ = key[len(prefix) :].partition(separator)
        if is_shared:
            shared = prefix + name + separator
            found.setdefault(shared, Child(shared)).keys += 1
        else:
            item = state[key]
            revisions = (item.create_revision, item.mod_revision, item.version)
            found[key] = Child(key, 0, *revisions, len(item.value), 0, item.value)
    return [found[name] for name in sorted(found)]


def read(
    store: Store,
    request: ChildrenRequest,
    areas: list[Area] | None = None,
    *,
    size: int = BYTES_MAX,
) -> ChildrenResponse:
    budget = CountedBudget(1)
    within = [prefix_area(request.prefix)] if areas is None else areas
    return finish(store.children(request, within, budget, size), budget)


def written(changes: list[tuple[bytes, bool]], compacted: int) -> tuple[Store, Model]:
    """Return a store and a model after the same puts and deletes, one per revision."""
    store, model = Store(), Model()
    for key, is_put in changes:
        if is_put:
            store.put(key, key, 0)
            model.put(key, key)
        else:
            store.delete(key)
            model.delete(key)
        if store.dirty:
            store.publish()
        model.publish()
    if 0 < compacted <= store.revision:
        store.compact(compacted)
        model.compact(compacted)
        finish(store.sweep(CountedBudget(1)), CountedBudget(1))
    return store, model


@given(
    st.lists(st.tuples(keys, st.sampled_from([True, True, False])), max_size=25),
    query,
    st.integers(0, 25),
    st.integers(0, 25),
)
def test_listing_matches_a_full_scan(
    changes: list[tuple[bytes, bool]], ask: Query, compacted: int, before: int
) -> None:
    with small_blocks(), patch("kvstore.store.mvcc.children.BATCH_KEYS", 2):
        store, model = written(changes, compacted)
        revision = max(store.revision - before, store.oldest_revision)
        state = model.states[revision]
        children = level_of(state, ask.prefix, ask.separator)
        request = ChildrenRequest(ask.prefix, ask.separator, revision=revision)
        whole = read(store, request)
        assert (whole.children, whole.next_name) == (children, b"")
        assert whole.count == sum(key.startswith(ask.prefix) for key in state)
        assert whole.revision == revision
        # Paginate from any key. A key inside a group starts at that group.
        request.from_name, request.limit = ask.from_name, ask.limit
        begins = level_of({ask.from_name: KeyValue()}, ask.prefix, ask.separator)
        first = begins[0].name if begins else ask.from_name
        expected = [child for child in children if child.name >= first]
        found: list[Child] = []
        while True:
            page = read(store, request)
            assert len(page.children) <= (ask.limit or CHILDREN_MAX)
            found += page.children
            if not page.next_name:
                break
            request.from_name = page.next_name
        assert found == expected


@given(
    st.lists(keys, max_size=25),
    query,
    st.lists(st.tuples(byte_strings, byte_strings), max_size=3),
    st.integers(0, 8),
)
def test_only_readable_keys_are_listed_and_counted(
    names: list[bytes], ask: Query, ranges: list[tuple[bytes, bytes]], before: int
) -> None:
    with small_blocks(), patch("kvstore.store.mvcc.children.BATCH_KEYS", 2):
        store, model = written([(name, True) for name in names], 0)
        revision = max(store.revision - before, 1)
        bounds = sorted({bound for pair in ranges for bound in pair})
        areas: list[Area] = [
            (low, high)
            for low, high in zip(bounds[::2], [*bounds[1::2], None], strict=False)
            if high is None or low < high
        ]
        state = {
            key: item
            for key, item in model.states[revision].items()
            if any(low <= key and (high is None or key < high) for low, high in areas)
        }
        low, high = prefix_area(ask.prefix)
        clipped = [
            (max(first, low), high if end is None else end if high is None else min(end, high))
            for first, end in areas
        ]
        within = [(first, end) for first, end in clipped if end is None or first < end]
        found = read(store, ChildrenRequest(ask.prefix, ask.separator, revision=revision), within)
        assert found.children == level_of(state, ask.prefix, ask.separator)
        assert found.count == sum(key.startswith(ask.prefix) for key in state)


def test_listing_is_consistent_under_concurrent_writes() -> None:
    with small_blocks():
        store, _ = written([(b"%d/%d" % (a, b), True) for a in range(5) for b in range(3)], 0)
        work = store.children(ChildrenRequest(), [prefix_area(b"")], CountedBudget(1), BYTES_MAX)
        for number in range(5):
            next(work)
            store.put(b"%d/new" % number, b"", 0)
            store.delete(b"%d/0" % (4 - number))
            store.publish()
            if store.revision == 18:
                store.compact(18)
        found = finish(work, CountedBudget(1))
        assert [(child.name, child.keys) for child in found.children] == [
            (b"%d/" % number, 3) for number in range(5)
        ]
        assert found.count == 15
        assert not store.is_pinned


def test_oversized_listing_is_paginated() -> None:
    store, _ = written([(b"%d" % number + bytes(100), True) for number in range(9)], 0)
    request = ChildrenRequest()
    sizes = []
    for bytes_max in (1, 800, BYTES_MAX):
        page = read(store, request, size=bytes_max)
        sizes.append(len(page.children))
        request.from_name = page.next_name
    assert sizes == [1, 3, 5]
    assert not request.from_name


def test_step_count_is_independent_of_the_keys_below_a_level() -> None:
    taken = set()
    for below in (10, 1_000):
        store = Store()
        for number in range(10 * below):
            store.put(b"%d/%04d" % (number % 10, number // 10), b"", 0)
        store.publish()
        budget = CountedSteps()
        work = store.children(ChildrenRequest(), [prefix_area(b"")], budget, BYTES_MAX)
        assert [child.keys for child in finish(work, budget).children] == [below] * 10
        taken.add(budget.asked)
    assert len(taken) == 1


def test_response_is_capped_at_the_maximum_children() -> None:
    store, _ = written([(b"%d" % number, True) for number in range(5)], 0)
    with patch("kvstore.store.mvcc.children.CHILDREN_MAX", 3):
        for limit in (0, 3, 4, -1):
            page = read(store, ChildrenRequest(limit=limit))
            assert (len(page.children), page.next_name, page.count) == (3, b"3", 5)
