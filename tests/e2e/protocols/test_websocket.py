"""Tests for WebSockets with aiohttp's client: streams, calls, tokens and closing."""

import asyncio
import contextlib
import json

import aiohttp
import pytest

from kvstore.errors import ErrorKind
from kvstore.member.server.cors import AccessRules
from kvstore.types import Event, EventType, KeyValue, WatchResponse
from tests.e2e.sockets import KIB, SECONDS, request, serving
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops

CREATE = '{"create_request":{"key":"YQ=="}}'
HANDSHAKE = ("Upgrade: websocket", "Connection: Upgrade", "Sec-WebSocket-Version: 13")
KEY = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="


@contextlib.asynccontextmanager
async def socket(rig, path, **options):
    async with (
        aiohttp.ClientSession(cookies=options.pop("cookies", None)) as session,
        session.ws_connect(f"http://127.0.0.1:{rig.port}{path}", **options) as ws,
    ):
        yield ws


async def receive(ws):
    return json.loads(await ws.receive_str(timeout=SECONDS))


async def ended(ws):
    """Return whether the connection closed without a close frame."""
    message = await ws.receive(timeout=SECONDS)
    return message.type is aiohttp.WSMsgType.CLOSED and ws.close_code == 1006


async def test_watch_accepts_requests_while_streaming():
    async with serving() as rig, socket(rig, "/v3/watch") as ws:
        await ws.send_str(CREATE)
        created = await receive(ws)
        assert created["result"]["created"] is True
        (watch,) = rig.service.watches
        watch.event(b"a", b"1", 5)
        assert (await receive(ws))["result"]["events"][0]["kv"]["mod_revision"] == "5"
        # Add more watchers to the stream, including two requests in one message.
        await ws.send_str('{"create_request":{"watch_id":"3"}}{"create_request":{"watch_id":4}}')
        assert [(await receive(ws))["result"]["watch_id"] for _ in range(2)] == ["3", "4"]
        await ws.send_str('{"cancelRequest":{"watchId":3}}')
        await until(lambda: len(watch.requests) == 4)
        await ws.ping()
        assert rig.counters.streams_open == 1
        await ws.close()
        await until(lambda: watch.closed)


async def test_disconnect_cancels_watch():
    async with serving() as rig:
        async with socket(rig, "/v3/watch") as ws:
            await ws.send_str(CREATE)
            await receive(ws)
            ws._response.connection.transport.abort()
        await until(lambda: rig.service.watches[0].closed)
        await until(lambda: rig.connection_limit.open == 0)


async def test_unary_call_is_one_message_each_way():
    async with serving() as rig:
        async with socket(rig, "/v3/kv/put") as ws:
            await ws.send_str('{"key":"YQ==","value":"Yg=="}')
            assert (await receive(ws))["header"]["revision"] == "2"
            assert await ended(ws)
        async with socket(rig, "/v3/kv/put") as ws:
            await ws.send_bytes(b"{}")
            assert await receive(ws) == {
                "error": "etcdserver: key is not provided",
                "message": "etcdserver: key is not provided",
                "code": 3,
            }
            assert await ended(ws)
        async with socket(rig, "/v3beta/kv/range") as ws:
            await ws.send_str('{"key":')
            assert (await receive(ws))["message"].startswith("invalid JSON: ")


async def test_large_response_is_one_message():
    async with serving() as rig:
        rig.service.items = {
            b"%06d" % n: KeyValue(b"%06d" % n, n + 1, n + 1, 1, b"v") for n in range(3000)
        }
        async with socket(rig, "/v3/kv/range") as ws:
            await ws.send_str('{"key":"AA==","range_end":"AA=="}')
            assert len((await receive(ws))["kvs"]) == 3000


