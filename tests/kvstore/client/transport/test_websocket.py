"""The WebSocket client handles any server data, however it is split."""

import io
import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.client.transport.websocket import NoWebsocketError, Websocket, ping_frame, text_frame
from tests.kvstore.client.shared_member import accepted, read_frame, server_frame


def opened() -> Websocket:
    websocket = Websocket("a:1", "/v3/watch", "")
    assert websocket.receive(accepted(websocket.opening)) == []
    assert websocket.is_open
    return websocket


@given(
    st.lists(st.tuples(st.sampled_from([0, 1, 125, 126, 65535, 65536]), st.integers(1, 3))),
    st.lists(st.integers(0, 200_000)),
)
def test_messages_are_reassembled_however_they_are_split(sizes, cuts):
    websocket = Websocket("a:1", "/v3/watch", "")
    sent, data = [], accepted(websocket.opening)
    for size, parts in sizes:
        message = bytes(range(256)) * (size // 256) + b"x" * (size % 256)
        step = size // parts + 1
        chunks = [message[at : at + step] for at in range(0, size, step)] or [b""]
        for number, chunk in enumerate(chunks):
            code = 0 if number else 1
            data += server_frame(chunk, code, is_last=number == len(chunks) - 1)
            data += server_frame(b"still there?", 9)
        sent.append(message)
    places = sorted({0, len(data), *(cut % (len(data) + 1) for cut in cuts)})
    found = []
    for start, end in itertools.pairwise(places):
        found += websocket.receive(data[start:end])
    assert found == sent
    assert all(read_frame(io.BytesIO(each)) == (10, b"still there?") for each in websocket.replies)


@given(st.binary(max_size=70_000))
def test_client_frames_are_masked_and_round_trip(message):
    frame = text_frame(message)
    assert frame[1] & 0x80
    assert read_frame(io.BytesIO(frame)) == (1, message)
    assert read_frame(io.BytesIO(ping_frame())) == (9, b"")


@pytest.mark.parametrize(
    ("response", "kind"),
    [
        (b"HTTP/1.1 501 Not Implemented\r\n\r\n", NoWebsocketError),
        (b"HTTP/1.1 405 Method Not Allowed\r\n\r\n", NoWebsocketError),
        (b"HTTP/1.1 404\r\n\r\n", NoWebsocketError),
        (b"HTTP/1.1 200 OK\r\n\r\nwelcome", NoWebsocketError),
        (b"HTTP/1.1 101 X\r\nSec-WebSocket-Accept: another's\r\n\r\n", NoWebsocketError),
        (b"HTTP/1.1 502 Bad Gateway\r\n\r\n", ConnectionError),
        (b"HTTP/1.1 503\r\n\r\n", ConnectionError),
        (b"SSH-2.0\r\n\r\n", ConnectionError),
        (b"a" * 70_000, ConnectionError),
    ],
)
def test_only_a_definite_rejection_means_no_websocket_support(response, kind):
    with pytest.raises(ConnectionError) as caught:
        Websocket("a:1", "/v3/watch", "").receive(response)
    assert type(caught.value) is kind


def test_close_frame_or_oversized_message_raises():
    with pytest.raises(ConnectionError, match="closed"):
        opened().receive(server_frame(b"", 8))
    with pytest.raises(ConnectionError, match="too long"):
        opened().receive(b"\x81\x7f" + b"\x7f" * 8)


def test_token_is_sent_in_the_header_that_etcd_reads():
    opening = Websocket("a:1", "/v3/watch", "t.1").opening
    assert b"\r\nSec-WebSocket-Protocol: Bearer, t.1\r\n" in opening
