"""The HTTP handshake of a peer connection."""

import asyncio
import gc
import weakref
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.member.node.transport.handshake import (
    BODY_BYTES_MAX,
    HEAD_BYTES_MAX,
    RAFT_PROTOCOL,
    REST_BYTES_MAX,
    Handshake,
)
from tests.kvstore.member.node.transport.support import Side

REQUEST = (
    b"GET /raft HTTP/1.1\r\nHost: x:1\r\nConnection: Upgrade\r\n"
    b"Upgrade: kvstore-raft/1\r\nKvstore-Cluster: ab\r\n\r\n"
)
SWITCHED = (
    b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\n"
    b"Upgrade: kvstore-raft/1\r\nKvstore-Offset: 17\r\n\r\n"
)
REJECTION = (
    b"HTTP/1.1 412 Precondition Failed\r\nContent-Type: application/json\r\n"
    b"Content-Length: 15\r\nConnection: close\r\n\r\n"
    b'{"error":"why"}'
)
BEHIND = b"\x03\x00\x00\x00abc"


class Next(asyncio.Protocol):
    """The protocol that takes over after the handshake."""

    def __init__(self) -> None:
        self.transport: Any = None
        self.received = b""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.received += data


cuts = st.lists(st.integers(0, len(REQUEST + BEHIND)), max_size=6)


@given(cuts)
def test_upgrade_request_is_parsed_for_any_split(cuts: list[int]) -> None:
    side = Side(client=False)
    side.feed(REQUEST + BEHIND, cuts)
    assert side.heads == [side.handshake]
    assert side.handshake.upgraded
    assert (side.handshake.method, side.handshake.path) == ("GET", "/raft")
    assert side.handshake.headers["upgrade"] == RAFT_PROTOCOL
    assert side.handshake.headers["kvstore-cluster"] == "ab"
    # Bytes after the head all reach the next protocol.
    after = Next()
    side.handshake.take_over(after)
    assert side.protocol is after
    assert after.transport is side
    assert after.received == BEHIND


@given(cuts)
def test_upgrade_response_is_parsed_for_any_split(cuts: list[int]) -> None:
    side = Side(client=True)
    side.feed(SWITCHED + BEHIND, cuts)
    assert side.heads == [side.handshake]
    assert side.handshake.upgraded
    assert side.handshake.status == 101
    assert side.handshake.headers["kvstore-offset"] == "17"
    assert side.handshake.rest == BEHIND


@given(st.lists(st.integers(0, len(REJECTION)), max_size=6))
def test_error_response_includes_its_body(cuts: list[int]) -> None:
    side = Side(client=True)
    side.feed(REJECTION, cuts)
    assert side.heads == [side.handshake]
    assert not side.handshake.upgraded
    assert (side.handshake.status, side.handshake.body) == (412, '{"error":"why"}')


