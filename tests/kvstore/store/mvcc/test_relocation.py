"""Moving versions in memory. ``test_store_model.py`` interleaves it with writes and sweeps."""

from kvstore.store.mvcc.revision_log import Attribution
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.mvcc.model import small_blocks


def relocate(store: Store) -> None:
    budget = CountedBudget(1)
    finish(store.relocate(budget), budget)


def test_versions_are_copied_unless_a_reader_holds_them() -> None:
    store = Store()
    values = [b"value %d" % number for number in range(5)]
    for key, value in zip((b"held", b"bare", b"twice", b"twice", b"last"), values, strict=True):
        store.put(key, value, 0)
        store.publish()
    held = store.get(b"held")
    relocate(store)
    records = store.log_slice(0, 10)[0]
    assert [record.value for record in records] == values
    is_kept = [record.value is value for record, value in zip(records, values, strict=True)]
    assert is_kept == [True, False, False, False, True]
    assert records[0] is held
    assert records[1] is store.get(b"bare")
    assert records[3] is store.get(b"twice")
    assert records[2].key is records[3].key is store.known_keys(b"twice", True, None, 1)[0]
    assert not store.is_pinned


def test_times_and_messages_survive_also_during_a_rewind() -> None:
    with small_blocks():
        store, budget = Store(), CountedBudget(1)
        revisions = range(2, 30)
        attributions = [Attribution("root", f"message {each}", "", 1) for each in revisions]
        for revision, attribution in zip(revisions, attributions, strict=True):
            store.time = revision
            store.put(b"key", b"value", 0)
            store.attribute(store.log_end, 1, attribution)
            store.publish()
        size_bytes = store.size_bytes
        rewinding = store.rewind(10, budget)
        next(rewinding)
        relocate(store)
        finish(rewinding, budget)
        relocate(store)
        assert [store.time_of(each) for each in revisions] == [min(each, 10) for each in revisions]
        assert [store.attribution_of(each) for each in revisions] == attributions
        assert store.attribution_of(2) is not attributions[0]
        assert store.size_bytes == size_bytes
