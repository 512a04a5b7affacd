"""Each unary JSON path calls its method and responds like etcd."""

import json

import pytest

from kvstore import types as t
from kvstore.client.lowlevel import error_from_response
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.error_map import HTTP_STATUS, error_body, reason, stream_error_line
from kvstore.member.api.json.decode import Malformed, decode, decode_sliced
from kvstore.member.api.json.encode import SLICE_RECORDS, encode
from kvstore.member.api.json.unary import unary_calls
from kvstore.member.api.response import V3_HEAD, HttpStatusError, error_response
from kvstore.member.rpc.context import CallContext
from kvstore.types import (
    KeyValue,
    RangeResponse,
)
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.member.api.fake_service import FakeService
from tests.kvstore.member.api.unary_paths import PATHS, call, reply_to

WITHOUT_HEADER = {"/maintenance/defragment", "/maintenance/transfer-leadership"}


@pytest.mark.parametrize("prefix", ["/v3", "/v3beta"])
@pytest.mark.parametrize("path", PATHS)
def test_each_path_calls_its_method(prefix, path):
    service = FakeService()
    method, body, request = PATHS[path]
    response = call(service, prefix + path, json.dumps(body).encode())
    assert service.calls == [(method, request)]
    assert (response.status, response.head) == (200, V3_HEAD)
    body = json.loads(response.body)
    if path in WITHOUT_HEADER:
        assert body == {}
    else:
        assert body["header"]["member_id"] == str(service.member_id)


def test_all_etcd_paths_are_served():
    assert set(unary_calls(FakeService())) >= {
        prefix + path for prefix in ("/v3", "/v3beta") for path in PATHS
    }


def test_malformed_body_is_rejected_before_the_service_call():
    service = FakeService()
    assert call(service, "/v3/kv/put", b'{"key":').status == 400
    assert service.calls == []


def test_service_error_keeps_its_code_and_message():
    service = FakeService()
    response = call(service, "/v3/kv/put", b"{}")
    text = "etcdserver: key is not provided"
    assert response.status == 400
    assert json.loads(response.body) == {"error": text, "message": text, "code": 3}


def test_long_response_is_sliced():
    service = FakeService()
    service.items = {
        b"%06d" % n: KeyValue(b"%06d" % n, n + 1, n + 1, 1, b"v") for n in range(SLICE_RECORDS + 1)
    }
    response = call(service, "/v3/kv/range", b'{"key":"AA==","range_end":"AA=="}')
    items = list(service.items.values())
    assert response.body == b""
    assert b"".join(response.slices) == encode(
        RangeResponse(service.header(), items, False, len(items))
    )


def test_json_values_per_request_are_bounded():
    calls = unary_calls(FakeService(), values_max=20)
    body = b'{"success":[' + b",".join([b"{}"] * 20) + b"]}"
    for path in ("/v3/kv/txn", "/v3/lease/grant"):
        assert "more than 20" in reply_to(calls[path], body).message


def test_expired_deadline_fails_after_decoding():
    service = FakeService()
    put = unary_calls(service)["/v3/kv/put"]
    late = CallContext(timeout_seconds=0.0)
    assert reply_to(put, b'{"key":"YQ=="}', late) == ErrorKind.DEADLINE_EXCEEDED.error()
    assert isinstance(reply_to(put, b"{", late), Malformed)
    assert service.calls == []


@pytest.mark.parametrize("code", Code)
def test_each_code_has_a_status_and_reason(code):
    assert reason(HTTP_STATUS[code])


@pytest.mark.parametrize("kind", [kind for kind in ErrorKind if kind.message])
def test_each_error_is_readable_by_old_and_new_clients(kind):
    response = error_response(kind.error())
    is_overload = kind is ErrorKind.TOO_MANY_REQUESTS
    assert response.status == (429 if is_overload else HTTP_STATUS[kind.code])
    body = json.loads(response.body)
    assert body == {"error": kind.message, "message": kind.message, "code": kind.code}
    line = json.loads(stream_error_line(kind.error()))["error"]
    assert (line["grpc_code"], line["code"], line["message"]) == (
        kind.code,
        kind.code,
        kind.message,
    )
    assert line["http_code"] == response.status
    assert line["http_status"] == reason(response.status)


def test_hint_is_separate_from_the_message():
    hint = "--max-request-bytes allows 1000"
    body = json.loads(error_body(Code.INVALID_ARGUMENT, "etcdserver: request is too large", hint))
    assert body["message"] == "etcdserver: request is too large"
    (detail,) = body["details"]
    assert detail["message"] == hint
    error = KvError(Code.INVALID_ARGUMENT, "refused", hint=hint)
    assert json.loads(stream_error_line(error))["error"]["details"] == [detail]


def test_golden_errors():
    assert error_body(Code.NOT_FOUND, "Not Found") == (
        b'{"error":"Not Found","message":"Not Found","code":5}'
    )
    assert stream_error_line(ErrorKind.NO_LEADER.error()) == (
        b'{"error":{"grpc_code":14,"http_code":503,"message":"etcdserver: no leader",'
        b'"http_status":"Service Unavailable","code":14}}\n'
    )


def test_www_authenticate_has_the_reason_without_header_injection():
    response = error_response(KvError(Code.UNAUTHENTICATED, "bad\r\ntoken"))
    assert response.status == 401
    assert response.head.endswith(b"WWW-Authenticate: bad token\r\n")


def test_http_status_error_sets_status_and_headers():
    response = error_response(HttpStatusError(405, Code.UNIMPLEMENTED, "no", b"Allow: GET\r\n"))
    assert (response.status, response.head) == (405, V3_HEAD + b"Allow: GET\r\n")


def test_long_lists_are_decoded_in_slices_with_the_same_result_and_errors():
    body = b'{"rollout": {"changes": [{"hint": "json"}, {"key": "YQ=="}, {"deleted": true}]}}'
    budget = CountedBudget(1)
    work = decode_sliced(t.RolloutStartRequest, body, 100, budget)
    next(work)
    assert finish(work, budget) == decode(t.RolloutStartRequest, body)
    invalid = decode_sliced(t.RolloutStartRequest, body.replace(b"true", b"1"), 100, budget)
    with pytest.raises(Malformed, match=r"rollout\.changes\[2\]\.deleted"):
        finish(invalid, budget)


@pytest.mark.parametrize("kind", ErrorKind)
def test_client_gets_the_kind_of_each_error(kind):
    response = error_response(kind.error())
    assert kind.matches(error_from_response(response.status, response.body, safe=True))
