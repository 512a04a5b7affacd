"""A snapshot is summarized without loading it, and shares versions with a live store."""

from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.member.backup.file import new_loader
from kvstore.types import CompactionRequest, DeleteRangeRequest, PutRequest
from kvstore.util.time_slicing import finish
from tests.kvstore.store.apply.support import Rig

KEYS = st.sampled_from([b"a", b"b", b"c"])
WRITES = st.builds(PutRequest, KEYS) | st.builds(DeleteRangeRequest, KEYS, st.just(b"c"))


@settings(max_examples=100)
@given(st.lists(WRITES | st.builds(DeleteRangeRequest, KEYS), max_size=12), st.integers(0, 12))
def test_count_equals_the_live_keys_at_any_compaction(writes, compacted: int):
    rig = Rig()
    for write in writes:
        rig.run(write)
    store = rig.machine.store
    if compacted:
        rig.run(CompactionRequest(min(compacted, store.revision)))
    loader = new_loader()
    counter = loader.count_only()
    for chunk in rig.machine.capture().chunks():
        loader.feed(chunk)
    counted = finish(loader.finish(), loader.budget).store
    assert (counter.key_count, counted.revision) == (store.key_count, store.revision)
    assert counted.size_bytes == 0


def test_only_equal_versions_are_shared():
    old, new = Rig(), Rig()
    for rig, value in ((old, b"diverged"), (new, b"right")):
        rig.run(PutRequest(b"same", b"v"))
        rig.run(PutRequest(b"other", value))
    loader = new_loader()
    loader.share_with(old.machine.store)
    for chunk in new.machine.capture().chunks():
        loader.feed(chunk)
    store = finish(loader.finish(), loader.budget).store
    assert store.get(b"same") is old.machine.store.get(b"same")
    assert store.get(b"other") == new.machine.store.get(b"other")
