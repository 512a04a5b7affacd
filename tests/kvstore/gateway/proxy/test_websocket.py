"""A WebSocket closes at a frame boundary, however the bytes are chunked."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.gateway.proxy.websocket import SERVICE_RESTART, Frames

CLOSE = b"\x88\x00"


def frame(payload: bytes) -> bytes:
    length = len(payload)
    if length < 126:
        return bytes([0x82, length]) + payload
    if length < 1 << 16:
        return b"\x82\x7e" + length.to_bytes(2, "big") + payload
    return b"\x82\x7f" + length.to_bytes(8, "big") + payload


SIZES = st.sampled_from([0, 1, 125, 126, 127, 300, 1 << 16])


@given(
    st.lists(SIZES, max_size=4),
    st.lists(st.integers(1, 400), min_size=1),
    st.integers(0, 8),
    st.booleans(),
)
def test_client_gets_complete_frames_and_then_a_close_frame(sizes, cuts, end_after, server_leaves):
    frames = [frame(b"x" * size) for size in sizes] + [CLOSE] * server_leaves
    sent = b"".join(frames)
    tracker = Frames()
    got, at, chunk = b"", 0, 0
    while at < len(sent):
        if chunk == end_after:
            got += tracker.end()
        size = cuts[chunk] if chunk < len(cuts) else len(sent)
        got += tracker.forward(sent[at : at + size])
        at, chunk = at + size, chunk + 1
    if not tracker.is_ending:
        assert got == sent
        got += tracker.end()
    if server_leaves and got == sent:
        assert tracker.forward(b"more") == b"more"
        return
    whole = got.removesuffix(SERVICE_RESTART)
    assert got != whole
    assert whole in [b"".join(frames[:count]) for count in range(len(frames) + 1)]
    assert tracker.forward(frame(b"late")) == b""