def test_plain_request_gets_a_response_and_is_closed() -> None:
    side = Side(client=False)
    side.feed(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n", [])
    assert side.heads == [side.handshake]
    assert not side.handshake.upgraded
    side.handshake.respond("200 OK", b"{}", ("X-Etcd-Cluster-ID: ab",))
    assert side.written == (
        b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\n"
        b"Connection: close\r\nX-Etcd-Cluster-ID: ab\r\n\r\n{}"
    )
    assert side.closed


def test_golden_bytes_of_a_switch() -> None:
    side = Side(client=False)
    side.feed(REQUEST, [])
    side.handshake.switch(RAFT_PROTOCOL, ("Kvstore-Offset: 17",))
    assert side.written == SWITCHED
    assert not side.closed


@pytest.mark.parametrize("client", [False, True])
def test_invalid_http_closes_the_connection(client: bool) -> None:
    side = Side(client=client)
    side.feed(b"\x16\x03\x01\x00\xa5 hello, this is TLS\r\n\r\n", [])
    assert side.closed
    assert len(side.lost) == 1
    assert side.lost[0].startswith("not HTTP")
    assert side.heads == []


def test_endless_head_closes_the_connection() -> None:
    side = Side(client=False)
    side.feed(b"GET / HTTP/1.1\r\n", [])
    sent = 0
    while not side.closed:
        side.feed(b"X-Name: " + bytes([97]) * 1000 + b"\r\n", [])
        sent += 1010
        assert sent < HEAD_BYTES_MAX + BODY_BYTES_MAX + 5000, "the head is unbounded"
    assert len(side.lost) == 1
    assert side.heads == []


def test_close_before_the_head_is_reported_once() -> None:
    side = Side(client=False)
    side.feed(REQUEST[:20], [])
    side.handshake.abort("handshake timed out")
    side.handshake.connection_lost(None)
    assert side.lost == ["handshake timed out"]


def test_close_after_the_head_is_not_reported() -> None:
    side = Side(client=False)
    side.feed(REQUEST, [])
    side.handshake.abort("handshake timed out")
    side.handshake.connection_lost(None)
    assert side.lost == []
    assert not side.closed


def test_connection_for_an_abandoned_handshake_is_closed() -> None:
    side = Side(client=False)
    lost: list[str] = []
    handshake = Handshake(
        client=False, on_head=side.heads.append, on_lost=lambda _, why: lost.append(why)
    )
    handshake.abort("too many connections")
    handshake.connection_made(side)
    assert side.closed
    handshake.connection_lost(None)
    assert lost == ["too many connections"]


PLAIN = b"GET /members HTTP/1.1\r\nHost: a\r\n\r\n"


@pytest.mark.parametrize("behind", [b"", PLAIN, REQUEST, b"\x00"], ids=["", "get", "call", "junk"])
def test_only_the_first_request_gets_a_response(behind: bytes) -> None:
    side = Side(client=False)
    side.feed(PLAIN + behind, [])
    assert side.heads == [side.handshake]
    assert not side.handshake.upgraded
    assert (side.handshake.method, side.lost) == ("GET", [])


@pytest.mark.parametrize(
    ("client", "stream", "end"),
    [
        (False, REQUEST, "take_over"),
        (False, PLAIN, "respond"),
        (False, REQUEST[:20], "connection_lost"),
        (False, b"\x00", "connection_lost"),
        (False, REQUEST[:20], "abort"),
        (True, SWITCHED, "take_over"),
        (True, REJECTION, "drop"),
        (True, SWITCHED[:20], "drop"),
        (True, b"", "drop"),
    ],
)
def test_finished_handshake_has_no_reference_cycle(client: bool, stream: bytes, end: str) -> None:
    arguments: dict[str, tuple[Any, ...]] = {
        "take_over": (Next(),),
        "respond": ("200 OK",),
        "connection_lost": (None,),
        "abort": ("handshake timed out",),
    }
    side = Side(client=client)
    # The server runs no full collections, so cycles would leak with every connection.
    gc.disable()
    try:
        side.feed(stream, [])
        getattr(side.handshake, end)(*arguments.get(end, ()))
        watched = weakref.ref(side.handshake)
        side.heads.clear()
        del side.handshake
        assert watched() is None
    finally:
        gc.enable()


def test_data_after_the_head_is_bounded_and_preserved() -> None:
    side = Side(client=True)
    side.feed(SWITCHED, [])
    sent = b""
    while side.handshake.transport.reading:
        chunk = b"%08d" % len(sent) * 1000
        side.handshake.data_received(chunk)
        sent += chunk
        assert len(sent) <= REST_BYTES_MAX + len(chunk), "reading is never paused"
    assert len(sent) > REST_BYTES_MAX
    after = Next()
    side.handshake.take_over(after)
    assert after.received == sent
    assert side.reading
    assert side.handshake.rest == b""


def test_next_protocol_can_pause_immediately() -> None:
    side = Side(client=True)
    side.feed(SWITCHED, [])
    side.handshake.data_received(bytes(REST_BYTES_MAX + 1))

    class Full(Next):
        def data_received(self, data: bytes) -> None:
            self.transport.pause_reading()

    side.handshake.take_over(Full())
    assert not side.reading


@pytest.mark.parametrize("client", [False, True])
def test_data_after_a_plain_message_is_discarded(client: bool) -> None:
    side = Side(client=client)
    side.feed(REJECTION if client else b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n", [])
    assert len(side.heads) == 1
    side.handshake.data_received(b"more")
    assert side.handshake.rest == b""


def test_closed_connection_is_not_written_to() -> None:
    side = Side(client=True)
    side.handshake.drop()
    assert side.closed
    side.handshake.write(b"GET /raft HTTP/1.1\r\n\r\n")
    assert side.written == b""
