"""Tests for blocking calls, server streams, plain paths, and host and origin allowlists."""

import asyncio
import json
import logging
import re

import pytest

from kvstore.member.server.connection_limit import MONITORING_RESERVE
from kvstore.member.server.cors import AccessRules
from kvstore.types import KeyValue
from tests.e2e.sockets import SECONDS, post, request, serving
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops

TOO_LATE = (504, 4, "context deadline exceeded")

LOCK = post("/v3/lock/lock", b'{"name":"YQ=="}')
PUT = post("/v3/kv/put", b'{"key":"YQ==","value":"Yg=="}')

# --- Blocking calls -------------------------------------------------------------------------------


async def test_lock_responds_when_acquired_and_connection_is_reusable():
    async with serving() as rig:
        rig.service.held = []
        connection = await rig.connect()
        connection.send(LOCK)
        await until(lambda: rig.service.held)
        rig.service.held.pop()()
        assert (await connection.read_response()).json["key"] == "YS80ZA=="
        rig.service.held = None
        connection.send(PUT)
        assert (await connection.read_response()).status == 200
        assert rig.service.left == []


@pytest.mark.parametrize("behind", [b"", PUT, PUT * 3])
@pytest.mark.parametrize("path", ["lock/lock", "election/campaign"])
async def test_disconnect_cancels_blocking_call(path, behind):
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(PUT)
        assert (await connection.read_response()).status == 200
        rig.service.held = []
        # The request pipelined behind it never runs.
        connection.send(post(f"/v3/{path}", b'{"name":"YQ=="}') + behind)
        await until(lambda: rig.service.held)
        connection.close()
        await until(lambda: rig.service.left == [path.split("/")[1]])
        rig.service.held[0]()
        assert len(rig.service.calls) == 2
        assert rig.counters.internal_errors == 0


async def test_blocking_call_times_out():
    async with serving() as rig:
        rig.service.held = []
        response = await rig.fetch(post("/v3/lock/lock", b"{}", "Grpc-Timeout: 20m"))
        assert response.error == TOO_LATE
        assert rig.service.left == ["lock"]


@pytest.mark.parametrize(
    ("raw", "error"),
    [
        (post("/v3/kv/put", b'{"key":"YQ=="}', "Grpc-Timeout: 1n"), TOO_LATE),
        (post("/v3/watch", b"{}", "Grpc-Timeout: -1S"), TOO_LATE),
        (request("PUT", "/v1/kv/a", b"", "Grpc-Timeout: 1n"), TOO_LATE),
        (
            post("/v3/kv/put", b"x", "Grpc-Timeout: 1n"),
            (400, 3, "invalid JSON: Expecting value: line 1 column 1 (char 0)"),
        ),
    ],
)
async def test_call_with_expired_deadline_fails_without_effect(raw, error):
    async with serving() as rig:
        assert (await rig.fetch(raw)).error == error
        assert (rig.service.calls, rig.service.watches) == ([], [])


async def test_shutdown_ends_blocking_calls():
    async with serving() as rig:
        rig.service.held = []
        connection = await rig.connect()
        connection.send(LOCK)
        await until(lambda: rig.service.held)
        async with asyncio.timeout(SECONDS):
            stopped = asyncio.create_task(rig.server.stop(2 * SECONDS))
            assert (await connection.read_response()).error == (
                503,
                14,
                "etcdserver: server stopped",
            )
            await stopped
        assert rig.service.left == ["lock"]


@pytest.mark.parametrize(
    ("version", "code"), [(b"3.5", None), (b"3.\xff", 3), ("ä".encode(), None)]
)
async def test_client_api_version_must_be_text(version, code):
    async with serving() as rig:
        raw = PUT.replace(
            b"Host: ", b"Grpc-Metadata-Client-Api-Version: " + version + b"\r\nHost: "
        )
        body = (await rig.fetch(raw)).json
        assert body.get("code") == code
        if code is not None:
            assert body["message"] == "etcdserver: invalid client api version"


