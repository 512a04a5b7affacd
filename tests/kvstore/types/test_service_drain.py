"""Manual draining: the stored value, and how re-registration affects it."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.client import Instance, Item
from kvstore.routes.services.instances import ServiceInstance, read_instance
from kvstore.types.service_drain import clear_draining, mark_draining, merge_registration
from kvstore.types.service_instance import normalized

VALUES = [
    b"10.0.0.7:80",
    b'"10.0.0.7:80"',
    b'{"address": "10.0.0.7:80", "weight": 2, "metadata": {"a": "b"}}',
    b'{"Op":0,"Addr":"10.0.0.7:80","Metadata":null}',
    b'{"address":"10.0.0.7:80","metadata":"of another kind"}',
]


@pytest.mark.parametrize("value", VALUES)
def test_gateways_see_drain_and_undrain(value: bytes) -> None:
    for written, is_draining in (
        (mark_draining(value), True),
        (mark_draining(mark_draining(value)), True),
        (clear_draining(mark_draining(value)), False),
    ):
        result = read_instance(b"services/web/1", written)
        assert isinstance(result, ServiceInstance)
        assert (result.address, result.draining) == ("10.0.0.7:80", is_draining)
    assert mark_draining(mark_draining(value)) == mark_draining(value)
    assert "drained" not in clear_draining(mark_draining(value)).decode()


@pytest.mark.parametrize("value", VALUES)
def test_reregistration_preserves_a_manual_drain(value: bytes) -> None:
    drained = mark_draining(value)
    # The values are equal, so nothing is written.
    assert merge_registration(drained, value) == drained
    moved = json.loads(merge_registration(drained, b"10.0.0.8:80"))
    assert (moved["address"], moved["draining"]) == ("10.0.0.8:80", True)


@pytest.mark.parametrize("value", [b'{"Op":0,"Addr":"a:1","Metadata":null}', b'{"Addr": "a:1"}'])
def test_drain_adds_no_metadata_for_go_clients_to_compare(value: bytes) -> None:
    assert "metadata" not in {
        name.lower() for name, field in json.loads(mark_draining(value)).items() if field
    }


def test_mark_left_by_an_older_undo_does_not_drain_again() -> None:
    assert merge_registration(b'{"Addr":"a:1","drained":"by hand"}', b"a:1") == b"a:1"


def test_explicit_draining_field_takes_precedence() -> None:
    value = b'{"address": "10.0.0.7:80", "draining": false}'
    assert merge_registration(mark_draining(b"10.0.0.7:80"), value) == value


def test_self_drained_instance_is_restored_by_its_successor() -> None:
    left = b'{"address":"10.0.0.7:80","draining":true}'
    assert merge_registration(left, b"10.0.0.7:80") == b"10.0.0.7:80"
    assert merge_registration(b"{", b"10.0.0.7:80") == b"10.0.0.7:80"


def test_numbers_and_unknown_fields_are_preserved() -> None:
    value = b'{"address":"a:1","id":123456789012345678901234567890,"ratio":1.10}'
    assert b'"id":123456789012345678901234567890,"ratio":1.10' in mark_draining(value)
    assert clear_draining(mark_draining(value)) == value


def test_invalid_value_is_rejected() -> None:
    for value in (b"\xff", b"{", b'"a'):
        with pytest.raises(ValueError, match=r"."):
            mark_draining(value)


def test_mark_written_with_escapes_is_preserved() -> None:
    before = b'{"address":"h:1","draining":true,"metadata":{"\\u0064rained":"by hand"}}'
    assert merge_registration(before, b"h:1") == mark_draining(b"h:1")


@given(
    st.fixed_dictionaries(
        {"Addr": st.just("a:1")},
        optional={
            "Metadata": st.none() | st.text() | st.dictionaries(st.sampled_from("ab"), st.text()),
            "draining": st.just(False),
            "Op": st.integers(0, 1),
        },
    ),
    st.sampled_from([(",", ":"), (", ", ": ")]),
)
def test_undo_restores_every_byte(fields: dict[str, object], separators: tuple[str, str]) -> None:
    for value in (json.dumps(fields, separators=separators).encode(), *VALUES):
        drained = mark_draining(value)
        assert clear_draining(mark_draining(drained)) == value
        assert b"drained_from" not in normalized(b"services/web/1", drained)


def test_undo_preserves_an_edit_during_the_drain() -> None:
    edited = mark_draining(b"a:1").replace(b"a:1", b"b:2", 1)
    assert clear_draining(edited) == b'{"address":"b:2"}'


@pytest.mark.parametrize("value", [*VALUES, b'{"host":"10.0.0.7","port":80,"status":"UP"}'])
def test_lookups_read_every_format(value: bytes) -> None:
    assert Instance.of(Item(b"services/web/1", value, 0, 0, 0)).address == "10.0.0.7:80"
