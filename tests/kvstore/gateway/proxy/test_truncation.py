"""A response that was cut short never looks complete."""

import asyncio
import contextlib
import socket
import struct
from pathlib import Path

import pytest

from kvstore.gateway.proxy.relay import Relay
from tests.kvstore.gateway.instance_tls import (
    register_tls_instance,
    server_context,
    trust_instances,
)
from tests.kvstore.gateway.messages import Fields, Message, RecordingInstance, call, read_message
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, gateway
from tests.support.certificates import Authority
from tests.support.waiting import until

EVENTS = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"


@pytest.mark.parametrize("client", ["http", "h2c"])
@pytest.mark.parametrize("server", ["http", "h2c"])
@pytest.mark.parametrize("headers", [[], [(b"content-length", b"9")]])
async def test_lost_instance_aborts_the_response(client: str, server: str, headers: Fields):
    response = Message(b"200", headers, b"half", is_complete=False)
    async with gateway(await RecordingInstance(server, response).start(), protocol=server) as front:
        assert not (await call(front, client, Message(b"GET /"))).is_complete


@pytest.mark.parametrize("content_type", [b"text/plain", b"application/grpc"])
@pytest.mark.parametrize("is_complete", [True, False])
async def test_http10_client_gets_a_reset(content_type: bytes, is_complete: bool):
    response = Message(b"200", [], b"half", is_complete=is_complete)
    async with gateway(await RecordingInstance("h2c", response).start(), protocol="h2c") as front:
        with contextlib.nullcontext() if is_complete else pytest.raises(ConnectionResetError):
            request = b"GET /web/ HTTP/1.0\r\nContent-Type: %b\r\n\r\n" % content_type
            assert (await front.send(request)).endswith(b"\r\n\r\nhalf")


@pytest.mark.parametrize(
    ("is_tls", "ending", "is_complete"),
    [
        (False, "close", True),
        (False, "reset", False),
        (True, "close", True),
        (True, "no close_notify", False),
        (True, "reset", False),
    ],
)
async def test_close_delimited_body_needs_an_orderly_close(
    tmp_path: Path, is_tls: bool, ending: str, is_complete: bool
):
    has_arrived = asyncio.Event()

    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(b"HTTP/1.1 200 OK\r\n\r\nhalf")
        await has_arrived.wait()
        if ending == "reset":
            linger = struct.pack("ii", 1, 0)
            writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        if ending == "close":
            writer.close()
        else:
            writer.transport.abort()

    authority = Authority(tmp_path)
    fake = await FakeInstance(respond, server_context(authority) if is_tls else None).start()
    async with gateway(fake) as front:
        if is_tls:
            trust_instances(front, authority)
            register_tls_instance(front, fake.port)
        reader, writer = await front.open()
        writer.write(b"GET /web/ HTTP/1.1\r\nHost: x\r\n\r\n")
        head = await reader.readuntil(b"\r\n\r\n")
        has_arrived.set()
        response = await read_message(head, reader)
        writer.close()
    assert (response.body, response.is_complete) == (b"half", is_complete)


@pytest.mark.parametrize(
    ("method", "data", "is_draining", "is_complete"),
    [
        (b"GET", b"data: 1\n\n", True, True),
        (b"GET", b"data: 1\n", True, False),
        (b"GET", b"data: 1\n\n", False, False),
        (b"POST", b"data: 1\n\n", True, False),
    ],
)
async def test_event_stream_ends_normally_only_to_reconnect_after_a_whole_event(
    method: bytes, data: bytes, is_draining: bool, is_complete: bool
):
    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        del head
        writer.write(EVENTS + data)
        await reader.read()

    async with gateway(await FakeInstance(respond).start()) as front:
        in_flight = front.dispatcher._in_flight
        response = asyncio.create_task(call(front, "http", Message(method + b" /")))
        await until(lambda: any(isinstance(each, Relay) and each.status for each in in_flight))
        if is_draining:
            front.dispatcher.draining_since = front.dispatcher.now() - 60
        while in_flight:
            next(iter(in_flight)).expire()
        assert ((await response).body, (await response).is_complete) == (data, is_complete)
