"""Tests that response enums equal their name and number, and are stored as numbers."""

import msgspec
import pytest

from kvstore.types import AlarmType, Event, EventType, PermissionType

MEMBERS = [*EventType, *AlarmType, *PermissionType]


@pytest.mark.parametrize("member", MEMBERS)
def test_a_member_equals_its_name_and_its_number(member):
    for same in (member, member.name, int(member)):
        assert member == same
        assert same == member
        assert (member != same) is False
    for other in (f"{member.name}S", member.name.lower(), int(member) + 1, None, b"PUT"):
        assert member != other
        assert (member == other) is False


@pytest.mark.parametrize("member", MEMBERS)
def test_dict_lookup_works_by_member_and_by_number(member):
    assert {member: "found"}[member] == "found"
    assert {int(member): "found"}[member] == "found"
    assert {member: "found"}[int(member)] == "found"


def test_match_accepts_a_member_name_or_number():
    def kind(event_type):
        match event_type:
            case EventType.DELETE:
                return "member"
        return "none"

    def name(event_type):
        match event_type:
            case "DELETE":
                return "name"
        return "none"

    assert (kind(EventType.DELETE), name(EventType.DELETE)) == ("member", "name")
    assert (kind(EventType.PUT), name(EventType.PUT)) == ("none", "none")


def test_member_is_encoded_as_its_number():
    event = Event(EventType.DELETE)
    assert msgspec.json.encode(event) == b"[1,null,null]"
    assert msgspec.json.decode(b"[1,null,null]", type=Event).type is EventType.DELETE
