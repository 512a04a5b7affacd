"""Policy commands, the policy revision check, attribution and their encodings."""

from typing import Any

import pytest

from kvstore.client import op
from kvstore.errors import ErrorKind, KvError, StateError
from kvstore.member.backup.replay import ReplayBound, replay
from kvstore.store import commands
from kvstore.store.apply import RunOutcome, policies
from kvstore.store.auth.identity import SYSTEM, Identity
from kvstore.store.command_formats import BASELINE, encode_body
from kvstore.store.commands import EXEMPT, Body, Kind, LeaseExpire, WriteMetadata
from kvstore.store.mvcc.policies import (
    KEEP_SECONDS_MAX,
    KEEP_VERSIONS_MAX,
    PREFIX_BYTES_MAX,
    SCHEMA_BYTES_MAX,
)
from kvstore.store.mvcc.revision_log import Attribution
from kvstore.types import (
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    Policy,
    PolicyDeleteRequest,
    PolicyDeleteResponse,
    PolicySetRequest,
    PolicySetResponse,
    PutRequest,
    TxnRequest,
)
from raft.codec import encode_entry
from raft.types import Entry, EntryKind, Index, Term
from tests.kvstore.store.apply.policy_rig import PolicyRig
from tests.kvstore.store.apply.snapshot_rows import rows_of, stream
from tests.kvstore.store.apply.support import captured

CHANGED = ErrorKind.POLICY_CHANGED.error()
EVE = Identity("eve", 0)
WRITES = [PutRequest(b"z"), DeleteRangeRequest(b"z"), TxnRequest(success=[op.put(b"z", b"")])]


def run_of(rig: PolicyRig, keys: list[bytes], metadata: WriteMetadata) -> Entry:
    index, puts = rig.next_index, [PutRequest(key) for key in keys]
    data = commands.encode_run(9, 1, 100 * index, 0, Kind.PUT, puts, "eve", 0, 5, metadata)
    return encode_entry(Index(index), Term(1), EntryKind.COMMAND, data)


def test_every_policy_change_advances_the_revision() -> None:
    rig = PolicyRig()
    assert rig.set(b"a/") == PolicySetResponse(None, 1)
    assert rig.set(b"a/", secret=True) == PolicySetResponse(None, 2)
    assert list(rig.machine.policies) == [Policy(b"a/", secret=True)]
    assert rig.write(PolicyDeleteRequest(b"a/b")) == ErrorKind.POLICY_NOT_FOUND.error()
    assert rig.write(PolicyDeleteRequest(b"a/")) == PolicyDeleteResponse(None, 3)
    assert rig.machine.store.revision == 1
    assert rig.reload(captured(rig.machine)).machine.policies.revision == 3


@pytest.mark.parametrize("body", WRITES)
@pytest.mark.parametrize("validated_at", [0, 1])
def test_write_validated_against_other_policies_has_no_effect(
    body: Body, validated_at: int
) -> None:
    rig = PolicyRig()
    rig.put(b"z", b"before")
    rig.set(b"z")
    rig.write(PolicyDeleteRequest(b"z"))
    assert rig.ask(body, metadata=WriteMetadata(validated_at)) == CHANGED
    assert rig.machine.store.revision == 2
    assert rig.run(body, metadata=WriteMetadata(2)).revision == 3


def test_run_proposed_before_the_first_policy_has_no_effect() -> None:
    rig = PolicyRig()
    rig.set(b"a/")
    outcome = rig.machine.apply(run_of(rig, [b"a/1", b"a/2"], WriteMetadata()), 0.0)
    assert isinstance(outcome, RunOutcome)
    assert outcome.results == [(CHANGED, 1), (CHANGED, 1)]


def test_locks_internal_writes_and_leases_are_exempt() -> None:
    rig = PolicyRig()
    rig.set(b"")
    for lease in (1, 2):
        rig.run(LeaseGrantRequest(60, lease))
    assert rig.run(PutRequest(b"a", lease=1), metadata=WriteMetadata(EXEMPT)).revision == 2
    assert rig.run(PutRequest(b"b", lease=2), identity=SYSTEM).revision == 3
    assert rig.run(LeaseRevokeRequest(1)).revision == 4
    assert rig.run(LeaseExpire(1, [2]), identity=SYSTEM).revision == 5


