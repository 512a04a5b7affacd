"""Tests for the client-facing server over real sockets: responses, errors, limits, shutdown."""

import asyncio
import base64
import json
import logging

import pytest

from kvstore.errors import ErrorKind
from kvstore.member.api.limits import ApiLimits
from kvstore.shared.http.head_parser import HEAD_BYTES_MAX
from kvstore.types import KeyValue
from tests.e2e.sockets import KIB, SECONDS, post, request, serving
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops

# --- Responses ------------------------------------------------------------------------------------

PUT = post("/v3/kv/put", b'{"key":"YQ==","value":"Yg=="}')
GET = post("/v3/kv/range", b'{"key":"YQ=="}')
REST_GET = request("GET", "/v1/kv/a")


async def test_connection_serves_consecutive_calls():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(PUT)
        response = await connection.read_response()
        assert response.status == 200
        assert response.headers["content-type"] == "application/json"
        assert response.headers["grpc-metadata-content-type"] == "application/grpc"
        assert response.headers["access-control-allow-origin"] == "*"
        assert response.headers["date"].endswith(" GMT")
        assert "connection" not in response.headers
        # Pipelined and split at arbitrary offsets.
        for at in range(0, len(GET * 3), 7):
            connection.send((GET * 3)[at : at + 7])
        for _ in range(3):
            assert (await connection.read_response()).json["kvs"][0]["value"] == "Yg=="
        assert rig.counters.connections_accepted == 1
        assert rig.counters.responses == {200: 4}


@pytest.mark.parametrize(
    ("raw", "status", "code", "message"),
    [
        (request("GET", "/v3/kv/put"), 501, 12, "Method Not Allowed"),
        (request("GET", "/v3/watch"), 501, 12, "Method Not Allowed"),
        (post("/v3/kv/nothing", b"{}"), 404, 5, "Not Found"),
        (post("/v3/kv/put/", b"{}"), 404, 5, "Not Found"),
        (
            post("/v3/kv/put", b'{"key":'),
            400,
            3,
            "invalid JSON: Expecting value: line 1 column 8 (char 7)",
        ),
        (post("/v3/kv/put", b"{}"), 400, 3, "etcdserver: key is not provided"),
        (post("/v3/kv/put", b"{}", "Grpc-Timeout: xx"), 400, 3, "invalid grpc-timeout: xx"),
        (
            request("POST", "/v1/kv/a", b""),
            405,
            12,
            "a key supports only GET, HEAD, PUT, DELETE, OPTIONS",
        ),
        (request("GET", "/v1/kv/a"), 404, 5, "there is no such key"),
        (
            request("GET", "/v1/kv"),
            404,
            5,
            "Not Found: keys are at /v1/kv/, all at /v1/kv/?prefix",
        ),
    ],
)
async def test_errors_match_etcd_status_code_and_message(raw, status, code, message):
    async with serving() as rig:
        assert (await rig.fetch(raw)).error == (status, code, message)


@pytest.mark.parametrize(
    ("raw", "status", "body"),
    [
        (request("GET", "/health"), 200, b'{"health":"true","reason":""}'),
        (request("GET", "/health?exclude=NOSPACE"), 200, b'{"health":"true","reason":""}'),
        (request("GET", "/metrics"), 200, b"# HELP up\nup 1\n"),
        (request("PUT", "/health", b""), 405, b"Method Not Allowed\n"),
        (request("GET", "/nothing"), 404, b"404 page not found\n"),
        (request("GET", "http://localhost/metrics"), 200, b"# HELP up\nup 1\n"),
        (request("OPTIONS", "/anything"), 200, b""),
        (request("OPTIONS", "/v1/kv/a"), 200, b""),
    ],
)
async def test_other_paths(raw, status, body):
    async with serving() as rig:
        response = await rig.fetch(raw)
        assert (response.status, response.body) == (status, body)
        assert "access-control-allow-methods" in response.headers
        assert "server" not in response.headers


