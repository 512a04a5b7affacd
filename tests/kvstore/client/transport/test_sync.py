"""Retries, failover and unknown outcomes in the synchronous transport."""

import re
import socket
import ssl
from types import SimpleNamespace

import msgspec
import pytest

from kvstore.client import Client, UnreachableError, prefix_end
from kvstore.client.transport import pool as endpoint
from kvstore.client.transport.error_text import describe_error, is_tls_error
from kvstore.client.transport.pool import BlockingConnection
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import run
from kvstore.errors import UNCONFIRMED_HINT, Code, ErrorKind, KvError, UnknownOutcomeError
from kvstore.types import (
    AlarmAction,
    AlarmMember,
    AlarmRequest,
    AlarmType,
    PutRequest,
    RangeRequest,
    WatchRequest,
    calls,
)

A = "http://a:1"
B = "http://b:1"
OK = '{"header":{"revision":"7"}}'


def error_body(kind: ErrorKind) -> str:
    return f'{{"error":"{kind.message}","code":{kind.code},"message":"{kind.message}"}}'


@pytest.fixture
def client(script):
    with Client([A, B], timeout=5) as found:
        found.transport._pause = lambda seconds: None
        yield found


def test_connection_is_reused(client, script, http_response):
    script.on(A, http_response(OK), http_response(OK))
    assert client.put(b"k", b"v").header.revision == 7
    client.put(b"k", b"v")
    assert script.requests == [(A, "/v3/kv/put", b'{"key":"aw==","value":"dg=="}')] * 2


def test_client_fails_over_and_stays_on_the_new_endpoint(client, script, http_response):
    script.on(B, http_response(OK), http_response(OK))
    client.put(b"k", b"v")
    script.on(A, http_response(OK))
    client.put(b"k", b"v")
    assert [url for url, _, _ in script.requests] == [B, B]
    script.connections.clear()


def test_unreachable_cluster_fails_immediately_with_each_endpoints_reason(client, script):
    with pytest.raises(UnreachableError) as caught:
        client.put(b"k", b"v")
    assert str(caught.value) == (
        "no endpoint could be reached "
        "(http://a:1: Connection refused; http://b:1: Connection refused)"
    )
    assert not isinstance(caught.value, UnknownOutcomeError)


@pytest.mark.parametrize("endpoints", [None, "127.0.0.1:2379", ["http://127.0.0.1:2379"]])
def test_local_cluster_hint_appears_only_for_the_default_endpoint(script, endpoints):
    with Client(endpoints) as client, pytest.raises(UnreachableError) as caught:
        client.get("k")
    assert "(http://127.0.0.1:2379: Connection refused)" in str(caught.value)
    assert ("kvstore cluster" in str(caught.value)) is (endpoints is None)


def test_untried_endpoint_is_listed_in_the_error(monkeypatch, script):
    now = iter([0.0, 0.0, 9.0])
    transport = Transport([A, B], 5.0, clock=lambda: next(now))
    monkeypatch.setattr(Transport, "_attempt", lambda *_, safe: fail())

    def fail():
        raise UnreachableError(Code.UNAVAILABLE, f"{A}: timed out")

    with pytest.raises(UnreachableError, match="b:1: not tried before the timeout"):
        transport.call("/x", b"", safe=True)


def test_endpoints_may_be_a_comma_separated_string():
    with Client("a:1, http://b:2") as client:
        assert [found.url for found in client.transport.endpoints] == ["http://a:1", "http://b:2"]


def test_write_without_a_response_has_an_unknown_outcome_and_is_not_retried(
    client, script, http_response
):
    script.on(A, script.close)
    script.on(B, http_response(OK))
    with pytest.raises(UnknownOutcomeError, match="may or may not"):
        client.put(b"k", b"v")
    assert len(script.requests) == 1


