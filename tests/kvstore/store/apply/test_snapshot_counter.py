"""A snapshot is summarized without loading it, and shares versions with a live store."""

from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.member.backup.file import new_loader
from kvstore.store.apply.snapshot_sections import SECTIONS
from kvstore.store.commands import ServiceToken
from kvstore.types import (
    CompactionRequest,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseId,
    Member,
    MemberId,
    PutRequest,
    TrustedIssuer,
)
from kvstore.util.time_slicing import finish
from tests.kvstore.store.apply.policy_rig import PolicyRig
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


def test_snapshot_with_every_section_is_summarized():
    """A new section needs rows here, or a backup that has it could fail its verification."""
    rig = PolicyRig()
    machine = rig.machine
    rig.set(b"a", keep_versions=5)
    rig.put(b"a", b"1", b"2")
    rig.compact()
    rig.write(LeaseGrantRequest(60, 7))
    rig.write(PutRequest(b"b", lease=7))
    machine.lessor.assign(LeaseId(7), "shop.")
    machine.store.hints.add(b"b", machine.store.revision, "number")
    machine.roster.members[MemberId(9)] = Member(ID=9, isLearner=True, isReplica=True)
    machine.auth.changed_at["shop."] = 1
    machine.auth.services.add_token(ServiceToken("ci", b"hash", [], created_at=1, expires_at=0))
    machine.auth.services.restore_issuer(TrustedIssuer("ci"))
    assert [name for name, each in SECTIONS.items() if not any(each.export(machine))] == []

    loader = new_loader()
    counter = loader.count_only()
    for chunk in machine.capture().chunks():
        loader.feed(chunk)
    summary = finish(loader.finish(), loader.budget)
    assert (counter.key_count, summary.store.revision) == (2, machine.store.revision)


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
