"""The writes in flight that a policy change rejects, in state formats 4 and 5."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.client import op
from kvstore.errors import ErrorKind, KvError
from kvstore.store import commands
from kvstore.store.apply import RunOutcome
from kvstore.store.commands import Body, ClusterVersion, Kind, WriteMetadata
from kvstore.store.mvcc import policy_changes
from kvstore.store.mvcc.keyrange import upper_bound
from kvstore.store.mvcc.policy_changes import CHANGES_MAX, ChangedKeys, PolicyChanges
from raft.codec import encode_entry
from raft.types import EntryKind, Index, Term
from tests.kvstore.store.apply.snapshot_rows import rows_of
from tests.kvstore.store.apply.support import Rig, captured
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

CHANGED = ErrorKind.POLICY_CHANGED.error()
NEVER = [t.Compare(key=b"missing", version=1)]


def rig_in(state_format: int) -> Rig:
    rig = Rig()
    rig.run(ClusterVersion("3.6.0", state_format))
    return rig


def set_policy(rig: Rig, prefix: bytes, **rules: Any) -> None:
    rig.run(t.PolicySetRequest(t.Policy(prefix, **rules)))


def is_rejected(rig: Rig, write: Body | bytes, validated_at: int) -> bool:
    """Apply a write to a member and to one that starts from its snapshot, which must agree."""
    body = t.PutRequest(write) if isinstance(write, bytes) else write
    restarted, metadata = rig.reload(captured(rig.machine)), WriteMetadata(validated_at)
    result = rig.ask(body, metadata=metadata)
    assert restarted.ask(body, metadata=metadata) == result
    assert restarted.machine.effects_hash == rig.machine.effects_hash
    return result == CHANGED


@pytest.mark.parametrize(
    ("write", "is_affected"),
    [
        (t.PutRequest(b"b/"), True),
        (t.PutRequest(b"b/nested/k"), True),
        (t.PutRequest(t.CANDIDATES_PREFIX + b"b/k"), True),
        (t.PutRequest(b"b"), False),
        (t.PutRequest(b"b0"), False),
        (t.DeleteRangeRequest(b"b/k"), True),
        (t.DeleteRangeRequest(b"a", b"c"), True),
        (t.DeleteRangeRequest(b"a", b"\0"), True),
        (t.DeleteRangeRequest(b"a", b"b/"), False),
        (t.DeleteRangeRequest(b"b0", b"\0"), False),
        (t.TxnRequest(success=[op.put(b"a", b""), op.put(b"b/k", b"")]), True),
        (t.TxnRequest(NEVER, failure=[op.delete(b"b/k")]), True),
        (
            t.TxnRequest(
                success=[t.RequestOp(request_txn=t.TxnRequest(NEVER, [op.delete(b"b/")]))]
            ),
            True,
        ),
        (t.TxnRequest([t.Compare(key=b"b/k")], [op.get(b"b/k"), op.put(b"a", b"")]), False),
    ],
)
@pytest.mark.parametrize("state_format", [4, 5])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_change_rejects_only_writes_under_its_prefix_from_format_5(
    write: Body, is_affected: bool, state_format: int, is_deleted: bool
) -> None:
    rig = rig_in(state_format)
    set_policy(rig, b"b/nested/")
    set_policy(rig, b"b/")
    if is_deleted:
        rig.run(t.PolicyDeleteRequest(b"b/"))
    else:
        set_policy(rig, b"b/", quota_bytes=1)
    assert is_rejected(rig, write, 2) == (is_affected or state_format == 4)
    assert not is_rejected(rig, write, 3)
    assert is_rejected(rig, write, 4)


@pytest.mark.parametrize(
    ("rules", "is_affected"),
    [
        ({}, False),
        ({"keep_versions": 1, "keep_seconds": 1, "secret": True}, False),
        ({"schema": "{}"}, True),
        ({"require_message": True}, True),
        ({"quota_bytes": 1}, True),
        ({"format": "gateway"}, True),
    ],
)
def test_only_rules_that_can_reject_a_write_count(rules: Any, is_affected: bool) -> None:
    rig = rig_in(5)
    set_policy(rig, b"a/")
    set_policy(rig, b"a/", **rules)
    assert is_rejected(rig, b"a/k", 1) == is_affected
    assert is_rejected(rig, b"a/k", 0)


def test_each_write_of_a_run_is_checked() -> None:
    rig = rig_in(5)
    set_policy(rig, b"b/")
    puts = [t.PutRequest(key) for key in (b"a", b"b/k", b"c")]
    data = commands.encode_run(9, 1, 100, 0, Kind.PUT, puts)
    entry = encode_entry(Index(rig.next_index), Term(1), EntryKind.COMMAND, data)
    outcome = rig.machine.apply(entry, 0.0)
    assert isinstance(outcome, RunOutcome)
    assert outcome.results == [(t.PutResponse(), 2), (CHANGED, 2), (t.PutResponse(), 3)]


def test_changes_before_the_upgrade_reject_every_write() -> None:
    rig = rig_in(4)
    set_policy(rig, b"a/")
    assert b"policy_changes" not in b"".join(captured(rig.machine))
    restarted = rig.reload(captured(rig.machine))
    for each in (rig, restarted):
        each.run(ClusterVersion("3.6.0", 5))
        set_policy(each, b"b/")
        rows: list[Any] = rows_of(captured(each.machine))
        assert [10, "policy_changes", [[b"", 1], [b"b/", 2]]] in rows
        assert (is_rejected(each, b"z", 0), is_rejected(each, b"z", 1)) == (True, False)


def test_write_older_than_the_tracked_changes_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy_changes, "CHANGES_MAX", 2)
    rig = rig_in(5)
    for quota, prefix in enumerate((b"a/", b"b/", b"a/", b"a/")):
        set_policy(rig, prefix, quota_bytes=quota)
    assert not is_rejected(rig, b"z", 0)
    set_policy(rig, b"c/")
    assert (is_rejected(rig, b"z", 1), is_rejected(rig, b"z", 2)) == (True, False)


def test_tracked_changes_are_bounded() -> None:
    changes = PolicyChanges()
    for revision in range(1, CHANGES_MAX + 11):
        changes.add(b"%d/" % revision, revision)
    rows = changes.export()
    assert (rows[:2], len(rows)) == ([(b"", 10), (b"11/", 11)], CHANGES_MAX + 1)


NAMES = st.lists(st.sampled_from(b"\0ab\xff"), max_size=3).map(bytes)


@given(st.lists(NAMES, max_size=4), NAMES, NAMES)
def test_overlap_agrees_with_a_search(prefixes: list[bytes], key: bytes, range_end: bytes) -> None:
    high = upper_bound(key, range_end)
    inside = [key, *(each for each in prefixes if key <= each and (high is None or each < high))]
    expected = any(each.startswith(tuple(prefixes)) for each in inside)
    assert ChangedKeys(prefixes).overlaps(key, range_end) == expected


@scenario(1, 2)
async def test_lagging_member_proposes_an_unaffected_write_once(cluster: Cluster) -> None:
    leader, (behind, _) = await cluster.wait_leader(), await cluster.followers()
    await cluster.wait(lambda: leader.machine.state_format >= 5)
    await leader.call("policy_set", t.PolicySetRequest(t.Policy(b"warm/")))
    await cluster.wait_equal()

    behind.pause(0.3)
    await leader.call("policy_set", t.PolicySetRequest(t.Policy(b"a/", require_message=True)))
    index = leader.machine.applied_index
    assert behind.machine.policies.revision == 1
    affected = behind.begin("put", t.PutRequest(b"a/k"))
    await behind.put(b"plain", b"")
    with pytest.raises(KvError, match="message"):
        await affected
    await cluster.wait_equal()
    assert leader.machine.applied_index == index + 1
