import pytest

from kvstore.routes.headers.response_headers import (
    HeaderEdits,
    forwarded_response_head,
    rewrite_cookie_paths,
    rewrite_location,
)
from kvstore.shared.http.head_parser import read_response


@pytest.mark.parametrize(
    ("location", "sent_host", "seen"),
    [
        # The redirect that nginx sends for a directory without a trailing slash.
        (b"http://shop:9000/dir/", b"shop:80", b"/web/dir/"),
        (b"http://10.0.0.7:9000/dir/", b"shop:80", b"/web/dir/"),
        (b"http://in.side/dir/", b"in.side", b"/web/dir/"),
        (b"http://in.side:9000/dir/", b"in.side", b"/web/dir/"),
        # A redirect from HTTP to HTTPS.
        (b"https://shop:80/dir/", b"shop:80", b"https://shop:80/web/dir/"),
        (b"http://shop:9001/dir/", b"shop:80", b"http://shop:9001/dir/"),
        (b"http://other/dir/", b"shop:80", b"http://other/dir/"),
    ],
)
def test_redirect_to_the_instance_address_is_rewritten(location, sent_host, seen):
    head = b"HTTP/1.1 301 Moved Permanently\r\nlocation: %b\r\nserver: nginx\r\n"
    assert (
        rewrite_location(head % location, b"/web", b"shop:80", sent_host, b"10.0.0.7:9000")
        == head % seen
    )
    # An instance called by host sees the full path.
    plain = seen.replace(b"/web", b"")
    assert (
        rewrite_location(head % location, b"", b"shop:80", sent_host, b"10.0.0.7:9000")
        == head % plain
    )


@pytest.mark.parametrize(
    ("cookie", "prefix", "base", "seen"),
    [
        (b"a=1; Path=/account; HttpOnly", b"/shop", b"", b"a=1; Path=/shop/account; HttpOnly"),
        (b"path=/x;path = /shopping", b"/shop", b"", b"path=/x;path = /shop/shopping"),
        (b"a=1; Path=/v1/cart", b"/api", b"/v1", b"a=1; Path=/api/cart"),
        (b"a=1; Path=/v1", b"", b"/v1", b"a=1; Path=/"),
        (b"a=1; Path=/other", b"/api", b"/v1", None),
        (b"a=1; Path=/", b"/shop", b"", None),
        (b"a=1; Path=/shop", b"/shop", b"", None),
        (b"a=1; Path=/shop/account", b"/shop", b"", None),
        (b"a=1; Path=account", b"/shop", b"", None),
        (b"a=1; Path=/account", b"/acme;Domain=example.com", b"", None),
    ],
)
def test_cookie_path_moves_like_a_location(cookie, prefix, base, seen):
    head = b"HTTP/1.1 200 OK\r\nset-cookie: %b\r\nx-note: ; path=/a\r\nset-cookie: %b\r\n"
    assert rewrite_cookie_paths(head % (cookie, cookie), prefix, base) == head % (
        (seen or cookie,) * 2
    )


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
