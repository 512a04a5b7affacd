"""Evidence that one store does not continue another's history."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.store.mvcc import divergence
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import CountedBudget, finish


def store_after(revisions: list[str], *, sweeps: bool = True) -> Store:
    """Write revisions in which a lowercase letter puts a key, and an uppercase one deletes it.

    A digit instead compacts all but that many earlier revisions.
    """
    store, budget = Store(), CountedBudget(100)
    for writes in revisions:
        if writes.isdigit():
            if store.revision - int(writes) > store.oldest_revision:
                store.compact(store.revision - int(writes))
            if sweeps:
                finish(store.sweep(budget), budget)
            continue
        for key in writes:
            if key.isupper():
                store.delete(key.lower().encode())
            else:
                store.put(key.encode(), b"value", 0)
        if store.dirty:
            store.publish()
    return store


def diverging_revision(earlier: Store, later: Store) -> int | None:
    budget = CountedBudget(1)
    return finish(divergence.diverging_revision(earlier, later, budget), budget)


histories = st.lists(st.text("abcABC", min_size=1, max_size=3) | st.sampled_from("012"))


@given(histories, histories, st.booleans())
def test_continued_history_never_diverges(shared: list[str], more: list[str], sweeps: bool) -> None:
    earlier = store_after(shared, sweeps=sweeps)
    assert diverging_revision(earlier, store_after(shared + more)) is None


@pytest.mark.parametrize(
    ("earlier", "later", "revision"),
    [
        pytest.param("a b", "a", 3, id="fewer revisions"),
        pytest.param("a b", "a c c", 3, id="another write"),
        pytest.param("a a", "a c c c 0", 3, id="lost update"),
        pytest.param("a A", "a c c c 0", 3, id="lost deletion"),
        pytest.param("a b", "a c d d 0", 3, id="surviving write of the other history"),
        pytest.param("a b", "a c c c 0", None, id="key that may have been deleted since"),
    ],
)
def test_divergence_is_found_unless_compaction_hides_it(
    earlier: str, later: str, revision: int | None
) -> None:
    assert diverging_revision(store_after(earlier.split()), store_after(later.split())) == revision


def test_only_the_newest_versions_are_compared(monkeypatch: pytest.MonkeyPatch) -> None:
    earlier, later = store_after(["a", "c", "c"]), store_after(["b", "c", "c"])
    for count, revision in ((3, 2), (2, None)):
        monkeypatch.setattr(divergence, "COMPARED_VERSIONS_MAX", count)
        assert diverging_revision(earlier, later) == revision