@pytest.mark.parametrize(
    ("row", "message", "path", "attempts"),
    [
        (calls.RANGE, RangeRequest(b"k"), "/v3/kv/range", 2),
        (calls.PUT, PutRequest(b"k"), "/v3/kv/put", 1),
        (calls.ALARM, AlarmRequest(AlarmAction.GET), "/v3/maintenance/alarm", 2),
        (calls.ALARM, AlarmRequest(AlarmAction.DEACTIVATE), "/v3/maintenance/alarm", 1),
    ],
    ids=["safe", "unsafe", "read-only request", "writing request"],
)
def test_row_decides_the_path_and_whether_a_call_is_retried(
    client, script, http_response, row, message, path, attempts
):
    script.on(A, script.close)
    script.on(B, http_response(OK))
    if attempts == 1:
        with pytest.raises(UnknownOutcomeError):
            client.call(row, message)
    else:
        assert isinstance(client.call(row, message), row.response)
    assert [sent for _, sent, _ in script.requests] == [path] * attempts


def test_write_that_is_declared_idempotent_is_retried(client, script, http_response):
    script.on(A, script.close)
    script.on(B, http_response(OK))
    response = run(client.transport.invoke(calls.PUT, PutRequest(b"k"), idempotent=True))
    assert response.header.revision == 7


def test_call_rejects_a_stream(client):
    with pytest.raises(ValueError, match="Watch is a stream"):
        client.call(calls.WATCH, WatchRequest())


def test_server_that_never_responded_gets_a_tls_hint(client, script, http_response):
    script.on(A, script.close)
    with pytest.raises(UnknownOutcomeError, match="the URL must start with https://"):
        client.put(b"k", b"v")
    script.on(B, http_response(OK), script.close)
    client.put(b"k", b"v")
    with pytest.raises(UnknownOutcomeError) as caught:
        client.put(b"k", b"v")
    assert "https://" not in str(caught.value)


def test_server_without_tls_is_reported():
    error = ssl.SSLZeroReturnError(6, "TLS/SSL connection has been closed (EOF) (_ssl.c:992)")
    assert describe_error(error) == "TLS error: TLS/SSL connection has been closed (EOF)"


def test_handshake_timeout_gets_no_advice_about_certificates():
    message = describe_error(TimeoutError("_ssl.c:975: The handshake operation timed out"))
    assert message == "no response to the TLS handshake (the server is frozen, or does not use TLS)"
    assert not is_tls_error(message)


def test_read_without_a_response_fails_over(client, script, http_response):
    script.on(A, script.close)
    script.on(B, http_response(OK))
    assert client.get(b"k").header.revision == 7
    assert [url for url, _, _ in script.requests] == [A, B]


def test_idle_connection_closed_by_the_server_causes_no_unknown_outcome(
    client, script, http_response
):
    script.on(A, http_response(OK), script.silence)
    client.put(b"k", b"v")
    far = script._sockets[0]
    far.shutdown(2)
    script.on(A, http_response(OK))
    client.put(b"k", b"v")
    assert [url for url, _, _ in script.requests] == [A, A]


def test_frozen_member_costs_a_read_only_its_share_of_the_timeout(script, http_response):
    script.on(A, script.silence)
    script.on(B, http_response(OK))
    with Client([A, B], timeout=0.2) as client:
        header = client.get(b"k").header
    assert header is not None
    assert header.revision == 7


def test_write_to_a_frozen_member_has_an_unknown_outcome(script, http_response):
    script.on(A, script.silence)
    with Client([A, B], timeout=0.1) as client, pytest.raises(UnknownOutcomeError):
        client.put(b"k", b"v")


def test_next_request_starts_elsewhere_after_an_unknown_outcome(script, http_response):
    script.on(A, script.silence)
    script.on(B, http_response(OK))
    with Client([A, B], timeout=0.3) as client:
        with pytest.raises(UnknownOutcomeError):
            client.put(b"k", b"1")
        client.put(b"k", b"2")
    assert [url for url, _, _ in script.requests] == [A, B]


UNAVAILABLE_MEMBER = [ErrorKind.NOT_CAUGHT_UP, ErrorKind.REBUILDING, ErrorKind.RIGHTS_UNKNOWN]