@pytest.mark.parametrize(
    ("policy", "why"),
    [
        (None, "no policy"),
        (Policy(b"__kvstore/reports/"), "reserved"),
        (Policy(bytes(PREFIX_BYTES_MAX + 1)), "prefix's size"),
        (Policy(schema="é" * (SCHEMA_BYTES_MAX // 2 + 1)), "schema's size"),
        (Policy(keep_versions=KEEP_VERSIONS_MAX + 1), "keep_versions"),
        (Policy(keep_seconds=KEEP_SECONDS_MAX + 1), "keep_seconds"),
        (Policy(keep_seconds=-1), "keep_seconds"),
        (Policy(quota_bytes=-1), "quota_bytes"),
        (Policy(format="xml"), "format"),
    ],
)
def test_invalid_policy_is_rejected(policy: Policy | None, why: str) -> None:
    rig = PolicyRig()
    error = rig.write(PolicySetRequest(policy))
    assert isinstance(error, KvError)
    assert ErrorKind.INVALID_POLICY.matches(error)
    assert why in error.message
    assert rig.machine.policies.revision == 0


def test_number_of_policies_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policies, "POLICIES_MAX", 2)
    rig = PolicyRig()
    results = [rig.set(prefix) for prefix in (b"a", b"b", b"c", b"b")]
    assert [isinstance(result, KvError) for result in results] == [False, False, True, False]


def test_without_authentication_only_a_policy_or_a_message_attributes_a_revision() -> None:
    rig = PolicyRig()
    rig.write(PutRequest(b"z"), "before any policy", identity=EVE)
    rig.set(b"a/")
    rig.write(PutRequest(b"z"), identity=EVE)
    rig.write(TxnRequest(success=[op.put(b"a/1", b""), op.delete(b"z")]), identity=EVE)
    rig.machine.apply(run_of(rig, [b"z", b"a/1", b"z"], WriteMetadata(1)), 0.0)
    rig.machine.apply(run_of(rig, [b"y", b"z"], WriteMetadata(1, "", "abc")), 0.0)
    for machine in (rig.machine, rig.reload(captured(rig.machine)).machine):
        assert [machine.store.attribution_of(revision) for revision in range(2, 11)] == [
            Attribution("eve", "before any policy", "", 1),
            None,
            Attribution("eve", "", "", 2),
            *(None, Attribution("eve", "", "", 1), None),
            *[Attribution("eve", "", "abc", 1)] * 2,
            None,
        ]


def test_message_is_hashed_and_counted_until_its_revision_is_compacted() -> None:
    plain, noted = PolicyRig(), PolicyRig()
    txn = TxnRequest(success=[op.put(b"a", b""), op.put(b"b", b"")])
    plain.write(txn)
    noted.write(txn, "x" * 1000)
    assert plain.machine.effects_hash != noted.machine.effects_hash
    extra = []
    for key in (b"other", b"a", b"b"):
        for rig in (plain, noted):
            rig.put(key, b"")
            rig.compact()
        extra.append(noted.machine.size_bytes - plain.machine.size_bytes)
    # Each of the two versions counts half of it.
    assert extra == [1256, 628, 0]


def test_replay_into_the_middle_of_a_run_keeps_its_metadata() -> None:
    rig = PolicyRig()
    rig.set(b"a/")
    entry = run_of(rig, [b"a/1", b"a/2", b"a/3"], WriteMetadata(1, "why"))
    assert replay(rig.machine, [entry], ReplayBound(revision=3))
    assert rig.machine.store.revision == 3
    assert rig.machine.store.attribution_of(3) == Attribution("eve", "why", "", 1)


def test_golden_bytes_of_commands() -> None:
    put, metadata = PutRequest(b"k", b"v"), WriteMetadata(6, "m", "c")
    data = commands.encode(7, 1, 5, 4, Kind.PUT, put, "eve", 3, 99, metadata)
    assert data.hex() == "9d010701050401a365766503" + "96c4016bc4017600c2c2c2" + "6306a16da163"
    assert commands.decode(data).metadata == metadata
    policy = Policy(b"p", "{}", 1, 2, True, False, 3, "gateway")
    body, need = encode_body(Kind.POLICY_SET, PolicySetRequest(policy))
    assert need <= BASELINE
    data = commands.encode(7, 1, 5, 4, Kind.POLICY_SET, body)
    assert (
        data.hex() == "9a01070105040ea000" + "9398c40170a27b7d0102c3c203a767617465776179c2c2" + "00"
    )
    body, need = encode_body(Kind.POLICY_SET, PolicySetRequest(Policy(b"p", require_rollout=True)))
    assert (bytes(body).hex(), need.state_format) == ("9399c40170a00000c2c200a0c3c2c2", 5)
    data = commands.encode(7, 1, 5, 4, Kind.POLICY_DELETE, PolicyDeleteRequest(b"p"))
    assert data.hex() == "9a01070105040fa000" + "91c40170" + "00"


def snapshot() -> list[bytes]:
    rig = PolicyRig(state_format=4)
    rig.set(b"a", keep_versions=1)
    rig.write(PutRequest(b"a", b"1"), "m", identity=EVE)
    rig.time += 5
    rig.write(PutRequest(b"a", b"2"), identity=EVE)
    rig.compact()
    return captured(rig.machine)


def test_golden_bytes_of_a_snapshot() -> None:
    rows: list[Any] = rows_of(snapshot())
    assert rows[0][:2] == [0, 4]
    assert rows[4:] == [
        [10, "policy_revision", [[1]]],
        [10, "policies", [[b"a", "", 1, 0, False, False, 0, ""]]],
        [10, "retained", [[[b"a", 2, 2, 1, b"1", 0], 1_000_000, ["eve", "m", "", 1], 1_000_005]]],
        [8, [[b"a", 2, 3, 2, b"2", 0]], [1_000_005], [[3, ["eve", "", "", 1]]]],
        [9, 0, 0, 0, 1, {"policy_revision": 1, "policies": 1, "retained": 1}],
    ]
    assert b"".join(snapshot()).hex() == (
        "9e000405010303ce61e617aca5332e362e30c2a000c201ce000f4245"
        "93019507a091aa687474703a2f2f613a3190c200"
        "93019509a091aa687474703a2f2f623a3190c200"
        "920494070101950102030405"
        "930aaf706f6c6963795f7265766973696f6e919101"
        "930aa8706f6c69636965739198c40161a00100c2c200a0"
        "930aa872657461696e6564919496c40161020201c4013100ce000f424094a3657665a16da001ce000f4245"
        "94089196c40161020302c401320091ce000f424591920394a3657665a0a001"
        "96090000000183af706f6c6963795f7265766973696f6e01a8706f6c696369657301a872657461696e656401"
    )


@pytest.mark.parametrize(
    ("position", "replacement", "why"),
    [
        (4, [], "has the sections"),
        (4, [[10, "future", [[1]]]], "unknown section 'future'"),
        (4, [[10, "policy_revision", [[1], [2]]]], "cannot decode"),
        (5, [], "has no policy"),
        (5, [[10, "policies", [["a"]]]], "cannot decode"),
        (7, [[8, [[b"a", 2, 3, 2, b"", 0]], [1], [[2, ["", "", "", 1]]]]], "matches no version"),
        (8, [[10, "policies", []]], "out-of-order"),
    ],
)
def test_inconsistent_sections_are_rejected(position: int, replacement: Any, why: str) -> None:
    rows: list[Any] = rows_of(snapshot())
    rows[position : position + 1] = replacement
    with pytest.raises(StateError, match=why):
        PolicyRig().reload(stream(rows))