async def test_http10_responses_are_not_chunked():
    async with serving() as rig:
        fill(rig.service, 2000)
        body = b'{"key":"AA==","range_end":"AA=="}'
        raw = post("/v3/kv/range", body).replace(b"HTTP/1.1", b"HTTP/1.0")
        response = await rig.fetch(raw)
        assert "transfer-encoding" not in response.headers
        assert len(response.json["kvs"]) == 2000
        connection = await rig.connect()
        for _ in range(2):
            connection.send(
                request("GET", "/version", None, "Connection: keep-alive").replace(b"1.1", b"1.0")
            )
            assert (await connection.read_response()).headers["connection"] == "keep-alive"


@pytest.mark.parametrize("raw_request", [GET, REST_GET], ids=["v3", "REST"])
async def test_server_bug_returns_internal_error_and_keeps_connection(raw_request, caplog):
    async with serving() as rig:
        rig.service.items = None
        connection = await rig.connect()
        connection.send(raw_request)
        assert (await connection.read_response()).error == (500, 13, "kvstore: internal error")
        rig.service.items = {}
        connection.send(raw_request)
        assert (await connection.read_response()).status in (200, 404)
        assert rig.counters.internal_errors == 1
    assert "internal error while" in caplog.text


async def test_server_bug_ends_stream_with_error(caplog):
    async with serving() as rig:
        connection, watch = await open_watch(rig)
        with caplog.at_level(logging.CRITICAL, "kvstore.api"):
            watch.push(None)
            error = json.loads(await connection.chunk())["error"]
        assert (error["code"], error["message"]) == (13, "kvstore: internal error")
        assert await connection.chunk() == b""
        assert (watch.closed, rig.counters.internal_errors) == (True, 1)


# --- Limits ---------------------------------------------------------------------------------------


async def test_body_size_limit():
    async with serving(max_request_bytes=64 * KIB) as rig:
        bytes_max = ApiLimits(max_request_bytes=64 * KIB).raw_body_bytes_max
        response = await rig.fetch(request("PUT", "/v1/kv/a", bytes(bytes_max)))
        assert response.status == 201
        response = await rig.fetch(request("PUT", "/v1/kv/a", bytes(bytes_max + 1)))
        assert response.error == (413, 3, "etcdserver: request is too large")
        assert b"--max-request-bytes" in response.body
        assert response.headers["connection"] == "close"
        # The largest value also fits when encoded as JSON.
        value = base64.b64encode(bytes(64 * KIB)).decode()
        body = json.dumps({"key": "YQ==", "value": value}).encode()
        assert (await rig.fetch(post("/v3/kv/put", body))).status == 200