@pytest.mark.parametrize("kind", UNAVAILABLE_MEMBER)
def test_read_fails_over_from_a_member_that_is_behind(client, script, http_response, kind):
    script.on(A, http_response(error_body(kind), 503))
    script.on(B, http_response(OK), http_response(OK))
    for _ in range(2):
        client.get(b"k", serializable=True)
    assert [url for url, _, _ in script.requests] == [A, B, B]


@pytest.mark.parametrize(
    "kind", [ErrorKind.NO_LEADER, ErrorKind.TOO_MANY_REQUESTS, *UNAVAILABLE_MEMBER]
)
def test_write_rejected_before_proposing_is_retried(client, script, http_response, kind):
    script.on(A, http_response(error_body(kind), 503))
    script.on(B, http_response(OK))
    client.put(b"k", b"v")
    assert [url for url, _, _ in script.requests] == [A, B]


@pytest.mark.parametrize(
    "kind",
    [
        ErrorKind.STOPPED,
        ErrorKind.LEADER_CHANGED,
        ErrorKind.TIMEOUT,
        ErrorKind.TIMEOUT_LEADER_FAIL,
        ErrorKind.TIMEOUT_CONNECTION_LOST,
        ErrorKind.DEADLINE_EXCEEDED,
        ErrorKind.CANCELED,
    ],
)
def test_error_that_may_follow_a_proposal_has_an_unknown_outcome(
    client, script, http_response, kind
):
    script.on(A, http_response(error_body(kind), 503))
    with pytest.raises(UnknownOutcomeError) as caught:
        client.put(b"k", b"v")
    assert caught.value == kind.error()


def test_proxy_error_without_json_has_an_unknown_outcome(client, script, http_response):
    script.on(A, http_response("bad gateway", 502))
    with pytest.raises(UnknownOutcomeError, match="bad gateway"):
        client.put(b"k", b"v")


@pytest.mark.parametrize(
    ("kind", "status"),
    [(ErrorKind.EMPTY_KEY, 400), (ErrorKind.NO_SPACE, 429), (ErrorKind.LEASE_NOT_FOUND, 404)],
)
def test_definite_error_is_not_retried(client, script, http_response, kind, status):
    script.on(A, http_response(error_body(kind), status))
    with pytest.raises(KvError) as caught:
        client.put(b"k", b"v")
    assert caught.value == kind.error()
    assert not isinstance(caught.value, UnknownOutcomeError)


def test_unknown_path_has_a_definite_outcome(client, script, http_response):
    script.on(A, http_response("404 page not found", 404))
    with pytest.raises(KvError, match="404 page not found") as caught:
        client.put(b"k", b"v")
    assert caught.value.code is Code.UNIMPLEMENTED


