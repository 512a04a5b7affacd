"""The responses to clients on the peer port."""

import pytest
from h2.connection import H2Connection
from h2.events import ConnectionTerminated, ResponseReceived
from hypothesis import given
from hypothesis import strategies as st

from kvstore.member.node.transport.handshake import BODY_BYTES_MAX, HEAD_BYTES_MAX, Handshake
from kvstore.member.node.transport.misdirected import Http2Rejection, explanation
from kvstore.shared.http.h2.frames import HEADERS, PREFACE, frame, settings
from tests.kvstore.member.node.transport.support import Side

CALL = [(":method", "POST"), (":scheme", "http"), (":authority", "a"), (":path", "/a/b")]


@pytest.mark.parametrize("members", [b"[]", b'[{"id":1}]', b'[{"id":2,"clientURLs":["http://b"]}]'])
def test_member_without_known_client_urls_names_the_flag(members):
    assert explanation(members, 1).endswith("client port (--listen-client-urls, 2379 by default)")


@pytest.mark.parametrize("size", [1, 7, 10_000])
def test_only_the_first_call_gets_a_response(size):
    client = H2Connection()
    client.initiate_connection()
    for stream_id in (1, 3):
        headers = [*CALL, ("content-type", "application/grpc")]
        client.send_headers(stream_id, headers, priority_weight=1)
    data, rejection = client.data_to_send(), Http2Rejection("100% wrong\n")
    reply = b"".join(rejection.feed(data[at : at + size]) for at in range(0, len(data), size))
    events = client.receive_data(reply)
    (response,) = (event for event in events if isinstance(event, ResponseReceived))
    assert response.headers[-2:] == [(b"grpc-status", b"9"), (b"grpc-message", b"100%25 wrong%0A")]
    assert isinstance(events[-1], ConnectionTerminated)
    assert events[-1].last_stream_id == 1


@given(st.integers(0, 255), st.integers(0, 2**32 - 1), st.binary(max_size=40))
def test_invalid_headers_get_the_message_too(flags, stream_id, payload):
    data = PREFACE + settings({}) + frame(HEADERS, flags, stream_id, payload)
    assert b"wrong port" in Http2Rejection("wrong port").feed(data)


def test_endless_http2_input_closes_the_connection():
    side = Side(client=False)
    side.handshake = Handshake(
        client=False, on_head=side.heads.append, on_lost=lambda *_: None, explain=lambda: "wrong"
    )
    side.handshake.connection_made(side)
    side.feed(PREFACE.ljust(HEAD_BYTES_MAX + BODY_BYTES_MAX, b"\0"), [])
    assert not side.closed
    side.handshake.data_received(b"\0")
    assert side.closed
