"""Every replicated field is tied to a state format, and unknown fields are never dropped."""

from collections.abc import Iterator
from typing import Annotated, Any

import msgpack
import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import CommandError, UnsupportedStateError
from kvstore.member.rpc.records.rollouts import report_in
from kvstore.store import commands
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.store.command_formats import NO_NEED, Need, nested_records, newer_fields, oldest_form
from kvstore.store.mvcc.revision_log import Attribution
from tests.kvstore.store.apply.support import Rig, captured, command

RELEASED_FIELD_COUNTS = """
AlarmMember=2 AlarmRequest=3 Attribution=4 AuthDisableRequest=0 AuthEnableRequest=0
AuthRoleAddRequest=1 AuthRoleDeleteRequest=1 AuthRoleGrantPermissionRequest=2
AuthRoleRevokePermissionRequest=3 AuthToken=3 AuthUserAddRequest=4 AuthUserChangePasswordRequest=3
AuthUserDeleteRequest=1 AuthUserGrantRoleRequest=2 AuthUserRevokeRoleRequest=2 ClaimMatch=2
ClusterVersion=2 CompactionRequest=2 Compare=9 DeleteRangeRequest=3 Downgrade=2
IssuerDeleteRequest=1 IssuerSetRequest=1 KeyValue=6 LeaseCheckpoint=4 LeaseExpire=3
LeaseGrantRequest=2 LeaseRevokeRequest=1 MembershipChange=6 Permission=3 Policy=8
PolicyDeleteRequest=1 PolicySetRequest=3 PublishMember=4 PutRequest=6 RangeRequest=13 RequestOp=4
RoleMapping=3 ServiceToken=5 TokenRevokeRequest=1 TrustedIssuer=9 TxnRequest=3 UserAddOptions=1
"""
"""The number of fields that each replicated record had in state format 4. Never edit it."""


class Rule(t.Record):
    name: str = ""
    tags: Annotated[list[str], t.since(6)] = msgspec.field(default_factory=list)
    weight: Annotated[t.Int64, t.since(7)] = 0


class RuleSet(t.Record):
    rules: list[Rule]
    parent: RuleSet | None = None


def test_new_fields_of_replicated_records_are_tied_to_a_format() -> None:
    released = dict(each.split("=") for each in RELEASED_FIELD_COUNTS.split())
    roots = [*commands.BODIES.values(), t.KeyValue, t.AlarmMember, Attribution]
    for record in {each for root in roots for each in nested_records(root)}:
        count = len(msgspec.structs.fields(record))
        newer = newer_fields(record)
        first_new = int(released.get(record.__name__, count - len(newer)))
        assert list(newer) == list(range(first_new, count)), f"mark {record}'s fields with since()"
        needed = [field.need.state_format for field in newer.values()]
        assert needed == sorted(needed)
        assert max(needed, default=0) <= FORMAT
    # Puts and versions are encoded on hot paths that do not look for newer fields.
    assert not newer_fields(t.PutRequest) | newer_fields(t.KeyValue)


@pytest.mark.parametrize(
    ("rule", "form", "need"),
    [
        (Rule("a"), ["a"], NO_NEED),
        (Rule("a", ["x"]), ["a", ["x"]], Need(6, "tags")),
        (Rule("a", weight=2), ["a", [], 2], Need(7, "weight")),
    ],
)
def test_newer_fields_are_encoded_only_when_used(rule: Rule, form: list[Any], need: Need) -> None:
    record = RuleSet([Rule("b")], RuleSet([rule]))
    assert oldest_form(record) == ([[["b"]], [[form], None]], need)
    assert msgspec.convert(oldest_form(record)[0], RuleSet) == record


def with_extra_field(value: Any) -> Iterator[Any]:
    """Yield copies of a decoded row, each with an element appended to another of its arrays."""
    if isinstance(value, list):
        yield [*value, 1.5]
        for position, inner in enumerate(value):
            for changed in with_extra_field(inner):
                yield [*value[:position], changed, *value[position + 1 :]]


@pytest.mark.parametrize(
    "body",
    [
        t.PolicySetRequest(t.Policy(b"a/")),
        t.TxnRequest([t.Compare(key=b"k")], [t.RequestOp(request_put=t.PutRequest(b"k"))]),
        t.IssuerSetRequest(t.TrustedIssuer(mappings=[t.RoleMapping()])),
    ],
)
def test_command_with_an_unknown_field_is_rejected(body: commands.Body) -> None:
    entry = command(1, body, metadata=commands.WriteMetadata(message="why"))
    for changed in with_extra_field(msgpack.unpackb(entry.data)):
        with pytest.raises(CommandError, match="upgrade this member"):
            commands.decode_body(commands.decode(msgpack.packb(changed)))


def test_snapshot_with_an_unknown_field_is_rejected() -> None:
    rig = Rig()
    for body in (
        commands.ClusterVersion("3.7.0", FORMAT),
        t.LeaseGrantRequest(60, 5),
        t.AuthUserAddRequest("u", hashedPassword="x"),
        t.AuthRoleAddRequest("r"),
        t.PolicySetRequest(t.Policy(b"k", keep_versions=2)),
    ):
        rig.run(body)
    for _ in range(2):
        rig.run(t.PutRequest(b"k", b"v"), metadata=commands.WriteMetadata(1, "why"))
    rig.run(t.CompactionRequest(3))
    rig.run(t.AlarmRequest(t.AlarmAction.ACTIVATE, 1, t.AlarmType.NOSPACE))
    unpacker = msgpack.Unpacker()
    unpacker.feed(b"".join(captured(rig.machine)))
    rows = list(unpacker)
    for position, row in enumerate(rows):
        for changed in with_extra_field(row):
            chunks = [msgpack.packb(each) for each in (*rows[:position], changed)]
            with pytest.raises(UnsupportedStateError, match="use the version that wrote it"):
                rig.reload(chunks)


def test_unknown_fields_of_stored_reports_are_ignored() -> None:
    report = t.InstanceReport("id", "name")
    value = msgspec.json.encode([*msgspec.structs.astuple(report), "newer"])
    assert report_in(t.KeyValue(b"k", value=value)) == report