def test_retries_stop_at_the_timeout(monkeypatch):
    now = [0.0]

    def pause(seconds: float) -> None:
        now[0] += seconds

    transport = Transport([A, B], 2.0, clock=lambda: now[0], pause=pause)
    attempts = []

    def attempt(self, endpoint, path, body, token, seconds, shares_max, deadline, *, safe):
        attempts.append(endpoint.url)
        raise ErrorKind.NO_LEADER.error()

    monkeypatch.setattr(Transport, "_attempt", attempt)
    with pytest.raises(KvError, match="no leader"):
        transport.call("/x", b"", safe=False)
    assert now[0] <= 2.0
    assert attempts == [A, B] * (len(attempts) // 2)
    assert len(attempts) < 20


def test_keep_alive_parses_its_line_and_detects_an_expired_lease(client, script, http_response):
    script.on(
        A,
        http_response('{"result":{"ID":"5","TTL":"60"}}\n'),
        http_response('{"result":{"ID":"5"}}\n'),
        http_response('{"error":{"code":14,"message":"etcdserver: no leader"}}\n'),
        http_response("nonsense"),
    )
    assert client.lease_keep_alive(5).TTL == 60
    for kind in (ErrorKind.LEASE_NOT_FOUND, ErrorKind.NO_LEADER):
        with pytest.raises(KvError) as caught:
            client.lease_keep_alive(5)
        assert caught.value == kind.error()
    with pytest.raises(KvError, match="malformed stream response"):
        client.lease_keep_alive(5)


def test_alarm_is_listed_and_cleared_by_member_and_type(client, script, http_response):
    shown = '{"header":{},"alarms":[{"memberID":"7","alarm":"NOSPACE"}]}'
    script.on(A, http_response(shown), http_response(shown))
    (raised,) = client.alarm_list().alarms
    assert raised == AlarmMember(7, AlarmType.NOSPACE)
    assert client.alarm_disarm(raised).alarms == [raised]
    path, body = script.requests[-1][1:]
    assert path == "/v3/maintenance/alarm"
    assert msgspec.json.decode(body) == {
        "action": "DEACTIVATE",
        "memberID": 7,
        "alarm": "NOSPACE",
    }


@pytest.mark.parametrize("url", ["https://a:1/x", "http://a:1/x", "http://", "ftp://a:1"])
def test_invalid_endpoint_url_is_rejected(url):
    with pytest.raises(ValueError, match=r"expected http\(s\)://host:port"):
        Client([url])


def test_client_requires_an_endpoint():
    with pytest.raises(ValueError, match="at least one"):
        Client([])


@pytest.mark.parametrize(
    ("prefix", "end"),
    [(b"a", b"b"), (b"a\xff", b"b"), (b"a\xff\xff", b"b"), (b"\xff", b"\0"), (b"", b"\0")],
)
def test_prefix_end(prefix, end):
    assert prefix_end(prefix) == end


def test_timeout_covers_all_chunks_of_a_response(monkeypatch):
    near, far = socket.socketpair()
    wire = BlockingConnection(near, "a")
    with far:
        run(wire.send("/x", b"", {}))
        far.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 999999\r\n\r\nhalf")
        wire.allow(60)
        run(wire.status())
        times = iter([0.0, 61.0])
        monkeypatch.setattr(endpoint, "time", SimpleNamespace(monotonic=lambda: next(times)))
        with pytest.raises(TimeoutError):
            run(wire.read())
        wire.close()


def test_read_is_retried_if_its_connection_just_closed(client, script, http_response):
    script.on(A, http_response(OK), script.close)
    client.get(b"k")
    script.on(A, http_response(OK))
    client.get(b"k")
    assert [url for url, _, _ in script.requests] == [A, A, A]


@pytest.mark.parametrize("response", ["<html>Bad Gateway", '{"message": "no upstream"}', ""])
@pytest.mark.parametrize("status", [502, 503, 504])
def test_client_fails_over_from_a_proxy_whose_member_is_down(
    client, script, http_response, stream, response, status
):
    script.on(A, http_response(response, status))
    script.on(B, http_response(OK))
    client.get(b"k")
    script.on(A, http_response(response, status))
    script.on(B, stream('{"result":{"created":true}}'), script.silence)
    client.watch(b"k").close()


@pytest.mark.parametrize(
    "url",
    ["http://a:1/x", "http://a:1?x", "http://a:1#x", "ftp://a:1", "http://:1", "a:0", "a:65536",
     "a:port", "a:1,b:2", "http://"],
)  # fmt: skip
def test_invalid_endpoint_is_named_in_the_error(url):
    with pytest.raises(ValueError, match=f"invalid endpoint {re.escape(repr(url))}; expected"):
        Client([url])


def test_password_in_a_url_is_rejected_and_not_echoed():
    with pytest.raises(ValueError, match="must not contain credentials") as caught:
        Client("http://ann:secret@a:1")
    assert "secret" not in str(caught.value)


def test_read_ends_once_every_member_has_rejected_it_without_a_leader(
    client, script, http_response
):
    kind = ErrorKind.RIGHTS_UNKNOWN
    body = {"code": kind.code, "message": kind.message, "details": [{"message": UNCONFIRMED_HINT}]}
    rejection = http_response(msgspec.json.encode(body).decode(), 503)
    script.on(A, rejection, http_response(OK))
    script.on(B, rejection)
    with pytest.raises(KvError) as raised:
        client.get(b"k")
    assert raised.value.retryable
    assert [request[0] for request in script.requests] == [A, B]