async def test_a_response_with_many_events_is_one_message():
    async with serving() as rig, socket(rig, "/v3/watch") as ws:
        await ws.send_str(CREATE)
        await receive(ws)
        items = [KeyValue(b"%d" % n, 5, 5, 1, b"v") for n in range(1000)]
        events = [Event(EventType.PUT, item) for item in items]
        rig.service.watches[0].push(WatchResponse(rig.service.header(), events=events))
        assert len((await receive(ws))["result"]["events"]) == 1000


async def test_unknown_path_returns_error_message():
    async with serving() as rig, socket(rig, "/v3/kv/nothing") as ws:
        assert (await receive(ws))["code"] == 5
        assert await ended(ws)


@pytest.mark.parametrize(
    ("options", "token"),
    [
        ({"protocols": ("Bearer", "t1")}, "t1"),
        ({"cookies": {"token": "t2"}}, "t2"),
        ({"protocols": ("Bearer", "t1"), "cookies": {"token": "t2"}}, "t2"),
        ({"headers": {"Authorization": "Bearer t3"}}, "t3"),
        ({}, None),
    ],
)
async def test_browser_token_is_accepted_as_subprotocol_or_cookie(options, token):
    async with serving() as rig, socket(rig, "/v3/kv/put", **dict(options)) as ws:
        assert ws.protocol == ("Bearer" if "protocols" in options else None)
        await ws.send_str('{"key":"YQ=="}')
        await receive(ws)
        assert rig.service.callers[0].token == token


async def test_closing_socket_cancels_lock_call():
    async with serving() as rig:
        rig.service.held = []
        async with socket(rig, "/v3/lock/lock") as ws:
            await ws.send_str('{"name":"YQ=="}')
            await until(lambda: rig.service.held)
            await ws.ping()
            # The server expects no message after the request.
            for _ in range(100):
                await ws.send_str("{}")
            assert rig.service.left == []
            await ws.close()
        await until(lambda: rig.service.left == ["lock"])
        rig.service.held[0]()


async def test_server_stream_ends_on_completion_or_socket_close():
    async with serving() as rig:
        async with socket(rig, "/v3/election/observe") as ws:
            await ws.send_str('{"name":"ZQ=="}')
            values = [(await receive(ws))["result"]["kv"]["value"] for _ in range(2)]
            assert values == ["b25l", "dHdv"]
            assert await ended(ws)
        rig.service.held = []
        async with socket(rig, "/v3/election/observe") as ws:
            await ws.send_str("{}")
            await receive(ws)
            assert rig.service.left == ["observe"]
        await until(lambda: rig.service.left == ["observe", "observe"])


async def test_stream_errors_are_sent_as_messages():
    async with serving() as rig:
        async with socket(rig, "/v3/election/observe") as ws:
            await ws.send_str('{"name":5}')
            assert (await receive(ws))["code"] == 3
            assert await ended(ws)
        rig.service.fails_with = ErrorKind.NO_LEADER.error()
        async with socket(rig, "/v3/watch") as ws:
            assert (await receive(ws))["error"]["grpc_code"] == 14
            assert await ended(ws)


async def test_timeout_closes_socket_with_error():
    async with serving() as rig:
        async with socket(rig, "/v3/watch", headers={"Grpc-Timeout": "30m"}) as ws:
            assert (await receive(ws))["error"]["code"] == 4
        rig.service.held = []
        async with socket(rig, "/v3/lock/lock", headers={"Grpc-Timeout": "30m"}) as ws:
            await ws.send_str("{}")
            assert (await receive(ws))["code"] == 4
            assert rig.service.left == ["lock"]
        async with aiohttp.ClientSession() as session:
            with pytest.raises(aiohttp.WSServerHandshakeError, match="400"):
                await session.ws_connect(
                    f"http://127.0.0.1:{rig.port}/v3/watch", headers={"Grpc-Timeout": "x"}
                )


