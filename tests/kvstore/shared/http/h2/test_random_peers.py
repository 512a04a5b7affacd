"""Under random peer behavior, each request ends once and leaks nothing."""

import asyncio
import random
from typing import Any

import pytest
from hpack import Encoder

from kvstore.shared.http.bodies import CHUNKED
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.h2.client import ClientStream
from kvstore.shared.http.h2.frames import (
    END_HEADERS,
    END_STREAM,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PREFACE,
    SETTINGS,
    frame,
)
from kvstore.shared.http.h2.protocol import Http2Protocol
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.interfaces import Exchange
from kvstore.shared.http.server import Server
from kvstore.shared.http.server_http2 import ServerProtocol
from tests.kvstore.shared.http.h2.client_wire import OK, POST, Asker, Transport, Wire
from tests.kvstore.shared.http.h2.raw import data, reset, setting, update
from tests.support.length import only_search

STEPS = 150
HEAD = b"HTTP/1.1 200 OK\r\n"
REQUEST = [(":method", "POST"), (":scheme", "http"), (":path", "/"), (":authority", "x")]
SEEDS = [*range(3), *only_search(range(3, 300))]


class PendingRequest:
    """A handler's side of one request."""

    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.is_whole = self.is_lost = self.is_ended = False
        exchange.begin_response(HEAD, CHUNKED)

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        del data
        assert (self.is_whole, self.is_lost) == (False, False)
        self.is_whole = is_last

    def on_client_lost(self) -> None:
        assert (self.is_lost, self.is_ended) == (False, False)
        self.is_lost = True

    def on_client_slow(self, *, is_slow: bool) -> None:
        assert not (self.is_lost and is_slow)

    def step(self, rng: random.Random) -> None:
        """Perform a random valid handler action."""
        if self.is_lost or self.is_ended:
            return
        self.is_ended = rng.random() < 0.2
        if self.is_ended:
            rng.choice([self.exchange.end_response, self.exchange.abort])()
        elif rng.random() < 0.5:
            self.exchange.write(bytes(rng.choice([1, 20_000, 200_000])))
        else:
            rng.choice([self.exchange.pause_body, self.exchange.resume_body])()


class Handler:
    """A handler that responds later."""

    def __init__(self) -> None:
        self.requests: list[PendingRequest] = []

    def on_request(self, exchange: Exchange, request: Request) -> PendingRequest:
        del request
        self.requests.append(PendingRequest(exchange))
        return self.requests[-1]

    def error_response(self, error: HttpError) -> bytes:
        raise AssertionError(error)


def random_frame(rng: random.Random, stream_id: int) -> bytes:
    """Return a random frame for an opened stream."""
    size, flags = rng.choice([0, 5, 16_000]), rng.choice([0, 0, END_STREAM])
    window = rng.choice([0, 100, 65_535, 1_000_000])
    return rng.choice(
        [
            data(stream_id, bytes(size), flags),
            data(stream_id, bytes(size), flags),
            reset(stream_id, rng.choice([0, 7, 8])),
            update(rng.choice([0, stream_id]), 50_000),
            setting(INITIAL_WINDOW_SIZE, window),
        ]
    )


def end(protocol: Http2Protocol) -> None:
    connection = protocol._connection
    protocol.connection_lost(None)
    assert connection.fault is None
    assert connection.streams == {}
    assert (connection.outbox.pending_bytes, connection.held_bytes) == (0, 0)


@pytest.mark.parametrize("seed", SEEDS)
async def test_each_server_request_ends_once(seed: int) -> None:
    rng = random.Random(seed)
    handler = Handler()
    server = Server(handler, lambda: None)
    protocol = ServerProtocol(server, server.http2)
    transport = Transport()
    transport.protocol = protocol
    protocol.connection_made(transport)
    protocol.data_received(PREFACE + frame(SETTINGS, 0, 0))
    encoder: Any = Encoder()
    next_id = 1
    for _ in range(STEPS):
        if next_id == 1 or rng.random() < 0.3:
            flags = END_HEADERS | rng.choice([0, END_STREAM])
            protocol.data_received(frame(HEADERS, flags, next_id, encoder.encode(REQUEST)))
            next_id += 2
        else:
            protocol.data_received(random_frame(rng, rng.randrange(1, next_id, 2)))
        for request in handler.requests:
            request.step(rng)
        await asyncio.sleep(0)
    end(protocol)
    assert all(request.is_lost or request.is_ended for request in handler.requests)


@pytest.mark.parametrize("seed", SEEDS)
async def test_each_client_request_ends_once(seed: int) -> None:
    rng = random.Random(seed)
    wire = Wire()
    asked: list[tuple[ClientStream, Asker]] = []
    taken_back: set[Asker] = set()
    for _ in range(STEPS):
        if not asked or rng.random() < 0.3:
            body = bytes(rng.choice([0, 5, 100_000]))
            asked.append(wire.ask(POST, CHUNKED, body, is_whole=rng.random() < 0.5))
        stream, asker = rng.choice(asked)
        if rng.random() < 0.4:
            fields = rng.choice([OK, OK, [(":status", "100")], [("x-last", "1")]])
            wire.say(wire.head(stream.id, fields, rng.choice([0, END_STREAM])))
        else:
            wire.say(random_frame(rng, stream.id))
        stream, asker = rng.choice(asked)
        if rng.random() < 0.1 and not (asker.is_done or asker.lost):
            taken_back.add(asker)
            stream.abort()
        elif rng.random() < 0.5:
            stream.write(bytes(rng.choice([0, 1, 70_000])), is_last=rng.random() < 0.3)
        else:
            rng.choice([stream.pause, stream.resume])()
        await asyncio.sleep(0)
    end(wire.protocol)
    assert all(asker.is_done or asker.lost or asker in taken_back for _, asker in asked)
    assert not [asker for asker in taken_back if asker.is_done or asker.lost]
