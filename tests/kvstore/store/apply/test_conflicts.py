"""A command is rejected if a later revision has changed what its checks read."""

from collections.abc import Generator
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.checks.same_type import may_lose_type
from kvstore.store import commands
from kvstore.store.apply import RunOutcome, conflicts
from kvstore.store.commands import Body, ConflictRanges, Kind, WriteMetadata
from kvstore.store.mvcc.footprint import Detail, scalar_type
from kvstore.types import (
    CompactionRequest,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from kvstore.util.time_slicing import finish
from raft.codec import encode_entry
from raft.types import EntryKind, Index, Term
from tests.kvstore.store.apply.policy_rig import PolicyRig
from tests.kvstore.store.apply.support import captured

STALE = ErrorKind.STALE_CHECK.error()
PUT = PutRequest(b"out", b"1")
LEASE = 0x1234_5678_9ABC
LOCK = b"a/%x" % LEASE


def layer() -> PolicyRig:
    rig = PolicyRig()
    rig.put(b"a/port", b"80")
    return rig


def having_read(
    rig: PolicyRig, detail: Detail, key: bytes = b"a/", range_end: bytes = b"a0"
) -> WriteMetadata:
    store = rig.machine.store
    ranges = ConflictRanges(store.revision, store.policies.revision, ((detail, key, range_end),))
    return WriteMetadata(store.policies.revision, conflicts=ranges)


def is_stale(rig: PolicyRig, metadata: WriteMetadata, body: Body = PUT) -> bool:
    """Apply a command, and check that a member that has restarted agrees."""
    restarted, revision = rig.reload(captured(rig.machine)), rig.machine.store.revision
    response = rig.ask(body, metadata=metadata)
    assert restarted.ask(body, metadata=metadata) == response
    assert (rig.machine.store.revision == revision) == isinstance(response, KvError)
    return response == STALE


def set_hint(rig: PolicyRig, key: bytes, value: bytes, hint: str) -> None:
    txn = TxnRequest(success=[RequestOp(request_put=PutRequest(key, value))])
    rig.run(txn, metadata=WriteMetadata(hints=((key, hint),)))


@pytest.mark.parametrize("detail", Detail)
@pytest.mark.parametrize(
    ("write", "least"),
    [
        (PutRequest(b"a/port", b"81"), Detail.VALUES),
        (PutRequest(b"a/port", b"http"), Detail.TYPES),
        (PutRequest(b"a/port", b"[80]"), Detail.TYPES),
        (PutRequest(b"a/new", b"1"), Detail.NAMES),
        (DeleteRangeRequest(b"a/port"), Detail.NAMES),
        (None, Detail.HINTS),
        (PutRequest(b"b/port", b"1"), None),
    ],
)
def test_range_conflicts_in_the_detail_that_was_read(
    detail: Detail, write: Body | None, least: Detail | None
) -> None:
    rig = layer()
    metadata = having_read(rig, detail)
    if write is None:
        set_hint(rig, b"a/port", b"80", "number")
    else:
        rig.write(write)
    assert is_stale(rig, metadata) == (least is not None and detail >= least)


@pytest.mark.parametrize("key", [b"services/web/1", b"gateway/members/a", b"__kvstore/a", LOCK])
@pytest.mark.parametrize("is_named", [False, True])
def test_volatile_key_conflicts_only_if_it_is_named(key: bytes, is_named: bool) -> None:
    rig = layer()
    rig.write(LeaseGrantRequest(60, LEASE))
    metadata = having_read(rig, Detail.VALUES, *((key, b"") if is_named else (b"\0", b"\0")))
    rig.write(PutRequest(key, b"1", LEASE))
    rig.write(LeaseRevokeRequest(LEASE))
    assert is_stale(rig, metadata) == is_named


@pytest.mark.parametrize(("prefix", "expected"), [(b"a", True), (b"a/pin", True), (b"b/", False)])
def test_policy_conflicts_with_the_ranges_that_it_overlaps(prefix: bytes, expected: bool) -> None:
    rig = layer()
    rig.set(prefix, keep_versions=1)
    metadata = having_read(rig, Detail.POLICIES)
    rig.set(prefix, secret=True)
    assert is_stale(rig, metadata) == expected


@pytest.mark.parametrize("state_format", [9, 10])
def test_secret_invalidates_writes_in_flight_from_format_10(state_format: int) -> None:
    rig = PolicyRig(state_format=state_format)
    rig.set(b"out")
    rig.set(b"out", secret=True)
    response = rig.ask(PUT, metadata=WriteMetadata(1))
    assert (response == ErrorKind.POLICY_CHANGED.error()) == (state_format == 10)


def test_put_conflicts_with_a_new_hint_of_its_own_key() -> None:
    rig = layer()
    metadata = having_read(rig, Detail.VALUES)
    rig.put(PUT.key, b"x")
    assert not is_stale(rig, metadata)
    set_hint(rig, PUT.key, b"true", "boolean")
    assert is_stale(rig, metadata)


@pytest.mark.parametrize("detail", [Detail.NAMES, Detail.TYPES])
@pytest.mark.parametrize(
    ("write", "least"),
    [
        (PutRequest(b"a/port", b"81"), Detail.VALUES),
        (PutRequest(b"a/port", b"http"), Detail.TYPES),
        (DeleteRangeRequest(b"a/port"), Detail.NAMES),
        (PutRequest(b"a/new", b"1"), Detail.VALUES),
    ],
)
def test_own_key_stands_for_the_key_of_the_put(detail: Detail, write: Body, least: Detail) -> None:
    rig = layer()
    metadata = having_read(rig, detail, conflicts.OWN_KEY, b"")
    rig.write(write)
    assert is_stale(rig, metadata, PutRequest(b"a/port", b"1")) == (detail >= least)


@pytest.mark.parametrize(("prefix", "expected"), [(b"a/", True), (b"b/", False)])
def test_own_key_conflicts_with_its_policies(prefix: bytes, expected: bool) -> None:
    rig = layer()
    ranges = having_read(rig, Detail.NAMES, conflicts.OWN_KEY, b"").conflicts
    metadata = WriteMetadata(conflicts=ranges)
    rig.set(prefix, secret=True)
    assert is_stale(rig, metadata, PutRequest(b"a/port", b"1")) == expected


@pytest.mark.parametrize("later", [0, 1])
def test_compaction_after_the_revision_conflicts_before_any_sweep(later: int) -> None:
    rig = layer()
    metadata, revision = having_read(rig, Detail.NAMES), rig.machine.store.revision
    rig.put(b"a/port", b"81", b"82")
    rig.write(CompactionRequest(revision + later))
    assert is_stale(rig, metadata) == bool(later)


@pytest.mark.parametrize("extra", [0, 1])
def test_scan_is_sliced_and_bounded(extra: int) -> None:
    rig = PolicyRig(steps=1)
    metadata = having_read(rig, Detail.VALUES)
    puts = [RequestOp(request_put=PutRequest(b"b/%d" % n)) for n in range(600 + extra)]
    rig.write(TxnRequest(success=puts))
    with mock.patch.object(conflicts, "VERSIONS_MAX", 600):
        assert is_stale(rig, metadata) == bool(extra)


def run(rig: PolicyRig, keys: list[bytes], metadata: WriteMetadata) -> list[bool]:
    """Apply a run of puts, and return which of them were stale."""
    index, puts = rig.next_index, [PutRequest(key, b"1") for key in keys]
    data = commands.encode_run(9, 1, 100 * index, 0, Kind.PUT, puts, "", 0, 5, metadata)
    applied = rig.machine.apply(encode_entry(Index(index), Term(1), EntryKind.COMMAND, data), 0.0)
    outcome = finish(applied, rig.budget) if isinstance(applied, Generator) else applied
    assert isinstance(outcome, RunOutcome)
    return [each.response == STALE for each in outcome.each()]


@given(st.lists(st.tuples(st.integers(0, 9), st.lists(st.sampled_from([b"a/x", b"b", b"c"])))))
def test_runs_agree_with_a_member_that_checks_each_put_separately(
    runs: list[tuple[int, list[bytes]]],
) -> None:
    quick, slow = layer(), layer()
    known = [having_read(quick, Detail.VALUES)]
    with mock.patch.object(conflicts, "VERSIONS_MAX", 6):
        for age, keys in runs:
            metadata = known[-1 - age % len(known)]
            stale = run(quick, [b"d", *keys], metadata)
            with (
                mock.patch.object(conflicts.ConflictCheck, "passes_all", return_value=False),
                mock.patch.object(conflicts, "_SCANS_MAX", 0),
            ):
                slow.machine._conflicts = conflicts.ConflictCheck()
                assert run(slow, [b"d", *keys], metadata) == stale
            assert quick.machine.effects_hash == slow.machine.effects_hash
            known.append(having_read(quick, Detail.VALUES))


def test_put_conflicts_with_an_earlier_one_of_its_run() -> None:
    rig = layer()
    keys = [b"b", b"a/x", b"a/x/y"]
    assert run(rig, keys, having_read(rig, Detail.NAMES)) == [False, False, True]


def test_each_put_of_a_run_compares_its_own_key() -> None:
    rig = layer()
    for key in (b"a/host", b"a/name"):
        rig.put(key, b"text")
    metadata = having_read(rig, Detail.TYPES, conflicts.OWN_KEY, b"")
    rig.write(DeleteRangeRequest(b"a/name"))
    assert run(rig, [b"a/port", b"a/name"], metadata) == [False, True]
    # The first put turns the text into a number.
    metadata = having_read(rig, Detail.TYPES, conflicts.OWN_KEY, b"")
    assert run(rig, [b"a/port", b"a/host", b"a/host"], metadata) == [False, False, True]


def test_encoding() -> None:
    ranges = ConflictRanges(7, 2, ((Detail.NAMES, b"a/", b"a0"),))
    metadata = WriteMetadata(2, conflicts=ranges)
    data = commands.encode(1, 1, 1, 0, Kind.PUT, PUT, metadata=metadata)
    assert data.endswith(bytes.fromhex("02 a0 a0 90 93 07 02 91 93 03 c402612f c4026130"))
    assert commands.decode(data).metadata == metadata


_WORDS = st.sampled_from([b"true", b"off", b"1", b"0", b"e", b".", b"-", b":", b" ", b"a", b"["])
_VALUES = st.lists(_WORDS, max_size=4).map(b"".join)


@given(_VALUES)
def test_values_of_one_scalar_type_are_alike_for_an_override(value: bytes) -> None:
    usual = {"boolean": b"false", "number": b"7", "text": b"word"}.get(scalar_type(value) or "")
    for other in (b"true", b"8", b"other"):
        assert usual is None or may_lose_type(value, other) == may_lose_type(usual, other)