# --- Server streams -------------------------------------------------------------------------------


async def test_observe_sends_one_line_per_leader():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(post("/v3/election/observe", b'{"name":"ZQ=="}'))
        assert (await connection.head()).headers["transfer-encoding"] == "chunked"
        lines = [chunk async for chunk in connection.chunks()]
        assert all(line.endswith(b"}\n") for line in lines)
        assert [json.loads(line)["result"]["kv"]["value"] for line in lines] == ["b25l", "dHdv"]
        ((name, received),) = rig.service.calls
        assert (name, received.name) == ("observe", b"e")
        connection.send(PUT)
        assert (await connection.read_response()).status == 200


async def test_observe_ends_on_disconnect():
    async with serving() as rig:
        rig.service.held = []
        connection = await rig.connect()
        connection.send(post("/v3/election/observe", b"{}"))
        await connection.head()
        await connection.chunk()
        assert rig.service.left == []
        connection.close()
        await until(lambda: rig.service.left == ["observe"])


async def test_observe_does_not_wait_for_end_of_body():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(
            b"POST /v3/election/observe HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
            b'2\r\n{"\r\n'
        )
        await until(lambda: rig.counters.requests == 1)
        connection.send(b'e\r\nname":"ZQ=="} \r\n')
        await connection.head()
        assert b"result" in await connection.chunk()


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (b"null", "proto: unexpected token null"),
        (b"[]", "proto: unexpected token ["),
        (b'{"name":"ZQ=="', "invalid JSON: Expecting ',' delimiter: line 1 column 15 (char 14)"),
        (b'{"name":5}', "proto: invalid value for bytes field name: 5"),
    ],
)
async def test_malformed_request_is_rejected_before_stream_opens(body, message):
    async with serving() as rig:
        response = await rig.fetch(post("/v3/election/observe", body))
        assert response.error == (400, 3, message)
        assert rig.service.calls == []


async def test_snapshot_sends_one_line_per_chunk():
    async with serving() as rig:
        for body in (b"", b"{}"):
            response = await rig.fetch(post("/v3/maintenance/snapshot", body))
            lines = [json.loads(line)["result"] for line in response.body.splitlines()]
            assert [line.get("remaining_bytes") for line in lines] == ["2", "1", None]
            assert [line["blob"] for line in lines] == ["Ag==", "AQ==", "AA=="]
            assert response.status == 200


# --- Plain paths ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("raw", "status", "body"),
    [
        (request("GET", "/livez"), 200, b"ok\n"),
        (request("GET", "/readyz"), 200, b"ok\n"),
        (request("GET", "/livez?verbose"), 200, b"[+]serializable_read ok\nok\n"),
        (request("GET", "/readyz/non_learner?verbose"), 200, b"[+]non_learner ok\nok\n"),
        (request("GET", "/readyz/nothing"), 404, b"404 page not found\n"),
        (request("GET", "/readyz/"), 404, b"404 page not found\n"),
        (request("GET", "/livez/non_learner"), 404, b"404 page not found\n"),
        (request("POST", "/livez", b""), 405, b"Method Not Allowed\n"),
        (request("GET", "/debug/vars"), 200, b'{"version":"3.7.1","metrics":{"up":1.0}}'),
        (request("PUT", "/debug/vars", b""), 405, b"Method Not Allowed\n"),
    ],
)
async def test_plain_paths(raw, status, body):
    async with serving() as rig:
        response = await rig.fetch(raw)
        assert (response.status, response.body) == (status, body)


@pytest.mark.parametrize("path", ["/health", "/version", "/livez", "/readyz/non_learner"])
async def test_head_differs_from_get_as_in_etcd(path):
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(request("HEAD", path))
        response = await connection.read_response("HEAD")
        assert (response.status, response.headers["allow"]) == (405, "GET")
        connection.send(request("HEAD", "/metrics"))
        assert (await connection.read_response("HEAD")).status == 200