async def test_message_size_limit():
    async with serving(max_request_bytes=1 * KIB, linger_seconds=0.05) as rig:
        async with socket(rig, "/v3/kv/put") as ws:
            await ws.send_str('{"key":"YQ==","value":"' + "A" * 4096 + '"}')
            assert (await receive(ws))["header"]["revision"] == "2"
        async with socket(rig, "/v3/kv/put") as ws:
            await ws.send_str('{"key":"YQ==","value":"' + "A" * 1024 * KIB + '"}')
            message = await ws.receive(timeout=SECONDS)
            assert (message.type, ws.close_code) == (aiohttp.WSMsgType.CLOSE, 1009)
        assert len(rig.service.calls) == 1


async def test_events_are_not_fetched_while_client_is_not_reading():
    async with serving() as rig, socket(rig, "/v3/watch") as ws:
        await ws.send_str(CREATE)
        await receive(ws)
        (watch,) = rig.service.watches
        watch.at_once = 1
        ws._response.connection.transport.pause_reading()
        for revision in range(200):
            watch.event(b"a", bytes(128 * KIB), revision + 5)
        left = -1
        async with asyncio.timeout(SECONDS):
            while left != len(watch.waiting):
                left = len(watch.waiting)
                await asyncio.sleep(0.05)
        assert left > 100
        ws._response.connection.transport.resume_reading()
        for _ in range(200):
            await receive(ws)
        assert watch.waiting == []


async def test_in_flight_write_gets_response_before_shutdown():
    async with serving() as rig, socket(rig, "/v3/kv/put") as ws:
        rig.service.held = []
        await ws.send_str('{"key":"YQ=="}')
        await until(lambda: rig.service.held)
        stopped = asyncio.create_task(rig.server.stop(2.0))
        await asyncio.sleep(0.05)
        # The write may still be applied, so the server must not report that it failed.
        rig.service.held[0]()
        assert (await receive(ws))["header"]["revision"] == "2"
        await stopped


@pytest.mark.parametrize("missing", [0, 1, 2, 3])
async def test_incomplete_handshake_is_rejected(missing):
    async with serving() as rig:
        lines = [line for number, line in enumerate((*HANDSHAKE, KEY)) if number != missing]
        response = await rig.fetch(request("GET", "/v3/watch", None, *lines))
        assert response.status == (501 if missing == 0 else 400)
        assert rig.service.watches == []


@pytest.mark.parametrize(
    ("origin", "status"),
    [("http://a.example", 101), ("http://x", 101), ("http://b.example", 403), (None, 101)],
)
async def test_disallowed_origin_cannot_open_socket(origin, status):
    lines = () if origin is None else (f"Origin: {origin}",)
    async with serving(AccessRules(origins="http://a.example")) as rig:
        connection = await rig.connect()
        connection.send(request("GET", "http://x/v3/watch", None, *HANDSHAKE, KEY, *lines))
        assert (await connection.head()).status == status


async def test_shutdown_notifies_and_closes_all_sockets():
    async with serving() as rig:
        rig.service.held = []
        async with (
            socket(rig, "/v3/watch") as watching,
            socket(rig, "/v3/lock/lock") as locking,
        ):
            await watching.send_str(CREATE)
            await receive(watching)
            await locking.send_str("{}")
            await until(lambda: rig.service.held)
            stopped = asyncio.create_task(rig.server.stop(2.0))
            assert (await receive(watching))["error"]["message"] == "etcdserver: server stopped"
            assert (await receive(locking))["message"] == "etcdserver: server stopped"
            assert await ended(watching)
            assert await ended(locking)
            await stopped
        assert rig.service.left == ["lock"]


async def test_server_bug_is_logged_and_closes_socket(caplog):
    async with serving() as rig, socket(rig, "/v3/kv/range") as ws:
        rig.service.items = None
        await ws.send_str('{"key":"YQ=="}')
        assert (await receive(ws))["message"] == "kvstore: internal error"
        assert await ended(ws)
        assert rig.counters.internal_errors == 1
    assert "internal error while" in caplog.text
