"""Tests for HTTP/1 edge cases: old versions, broken framing and closed sockets."""

import asyncio
import json

import pytest

from kvstore.member.server.cors import AccessRules
from kvstore.member.server.server import NO_RULES
from tests.e2e.sockets import post, request, serving
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops

PUT = post("/v3/kv/put", b'{"key":"YQ==","value":"Yg=="}')
STREAM = post("/v3/lease/keepalive", b'{"ID":"5"}{"ID":"6"}')
CHUNKED = b"Host: x\r\nTransfer-Encoding: chunked\r\n\r\n"


async def test_malformed_chunked_body_is_rejected_without_effect():
    async with serving(linger_seconds=0.05) as rig:
        connection = await rig.connect()
        connection.send(b"PUT /v1/kv/a HTTP/1.1\r\n" + CHUNKED + b"5\r\nhel")
        await until(lambda: rig.counters.requests == 1)
        connection.send(b"lo\r\nnot a size\r\n")
        response = await connection.read_response()
        assert response.status == 400
        assert "malformed" in response.json["message"]
        assert await connection.is_closed()
        assert rig.service.calls == []


@pytest.mark.parametrize(
    "start",
    [b"PUT /v1/kv/a", b"POST /v3/kv/put", b"POST /v3/watch", b"POST /missing", b"GET /version"],
)
@pytest.mark.parametrize("rest", [b"zz\r\n", b"1\r\nabc\r\n", b"0\r\nbad trailer\r\n\r\n"])
async def test_a_malformed_chunk_is_not_logged_as_a_server_error(start, rest, caplog):
    caplog.set_level("WARNING")
    async with serving(linger_seconds=0.05) as rig:
        connection = await rig.connect()
        connection.send(start + b" HTTP/1.1\r\n" + CHUNKED + b"1\r\n{\r\n")
        await until(lambda: rig.counters.requests == 1)
        connection.send(rest)
        await connection.reader.read()
        assert rig.service.calls == []
    assert caplog.messages == []


async def test_http10_streams_end_with_their_connection():
    async with serving() as rig:
        raw = post("/v3/lease/keepalive", b'{"ID":"5"}{"ID":"6"}').replace(b"/1.1", b"/1.0")
        response = await rig.fetch(raw)
        assert "transfer-encoding" not in response.headers
        lines = [json.loads(line)["result"]["ID"] for line in response.body.splitlines()]
        assert lines == ["5", "6"]


async def test_stream_sends_100_continue():
    async with serving() as rig:
        connection = await rig.connect()
        body = b'{"ID":"5"}'
        raw = post("/v3/lease/keepalive", body, "Expect: 100-continue")
        connection.send(raw.removesuffix(body))
        assert (await connection.head()).status == 100
        connection.send(body)
        response = await connection.read_response()
        assert json.loads(response.body)["result"]["ID"] == "5"


async def test_keep_alive_with_truncated_body_ends_and_cleans_up():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(b"POST /v3/lease/keepalive HTTP/1.1\r\n" + CHUNKED)
        connection.send(b'a\r\n{"ID":"5"}\r\n')
        await connection.head()
        assert json.loads(await connection.chunk())["result"]["ID"] == "5"
        connection.send(b"zz\r\n")
        await until(lambda: rig.counters.streams_open == 0)


@pytest.mark.parametrize("put", [PUT, request("PUT", "/v1/kv/a", b"b")])
async def test_request_in_transit_at_shutdown_gets_response(put):
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(put)
        assert (await connection.read_response()).status in (200, 201)
        stopped = asyncio.create_task(rig.server.stop(2.0))
        await asyncio.sleep(0)
        connection.send(put)
        response = await connection.read_response()
        assert (response.status, response.headers["connection"]) == (200, "close")
        await stopped


async def test_no_stream_starts_during_shutdown():
    async with serving() as rig:
        rig.service.held = []
        connection = await rig.connect()
        put = post("/v3/kv/put", b'{"key":"YQ=="}')
        connection.send(put)
        await until(lambda: rig.service.held)
        late = await rig.connect()
        late.send(put)
        await until(lambda: len(rig.service.held) == 2)
        # Both requests are in flight, and the second has a stream pipelined behind it.
        late.send(post("/v3/watch", b"{}"))
        stopped = asyncio.create_task(rig.server.stop(2.0))
        await asyncio.sleep(0)
        for respond in rig.service.held:
            respond()
        for client in (connection, late):
            response = await client.read_response()
            assert (response.status, response.headers["connection"]) == (200, "close")
            assert await client.is_closed()
        await stopped
        assert rig.service.watches == []


@pytest.mark.parametrize(
    "access", [NO_RULES, AccessRules(hosts="x")], ids=["all names", "one name"]
)
async def test_bare_lf_is_accepted_but_mixed_line_endings_are_not(access):
    async with serving(access) as rig:
        raw = b'POST /v3/kv/put HTTP/1.1\nHost: x\nContent-Length: 14\n\n{"key":"YQ=="}'
        response = await rig.fetch(raw)
        assert (response.status, response.headers["connection"]) == (200, "close")
        assert (await rig.fetch(b"GET /health HTTP/1.0\nHost: x\n\n")).status == 200
        put = post("/v3/kv/put", b'{"key":"YQ=="}')
        for mixed in (b"GET /health HTTP/1.1\r\nHost: x\n\r\n", raw.replace(b"\n", b"\r\n", 1)):
            assert (await rig.fetch(mixed)).status == 400
            # Also when pipelined behind another request.
            connection = await rig.connect()
            connection.send(put.replace(b"localhost", b"x"))
            assert (await connection.read_response()).status == 200
            connection.send(mixed)
            assert (await connection.read_response()).status == 400
        assert len(rig.service.calls) == 3


async def test_connection_close_is_honored():
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(request("GET", "/version", None, "Connection: close"))
        response = await connection.read_response()
        assert (response.status, response.headers["connection"]) == (200, "close")
        assert await connection.is_closed()


async def test_concurrent_clients_get_their_own_responses():
    async with serving() as rig:

        async def one(number):
            connection = await rig.connect()
            for turn in range(5):
                value = b"%d of %d" % (turn, number)
                connection.send(request("PUT", f"/v1/kv/k{number}", value))
                assert (await connection.read_response()).status in (200, 201)
                connection.send(request("GET", f"/v1/kv/k{number}"))
                assert (await connection.read_response()).body == value

        await asyncio.gather(*[one(number) for number in range(40)])
        assert rig.connection_limit.open == 40


@pytest.mark.parametrize("raw_request", [PUT, STREAM], ids=["fast path", "aiohttp"])
async def test_idle_connection_stays_open_but_partial_head_times_out(raw_request):
    async with serving(idle_seconds=0.1, head_seconds=0.1) as rig:
        connection = await rig.connect()
        connection.send(raw_request)
        assert (await connection.read_response()).status == 200
        await asyncio.sleep(0.3)
        connection.send(raw_request)
        assert (await connection.read_response()).status == 200
        connection.send(b"POST /v3/kv/p")
        assert (await connection.read_response()).status == 408


@pytest.mark.parametrize("raw_request", [PUT, STREAM], ids=["fast path", "aiohttp"])
async def test_idle_connection_is_closed_when_slots_are_scarce(raw_request):
    async with serving(idle_seconds=0.1, max_connections=1) as rig:
        connection = await rig.connect()
        connection.send(raw_request)
        assert (await connection.read_response()).status == 200
        assert await connection.is_closed()