async def test_openapi_document_is_served():
    async with serving() as rig:
        response = await rig.fetch(request("GET", "/openapi.json"))
        assert response.headers["content-type"] == "application/json"
        assert response.json["openapi"].startswith("3.1")
        assert response.json["info"]["version"] == "3.7.1"


async def test_metrics_urls_serve_only_metrics_and_health():
    async with serving() as rig:
        await rig.server.start([], ["http://localhost:0"])
        rig.port = rig.addresses[1][1]
        for path in ("/metrics", "/health", "/livez", "/readyz", "/readyz/data_corruption"):
            assert (await rig.fetch(request("GET", path))).status == 200
        for raw in (PUT, request("GET", "/version"), request("GET", "/openapi.json")):
            assert (await rig.fetch(raw)).status == 404
        assert rig.service.calls == []


async def test_metrics_urls_have_a_reserve_at_the_connection_limit():
    async with serving(max_connections=1) as rig:
        await rig.server.start([], ["http://localhost:0"])
        connections = [await rig.connect()]
        await until(lambda: rig.connection_limit.open == 1)
        assert (await (await rig.connect()).read_response()).status == 503

        rig.port = rig.addresses[1][1]
        for _ in range(MONITORING_RESERVE):
            probe = await rig.connect()
            connections.append(probe)
            probe.send(request("GET", "/livez"))
            assert (await probe.read_response()).status == 200
        assert (await (await rig.connect()).read_response()).status == 503
        assert rig.connection_limit.rejected == 2
        probe = connections[-1]
        probe.send(request("GET", "/readyz"))
        assert b"[-]connections failed" in (await probe.read_response()).body
        probe.send(request("GET", "/readyz?exclude=connections"))
        assert (await probe.read_response()).status == 200

        for connection in connections:
            connection.close()
        await until(lambda: rig.connection_limit.open == 0)


async def test_server_bug_is_counted_on_metrics_urls(caplog):
    async with serving() as rig:
        await rig.server.start([], ["http://localhost:0"])
        rig.port = rig.addresses[1][1]
        rig.service.failing = None
        with caplog.at_level(logging.CRITICAL, "kvstore.api"):
            response = await rig.fetch(request("GET", "/livez"))
        assert response.error == (500, 13, "kvstore: internal error")
        assert rig.counters.internal_errors == 1
        assert (await rig.fetch(request("GET", "/metrics"))).status == 200


# --- Permissions ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("db.local", 200),
        ("DB.local:2379", 200),
        ("[::1]:2379", 200),
        ("evil.example", 421),
        ("[::2", 421),
        ("", 421),
    ],
)
async def test_only_allowed_hosts_are_served(host, status):
    async with serving(AccessRules(hosts="db.local, ::1")) as rig:
        raw = re.sub(rb"Host: \S*", f"Host: {host}".encode(), PUT)
        response = await rig.fetch(raw)
        assert response.status == status
        if status == 421:
            assert b"--host-whitelist" in response.body
            assert rig.service.calls == []


@pytest.mark.parametrize(
    ("origin", "allowed"),
    [("http://a.example", "http://a.example"), ("http://b.example", None), (None, None)],
)
async def test_only_allowed_origins_can_read(origin, allowed):
    async with serving(AccessRules(origins="http://a.example,http://c.example")) as rig:
        rig.service.items = {b"%d" % n: KeyValue(b"%d" % n, 1, 1, 1, b"v") for n in range(1000)}
        lines = () if origin is None else (f"Origin: {origin}",)
        body = b'{"key":"AA==","range_end":"AA=="}'
        for raw in (
            post("/v3/kv/put", b"{}", *lines),
            post("/v3/kv/range", body, *lines),
            post("/v3/election/observe", b"{}", *lines),
            request("GET", "/version", None, *lines),
            request("OPTIONS", "/v3/kv/put", None, *lines),
        ):
            response = await rig.fetch(raw)
            assert response.headers.get("access-control-allow-origin") == allowed
            assert ("access-control-allow-methods" in response.headers) is (allowed is not None)
