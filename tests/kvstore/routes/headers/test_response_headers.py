import pytest

from kvstore.routes.headers.response_headers import HeaderEdits, forwarded_response_head
from kvstore.shared.http.head_parser import read_response


def test_edits_remove_every_line_of_a_header_and_then_append() -> None:
    edits = HeaderEdits(frozenset({b"server", b"x-a"}), b"X-A: new\r\n")
    head = b"HTTP/1.1 200 OK\r\nserver: a\r\nX-A: 1\r\nx-ab: server: b\r\nx-a: 2\r\n"
    assert edits.apply(head) == b"HTTP/1.1 200 OK\r\nx-ab: server: b\r\nX-A: new\r\n"


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (b"Content-Type: text/event-stream", [b"no"]),
        (b"Content-Type: text/event-stream\r\nX-Accel-Buffering: yes", [b"yes"]),
        (b"Content-Type: application/json\r\nX-Accel-Buffering: no", [b"no"]),
        (b"Content-Type: text/html", []),
    ],
)
def test_streams_tell_nginx_not_to_buffer(lines: bytes, expected: list[bytes]) -> None:
    response = read_response(b"HTTP/1.1 200 OK\r\n%b\r\n\r\n" % lines, b"GET")
    sent = read_response(forwarded_response_head(response, b"GET") + b"\r\n", b"GET")
    assert [text for name, text in sent.headers if name == b"x-accel-buffering"] == expected
