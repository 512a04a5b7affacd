"""Tests of the known differences in the JSON that etcd's gateway accepts and rejects."""

import pytest

from tests.conformance.calls import Call
from tests.conformance.responses import Response
from tests.conformance.servers import Server

pytestmark = pytest.mark.e2e


def send_raw(server: Server, path: str, raw: bytes) -> Response:
    """Send a raw body and return the response."""
    server.send(Call(path, None, raw=raw))
    return server.receive()


def is_rejected(response: Response) -> bool:
    """Return whether the request was rejected as malformed."""
    return response.status == 400 and response.body["code"] == 3


def test_syntax_error_messages_differ(ours: Server) -> None:
    response = send_raw(ours, "/kv/range", b'{"key":7}')
    assert is_rejected(response)
    assert "key" in response.body["message"]
    assert response.body["error"] == response.body["message"]


def test_errors_may_include_details(ours: Server) -> None:
    put = '{"request_put":{"key":"YQ=="}}'
    response = send_raw(ours, "/kv/txn", f'{{"success":[{",".join([put] * 129)}]}}'.encode())
    assert response.body["message"] == "etcdserver: too many operations in txn request"
    (detail,) = response.body["details"]
    assert "--max-txn-ops" in detail["message"]


def test_duplicate_field_is_rejected(ours: Server) -> None:
    assert is_rejected(send_raw(ours, "/kv/put", b'{"key":"YQ==","key":"Yg=="}'))
    assert is_rejected(send_raw(ours, "/kv/put", b'{"key":"YQ==","prev_kv":true,"prevKv":true}'))


def test_two_fields_of_a_oneof_are_rejected(ours: Server) -> None:
    both = b'{"request_range":{"key":"YQ=="},"request_put":{"key":"YQ=="}}'
    assert is_rejected(send_raw(ours, "/kv/txn", b'{"success":[%b]}' % both))


def test_null_in_a_list_is_rejected(ours: Server) -> None:
    assert is_rejected(send_raw(ours, "/kv/txn", b'{"success":[null]}'))


def test_null_body_is_rejected(ours: Server) -> None:
    assert is_rejected(send_raw(ours, "/maintenance/status", b"null"))


def test_unknown_enum_name_decodes_as_the_default(ours: Server) -> None:
    assert send_raw(ours, "/kv/range", b'{"key":"YQ==","sort_order":"SIDEWAYS"}').status == 200


def test_all_base64_variants_are_accepted(ours: Server) -> None:
    assert send_raw(ours, "/kv/put", b'{"key":"-_8","value":"YQ"}').status == 200
    found = send_raw(ours, "/kv/range", b'{"key":"+/8="}').body["kvs"]
    assert found[0]["key"] == "+/8="
    assert found[0]["value"] == "YQ=="
