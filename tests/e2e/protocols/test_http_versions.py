"""HTTP/1.1 and HTTP/2 get the same responses, limits, host rules and callers."""

import asyncio
from typing import Any

import pytest

from kvstore.member.server.cors import AccessRules
from kvstore.member.server.json_streams import UNREAD_BYTES_MAX
from kvstore.shared.http.h2.frames import ErrorCode
from tests.e2e.protocols.sample_calls import PUT, STREAM, UNARY
from tests.e2e.sockets import CONNECTIONS, KIB, post, request, serving
from tests.support.waiting import until

CHUNKED = "Transfer-Encoding: chunked"
FRAMING = ("date", "connection", "transfer-encoding", "content-length")
REQUESTS = {
    **{name: raw for name, (raw, _) in UNARY.items() if name not in ("close", "HTTP/1.0")},
    "too large": request("PUT", "/v1/kv/a", None, f"Content-Length: {64 * KIB * KIB}"),
    "empty": request("PUT", "/v1/kv/a", b""),
    "message": request("PUT", "/v1/kv/a", b"v", "X-Kvstore-Message: why"),
    "unencoded query": request("GET", "/v1/kv/a?prefix&X").replace(b"&X", "&after=é".encode(), 1),
    "malformed watch": post("/v3/watch", b"{"),
    "stream": STREAM,
    "malformed stream": post("/v3/lease/keepalive", b"{"),
    "expired stream": post("/v3/watch", b"{}", "Grpc-Timeout: 1n"),
    "stream to another host": STREAM.replace(b"localhost", b"other"),
    "console": request("GET", "/ui/"),
    "console redirect": request("GET", "/ui"),
    "console session": request("PATCH", "/ui/session"),
    "console upload": post("/ui/session", None, CHUNKED) + b"1\r\n{\r\n0\r\n\r\n",
}
both_versions = pytest.mark.parametrize("version", CONNECTIONS)


async def test_both_versions_give_the_same_calls_and_responses():
    outcomes: dict[str, Any] = {version: {} for version in CONNECTIONS}
    for version, outcome in outcomes.items():
        access = AccessRules(hosts="localhost", origins="http://other")
        async with serving(access, version=version) as rig:
            for name, raw in REQUESTS.items():
                await rig.fetch(PUT)
                response = await rig.fetch(raw)
                headers = {
                    key: text for key, text in response.headers.items() if key not in FRAMING
                }
                outcome[name] = response.status, headers, response.body
            outcome["calls"] = rig.service.calls
            outcome["callers"] = [(it.token, it.address, it.message) for it in rig.service.callers]
            assert (rig.counters.relayed, rig.counters.internal_errors) == (4, 0)
    assert outcomes["2"] == outcomes["1.1"]


@both_versions
async def test_late_body_gets_408(version):
    async with serving(version=version, body_seconds=0.05) as rig:
        response = await rig.fetch(request("PUT", "/v1/kv/a", b"value")[:-1])
        assert response.error[::2] == (408, "timed out reading the request body")


@both_versions
async def test_watch_is_unbuffered_outlives_the_body_timeout_and_ends_with_its_client(version):
    create = b'{"create_request":{"key":"YQ=="}}'
    async with serving(version=version, body_seconds=0.05) as rig:
        connection = await rig.connect()
        connection.send(post("/v3/watch", None, CHUNKED) + b"%x\r\n%b\r\n" % (len(create), create))
        assert (await connection.head()).headers["x-accel-buffering"] == "no"
        assert b'"created":true' in await connection.chunk()
        await asyncio.sleep(0.2)
        assert rig.counters.streams_open == 1
        connection.close()
        await until(lambda: rig.counters.streams_open == 0)


@both_versions
@pytest.mark.parametrize("target", ["a?watch", "?search=text"])
async def test_rest_streams_are_unbuffered(version, target):
    async with serving(version=version) as rig:
        connection = await rig.connect()
        connection.send(request("GET", f"/v1/kv/{target}"))
        assert (await connection.head()).headers["x-accel-buffering"] == "no"


@both_versions
async def test_stream_resumes_reading_after_its_backlog(version):
    body = (b'{"ID":"5"}' + b" " * UNREAD_BYTES_MAX) * 8
    async with serving(version=version) as rig:
        response = await rig.fetch(post("/v3/lease/keepalive", body))
        assert response.body.count(b'{"result":') == 8


async def test_empty_frame_after_a_length_of_zero_does_not_repeat_the_call():
    async with serving(version="2") as rig:
        rig.service.held = []
        connection = await rig.connect()
        head = {":method": "PUT", ":scheme": "http", ":path": "/v1/kv/a", ":authority": "h"}
        connection.stream = 1
        connection.h2.send_headers(1, [*head.items(), ("content-length", "0")])
        connection.send_body(b"", is_last=True)
        connection.send(request("GET", "/version"))
        await connection.read_response()
        assert len(rig.service.held) == 1


async def test_reset_cancels_only_its_own_request():
    async with serving(version="2") as rig:
        connection = await rig.connect()
        for _ in range(2):
            connection.send(request("GET", "/v1/kv/a?watch"))
            await connection.head()
        connection.h2.reset_stream(1, ErrorCode.CANCEL)
        connection.send(request("GET", "/version"))
        assert (await connection.read_response()).status == 200
        await until(lambda: [watch.closed for watch in rig.service.watches] == [True, False])
