"""Every bytes argument also accepts strings and buffers, and rejects other types."""

import inspect
from typing import Any, get_type_hints

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.client import Client, prefix_end
from kvstore.client.transport import json_codec
from kvstore.client.transport.json_codec import Data
from kvstore.types import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    LeaderKey,
    PermissionType,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
)

A = "http://a:1"
OTHERS: dict[str, Any] = {
    "leader": LeaderKey(b"e", b"e/1", 1, 1),
    "role": "r",
    "kind": PermissionType.READ,
    "lease": 5,
}
"""The other required arguments of each method."""


def arguments_of_bytes() -> list[tuple[str, str]]:
    found = []
    for name, method in inspect.getmembers(Client, inspect.isfunction):
        if not name.startswith("_"):
            hints = get_type_hints(method)
            # A plain bytes annotation would make type checkers reject valid strings.
            assert bytes not in hints.values(), name
            found += [(name, argument) for argument, hint in hints.items() if hint == Data]
    return found


def call(client: Client, method: str, argument: str, value: object) -> None:
    function = getattr(client, method)
    needed = {
        name: OTHERS.get(name, b"x")
        for name, parameter in inspect.signature(function).parameters.items()
        if parameter.default is inspect.Parameter.empty
    }
    result = function(**needed | {argument: value})
    if method == "observe":
        next(result)
        result.close()
    elif method == "watch":
        result.close()
    elif method == "search":
        assert list(result) == []


def test_all_bytes_arguments_are_covered():
    assert {
        ("put", "value"),
        ("get", "range_end"),
        ("delete", "key"),
        ("watch", "key"),
        ("lock", "name"),
        ("unlock", "key"),
        ("campaign", "value"),
        ("observe", "name"),
        ("role_grant_permission", "range_end"),
    } <= set(arguments_of_bytes())


@pytest.mark.parametrize(("method", "argument"), arguments_of_bytes())
def test_strings_and_buffers_are_sent_as_bytes(script, http_response, stream, method, argument):
    text = "Grüße/8080"
    data = text.encode()
    created = '{"result":{"created":true,"kv":{"key":"aw==","mod_revision":"1"}}}'
    response = stream(created) if method in ("watch", "observe") else http_response("{}")
    if method == "search":
        response = stream('{"result":{"done":true}}')
    elif method == "role_grant_admin":
        response = http_response('{"admin":true}')
    for value in (data, text, bytearray(data), memoryview(data)):
        script.on(A, response)
        with Client([A]) as client:
            call(client, method, argument, value)
    bodies = [body for _, _, body in script.requests]
    assert len(bodies) == 4
    assert len(set(bodies)) == 1
    assert msgspec.json.encode(data) in bodies[0]


@pytest.mark.parametrize(("method", "argument"), arguments_of_bytes())
def test_wrong_type_names_the_argument_and_sends_nothing(script, method, argument):
    with Client([A]) as client:
        for value in (8080, None, 1.5, ["a"], PutRequest()):
            with pytest.raises(TypeError) as caught:
                call(client, method, argument, value)
            kind = type(value).__name__
            assert str(caught.value) == f"{argument} must be str or bytes, not {kind}"
        with pytest.raises(
            ValueError, match=f"^{argument} contains a lone surrogate at 1.*fsencode"
        ):
            call(client, method, argument, "a\udcff")
    assert script.requests == []


def test_user_built_messages_may_contain_strings(client_of, script):
    key: Any = "a"
    end: Any = "b"
    value: Any = "8080"
    empty: Any = ""
    compare = Compare(target=CompareTarget.VALUE, key=key, value=empty)
    client_of.txn(
        [compare],
        [RequestOp(request_put=PutRequest(key=key, value=value))],
        [RequestOp(request_delete_range=DeleteRangeRequest(key, end))],
    )
    assert msgspec.json.decode(script.requests[0][2]) == {
        "compare": [{"target": "VALUE", "key": "YQ==", "value": ""}],
        "success": [{"request_put": {"key": "YQ==", "value": "ODA4MA=="}}],
        "failure": [{"request_delete_range": {"key": "YQ==", "range_end": "Yg=="}}],
    }


def test_operand_of_the_wrong_type_is_named(client_of):
    number: Any = 1
    compare = Compare(target=CompareTarget.VALUE, key=b"a", value=number)
    with pytest.raises(TypeError, match=r"^value must be str or bytes, not int"):
        client_of.txn([compare], [])


def test_bytes_are_rejected_in_string_and_number_fields(client_of):
    """They would be sent as base64, which would set a password that the user does not know."""
    secret: Any = b"secret"
    for wrong in (
        lambda: client_of.user_add("ann", secret),
        lambda: client_of.user_get(b"ann"),
        lambda: client_of.put("k", "v", lease=b"5"),
        lambda: Client([A], user="ann", password=secret),
    ):
        with pytest.raises(TypeError, match=r"must be (str|int), not bytes"):
            wrong()


def test_enum_may_be_given_by_name(client_of, script):
    client_of.get("k", sort_order="DESCEND")
    client_of.get("k", sort_order=SortOrder.DESCEND)
    assert script.requests[0] == script.requests[1]


@pytest.fixture
def client_of(script, http_response):
    script.on(A, http_response("{}"), http_response("{}"))
    with Client([A]) as found:
        yield found


def test_prefix_may_be_a_string():
    assert prefix_end("config/") == b"config0"
    assert prefix_end("") == b"\0"
    number: Any = 5
    with pytest.raises(TypeError, match="prefix must be"):
        prefix_end(number)


@given(st.text(st.characters(exclude_categories=["Cs"])))
def test_strings_are_encoded_as_utf_8(text):
    as_text = json_codec.encode(RangeRequest(key=text))
    assert as_text == json_codec.encode(RangeRequest(key=text.encode()))
