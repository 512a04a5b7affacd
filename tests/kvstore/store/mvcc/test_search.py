"""Tests for both search strategies against a brute-force scan."""

from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.store.mvcc.keyrange import Area, prefix_area
from kvstore.store.mvcc.matcher import Matcher
from kvstore.store.mvcc.search import AFTER_BYTES, BEFORE_BYTES, HITS_DEFAULT, excerpt_of
from kvstore.store.mvcc.store import Store
from kvstore.types import SearchHit, SearchPlace, SearchRequest
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.mvcc.model import Model, small_blocks
from tests.kvstore.store.mvcc.support import run_search

byte_strings = st.text("aAbä\xff\x00", max_size=5).map(lambda text: text.encode("latin-1"))
keys = byte_strings.filter(bool)


def found(hits: list[SearchHit]) -> list[tuple[bytes, int, bool]]:
    return sorted((hit.key, hit.mod_revision, hit.in_value) for hit in hits)


@given(
    st.lists(st.tuples(keys, st.one_of(st.none(), byte_strings)), max_size=30),
    st.builds(
        SearchRequest,
        text=keys,
        prefix=st.sampled_from([b"", b"", b"a"]),
        place=st.sampled_from(SearchPlace),
        ignore_case=st.booleans(),
        limit=st.sampled_from([0, 0, 1, 3]),
    ),
    st.integers(0, 20),
    st.integers(0, 20),
    st.sampled_from([0, 5, 1000]),
)
def test_search_matches_a_full_scan(
    changes: list[tuple[bytes, bytes | None]],
    request: SearchRequest,
    compacted: int,
    before: int,
    versions_a_key: int,
) -> None:
    with (
        small_blocks(),
        patch("kvstore.store.mvcc.search.BATCH", 3),
        patch("kvstore.store.mvcc.search.VERSIONS_PER_KEY_MAX", versions_a_key),
        patch("kvstore.store.mvcc.matcher.CHUNK_BYTES", 4),
    ):
        store, model = Store(), Model()
        for key, value in changes:
            if value is None:
                store.delete(key)
                model.delete(key)
            else:
                store.put(key, value, 0)
                model.put(key, value)
            if store.dirty:
                store.publish()
            model.publish()
        if 0 < compacted <= store.revision:
            store.compact(compacted)
            finish(store.sweep(CountedBudget(1)), CountedBudget(1))
        request.revision = max(store.revision - before, store.oldest_revision)
        state = model.states[request.revision]
        below = {key: item for key, item in state.items() if key.startswith(request.prefix)}

        def has(text: bytes) -> bool:
            if request.ignore_case:
                # These non-ASCII bytes are not valid UTF-8, so they have no case.
                return request.text.lower() in text.lower()
            return request.text in text

        expected = [
            (key, item.mod_revision, in_value)
            for key, item in below.items()
            for in_value, text in ((False, key), (True, item.value))
            if has(text) and request.place in (SearchPlace.ANYWHERE, 2 if in_value else 1)
        ]
        search = run_search(store, request)
        limit = request.limit or HITS_DEFAULT
        assert search.total == len(below)
        assert search.more == (len(expected) > limit)
        hits = found(search.take())
        assert len(hits) == min(len(expected), limit)
        assert set(hits) <= set(expected)
        if not search.more:
            assert search.searched == search.total


@pytest.mark.parametrize("versions_a_key", [0, 1000])
def test_only_readable_keys_are_searched(versions_a_key: int) -> None:
    store = Store()
    for name in (b"a", b"b", b"c", b"d", b"e"):
        store.put(name, b"secret", 0)
    store.publish()
    areas: list[Area] = [(b"b", b"c"), (b"d", None)]
    with patch("kvstore.store.mvcc.search.VERSIONS_PER_KEY_MAX", versions_a_key):
        search = run_search(store, SearchRequest(b"secret"), areas)
    assert [hit.key for hit in search.take()] == [b"b", b"d", b"e"]
    assert search.total == 3


@pytest.mark.parametrize("versions_a_key", [0, 1000])
def test_search_is_consistent_under_writes_and_compaction(versions_a_key: int) -> None:
    store = Store()
    with small_blocks(), patch("kvstore.store.mvcc.search.BATCH", 2):
        for number in range(20):
            store.put(b"%02d" % number, b"old", 0)
            store.publish()
        budget = CountedBudget(1)
        pin = store.pin()
        search = finish(store.search(SearchRequest(b"old"), [prefix_area(b"")], budget), budget)
        with patch("kvstore.store.mvcc.search.VERSIONS_PER_KEY_MAX", versions_a_key):
            work = search.run(budget)
            for number in range(8):
                next(work)
                store.put(b"%02d" % (19 - number), b"new", 0)
                store.delete(b"%02d" % number)
                store.publish()
                store.compact(store.revision)
                finish(store.sweep(budget), budget)
            finish(work, budget)
        store.unpin(pin)
        assert len(search.take()) == 20


def test_ignore_case_works_beyond_ascii() -> None:
    budget = CountedBudget(1)
    values = [text.encode() for text in ("ÄRGER", "ärger", "Arger", "xxärgerlich")]
    for text, hits in (("Ärger", values[:2] + values[3:]), ("ARGER", [values[2]])):
        needle = Matcher(text.encode(), ignore_case=True)
        assert finish(needle.among(values, values, budget), budget) == hits


def test_long_value_is_scanned_in_slices() -> None:
    needle = Matcher(b"needle")
    with patch("kvstore.store.mvcc.matcher.CHUNK_BYTES", 10):
        for before in range(30):
            value = b"x" * before + b"needle" + b"x" * 30
            assert finish(needle.find(value, CountedBudget(1)), CountedBudget(1)) == before
        work = needle.find(b"x" * 100, CountedBudget(1))
        assert len(list(work)) == 10


def test_excerpt_is_short_and_does_not_split_characters() -> None:
    value = "ä".encode() * 100 + b"here" + "€".encode() * 100
    excerpt = excerpt_of(value, 200, 4)
    assert excerpt.decode().strip("ä€") == "here"
    assert len(excerpt) <= BEFORE_BYTES + 4 + AFTER_BYTES
    assert excerpt_of(b"here", 0, 4) == b"here"
    assert excerpt_of(b"\x80" * 300, 150, 4) == b"\x80" * 4


def test_hits_are_capped_at_the_maximum() -> None:
    store = Store()
    for number in range(5):
        store.put(b"%d" % number, b"v", 0)
    store.publish()
    with patch("kvstore.store.mvcc.search.HITS_MAX", 3):
        for limit, more in ((0, True), (3, True), (4, True), (2, True)):
            search = run_search(store, SearchRequest(b"v", limit=limit))
            assert (len(search.take()), search.more) == (min(limit or 3, 3), more)
    assert not run_search(store, SearchRequest(b"v", limit=5)).more
