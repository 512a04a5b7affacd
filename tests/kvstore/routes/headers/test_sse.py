"""An event stream ends at an event boundary, however the bytes are chunked."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.headers.sse import Events

EVENTS = st.lists(
    st.sampled_from([b"data: a\n\n", b"id: 1\r\ndata: b\r\n\r\n", b": still here\r\r"]), max_size=4
)


@given(EVENTS, st.lists(st.integers(1, 12), min_size=1), st.integers(0, 8))
def test_client_gets_only_complete_events(events, cuts, end_after):
    sent = b"".join(events)
    tracker = Events()
    got, at, chunk = b"", 0, 0
    while at < len(sent):
        if chunk == end_after:
            assert tracker.end() == b""
        size = cuts[chunk] if chunk < len(cuts) else len(sent)
        got += tracker.forward(sent[at : at + size])
        at, chunk = at + size, chunk + 1
    if not tracker.is_ending:
        assert got == sent
        tracker.end()
    assert got in [b"".join(events[:count]) for count in range(len(events) + 1)]
    assert tracker.forward(b"data: late\n\n") == b""