async def test_oversized_content_length_is_rejected_without_reading_body():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(
            b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n{"
        )
        response = await connection.read_response()
        assert response.error[2].startswith(
            "grpc: received message larger than max (99999999999 vs. "
        )
        assert b"--max-request-bytes" in response.body


async def test_chunked_body_is_rejected_once_over_limit():
    async with serving(max_request_bytes=1 * KIB) as rig:
        connection = await rig.connect()
        connection.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
        chunk = b"10000\r\n" + bytes(0x10000) + b"\r\n"
        for _ in range(20):
            connection.send(chunk)
        assert (await connection.read_response()).error[2] == "etcdserver: request is too large"
        small = b"5\r\nhello\r\n0\r\n\r\n"
        raw = b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + small
        assert (await rig.fetch(raw)).status == 201
        assert rig.service.items[b"a"].value == b"hello"


async def test_100_continue_is_sent_only_if_body_fits():
    async with serving(max_request_bytes=1 * KIB) as rig:
        connection = await rig.connect()
        head = (
            "PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n"
        )
        connection.send(head.format(5).encode())
        assert (await connection.head()).status == 100
        connection.send(b"hello")
        assert (await connection.read_response()).status == 201
        connection.send(head.format(10_000_000).encode())
        assert (await connection.read_response()).status == 413


async def test_incomplete_head_times_out_without_affecting_others():
    async with serving(head_seconds=0.15) as rig:
        slow = await rig.connect()
        slow.send(b"POST /v3/kv/put HTTP/1.1\r\nHost: ")
        for _ in range(5):
            slow.send(b"x")
            assert (await rig.fetch(PUT)).status == 200
        assert (await slow.read_response()).error[0] == 408
        assert await slow.is_closed()
        assert rig.counters.late_heads == 1


async def test_incomplete_body_times_out():
    async with serving(body_seconds=0.1, linger_seconds=0.05) as rig:
        slow = await rig.connect()
        slow.send(b'POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 50\r\n\r\n{"key":')
        assert (await slow.read_response()).error[:2] == (408, 4)
        assert await slow.is_closed()
        assert rig.service.calls == []


async def test_disconnect_during_body_makes_no_call():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 50\r\n\r\n{}")
        await until(lambda: rig.counters.connections_accepted == 1)
        connection.close()
        await until(lambda: rig.connection_limit.open == 0)
        assert rig.service.calls == []


async def test_response_to_disconnected_client_is_dropped():
    async with serving() as rig:
        rig.service.held = []
        connection = await rig.connect()
        connection.send(PUT)
        await until(lambda: rig.service.held)
        connection.close()
        await until(lambda: rig.connection_limit.open == 0)
        rig.service.held[0]()
        assert rig.counters.internal_errors == 0


async def test_connection_over_limit_is_rejected_until_slot_frees(caplog, monkeypatch):
    caplog.set_level(logging.INFO, "kvstore.api")
    async with serving(max_connections=2) as rig:
        first, second = await rig.connect(), await rig.connect()
        first.send(PUT)
        assert (await first.read_response()).status == 200
        await until(lambda: rig.connection_limit.open == 2)
        for _ in range(2):
            third = await rig.connect()
            assert (await third.read_response()).error == (503, 14, "too many connections")
            assert await third.is_closed()
        monkeypatch.setattr("kvstore.shared.http.listener.REJECTING_SECONDS", 60)
        source = await rig.connect()
        source.send(request("GET", "/v1/kv/a?watch", None, "Accept: text/event-stream"))
        assert await source.is_closed(), "without a response, so that it reconnects"
        first.close()
        second.close()
        await until(lambda: rig.connection_limit.open == 0)
        assert (await rig.fetch(PUT)).status == 200
        assert rig.connection_limit.rejected == 3
    messages = [text for text in caplog.messages if "new client connections" in text]
    assert messages == [
        "rejecting new client connections: 2 are open, the most that --max-connections and the "
        "open file limit allow",
        "accepting new client connections again",
    ]


@pytest.mark.parametrize(
    "raw",
    [
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\r\n\r\n",
        b"NOT HTTP AT ALL\r\n\r\n",
        b"GET / HTTP/1.1\r\nContent-Length: x\r\n\r\n",
        b"GET / HTTP/1.1\r\n" + b"X: " + b"y" * 40_000 + b"\r\n\r\n",
        b"GET /v1/kv/\xc3\x01 HTTP/1.1\r\nHost: h\r\n\r\n",
    ],
)
async def test_non_http_input_returns_400_without_logging(raw, caplog):
    async with serving() as rig:
        assert (await rig.fetch(raw)).status == 400
        assert rig.counters.malformed == 1
        assert [record for record in caplog.records if record.levelno > logging.INFO] == []


async def test_http2_is_rejected_with_explanation():
    async with serving() as rig:
        response = await rig.fetch(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0")
        assert response.status == 505
        assert "HTTP/2" in response.json["message"]


def fill(service, count, value=b"v"):
    service.items = {
        b"%06d" % n: KeyValue(b"%06d" % n, n + 1, n + 1, 1, value) for n in range(count)
    }


ALL = post("/v3/kv/range", b'{"key":"AA==","range_end":"AA=="}')
REST_ALL = request("GET", "/v1/kv/?prefix")


async def test_large_response_is_streamed_and_connection_is_reusable():
    async with serving() as rig:
        fill(rig.service, 3000)
        connection = await rig.connect()
        connection.send(ALL + GET)
        response = await connection.read_response()
        assert response.headers["transfer-encoding"] == "chunked"
        assert len(response.json["kvs"]) == 3000
        assert (await connection.read_response()).status == 200
        connection.send(request("GET", "/v1/kv/0000?prefix"))
        assert (await connection.read_response()).json["count"] == 100


@pytest.mark.parametrize(
    ("raw_request", "unencodable"),
    [(ALL, {"value": 5}), (REST_ALL, {"version": "x"})],
    ids=["v3", "REST"],
)
async def test_truncated_response_does_not_look_complete(raw_request, unencodable, caplog):
    async with serving() as rig:
        fill(rig.service, 1000)
        rig.service.items[b"000999"] = KeyValue(b"000999", 1, 1, **unencodable)
        connection = await rig.connect()
        connection.send(raw_request)
        with pytest.raises(asyncio.IncompleteReadError):
            await connection.read_response()
        assert rig.counters.internal_errors == 1
    assert caplog.records


@pytest.mark.parametrize("raw_request", [ALL, REST_ALL], ids=["v3", "REST"])
async def test_client_that_stops_reading_is_disconnected(
    raw_request,
):
    async with serving(stall_seconds=0.2) as rig:
        fill(rig.service, 300, bytes(256 * KIB))
        stuck = await rig.connect()
        stuck.writer.transport.pause_reading()
        stuck.send(raw_request)
        await until(lambda: rig.counters.requests == 1)
        assert (await rig.fetch(PUT)).status == 200
        await until(lambda: rig.connection_limit.open == 0)
        stuck.writer.transport.resume_reading()
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await stuck.read_response()
        stuck.close()


# --- Streams --------------------------------------------------------------------------------------

WATCH = b'{"create_request":{"key":"YQ=="}}'


async def open_watch(rig, raw=None):
    connection = await rig.connect()
    connection.send(raw or post("/v3/watch", WATCH))
    head = await connection.head()
    assert (head.status, head.headers["transfer-encoding"]) == (200, "chunked")
    created = json.loads(await connection.chunk())["result"]
    assert created["created"] is True
    return connection, rig.service.watches[-1]


async def test_each_watch_message_is_one_line_and_one_chunk():
    async with serving() as rig:
        connection, watch = await open_watch(rig)
        for revision in range(5, 30):
            watch.event(b"a", b"x", revision)
        for revision in range(5, 30):
            line = await connection.chunk()
            assert line.endswith(b"}\n")
            (event,) = json.loads(line)["result"]["events"]
            assert event["kv"]["mod_revision"] == str(revision)
        assert rig.counters.streams_open == 1
        connection.close()
        await until(lambda: watch.closed)


async def test_watch_accepts_requests_while_body_is_open():
    async with serving() as rig:
        raw = b"POST /v3beta/watch HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
        connection, watch = await open_watch(rig, raw + b"%x\r\n%b\r\n" % (len(WATCH), WATCH))
        connection.send(b'1a\r\n{"create_request":{"watch_\r\n')
        connection.send(b'9\r\nid":"7"}}\r\n')
        assert json.loads(await connection.chunk())["result"]["watch_id"] == "7"
        connection.close()
        await until(lambda: watch.closed)


async def test_watch_without_requests_sends_nothing():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(post("/v3/watch", b""))
        await until(lambda: rig.service.watches)
        connection.close()
        await until(lambda: rig.service.watches[0].closed)


async def test_slow_watcher_gets_all_events_without_queueing(caplog):
    # A watcher may stop reading for longer than a client with a pending response.
    async with serving(stall_seconds=0.05) as rig:
        connection, watch = await open_watch(rig)
        connection.writer.transport.pause_reading()
        watch.at_once = 1
        for revision in range(400):
            watch.event(b"a", bytes(64 * KIB), revision + 5)
        await asyncio.sleep(0.2)
        assert len(watch.waiting) > 100
        assert (await rig.fetch(PUT)).status == 200
        connection.writer.transport.resume_reading()
        for revision in range(400):
            (event,) = json.loads(await connection.chunk())["result"]["events"]
            assert event["kv"]["mod_revision"] == str(revision + 5)
        connection.close()
    assert [record for record in caplog.records if record.levelno > logging.INFO] == []


async def test_stream_error_is_status_before_first_message_and_line_after():
    async with serving() as rig:
        rig.service.fails_with = ErrorKind.NO_LEADER.error()
        response = await rig.fetch(post("/v3/watch", WATCH))
        assert (response.status, response.json["error"]["grpc_code"]) == (503, 14)
        response = await rig.fetch(post("/v3/lease/keepalive", b'{"ID":"5"}'))
        assert (response.status, response.json["error"]["message"]) == (
            503,
            "etcdserver: no leader",
        )
        rig.service.fails_with = None
        connection, watch = await open_watch(rig, post("/v3/watch", WATCH, "Grpc-Timeout: 100m"))
        error = json.loads(await connection.chunk())["error"]
        assert (error["grpc_code"], error["message"]) == (4, "context deadline exceeded")
        assert await connection.chunk() == b""
        assert watch.closed


async def test_keep_alive_responds_per_line_and_ends_with_body():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(post("/v3/lease/keepalive", b'{"ID":"5"} {"ID":6}'))
        await connection.head()
        lines = [json.loads(chunk)["result"]["ID"] async for chunk in connection.chunks()]
        assert lines == ["5", "6"]
        connection.send(post("/v3/lease/keepalive", b""))
        response = await connection.read_response()
        assert (response.status, response.body) == (200, b"")


# --- Shutdown -------------------------------------------------------------------------------------


async def test_shutdown_finishes_in_flight_requests_and_rejects_new_ones():
    async with serving() as rig:
        idle, busy, waiting = [await rig.connect() for _ in range(3)]
        idle.send(PUT)
        await idle.read_response()
        waiting.send(b"POST /v3")
        rig.service.held = []
        busy.send(PUT)
        watching, watch = await open_watch(rig)
        await until(lambda: rig.service.held)
        stopped = asyncio.create_task(rig.server.stop(2.0))
        assert await waiting.is_closed()
        error = json.loads(await watching.chunk())["error"]
        assert error["message"] == "etcdserver: server stopped"
        assert watch.closed
        with pytest.raises(OSError, match="Connect"):
            await rig.connect()
        rig.service.held[0]()
        response = await busy.read_response()
        assert (response.status, response.headers["connection"]) == (200, "close")
        await stopped
        assert await idle.is_closed()
        assert await busy.is_closed()


async def test_shutdown_is_bounded_by_grace_period():
    async with serving() as rig:
        rig.service.held = []
        connection = await rig.connect()
        connection.send(PUT)
        await until(lambda: rig.service.held)
        async with asyncio.timeout(SECONDS):
            await rig.server.stop(0.0)
        assert await connection.is_closed()


async def test_head_size_is_limited_on_a_reused_connection():
    async with serving() as rig:
        connection = await rig.connect()
        for size, status in ((HEAD_BYTES_MAX - 100, 200), (HEAD_BYTES_MAX, 431), (1, 200)):
            connection.send(request("GET", "/version", None, "X-Long: " + "v" * size))
            response = await connection.read_response()
            assert response.status == status
            if connection.reader.at_eof() or "connection" in response.headers:
                connection = await rig.connect()
        # A head that never ends must not be buffered.
        connection.send(b"GET /version HTTP/1.1\r\n" + (b"X-Long: %b\r\n" % (b"v" * KIB)) * 65)
        assert (await connection.read_response()).status == 431


async def test_grpc_over_http1_is_explained():
    async with serving() as rig:
        raw = post("/etcdserverpb.KV/Range", b"", "Content-Type: application/grpc")
        response = await rig.fetch(raw)
        assert response.status == 505
        assert "only over HTTP/2" in response.json["message"]
