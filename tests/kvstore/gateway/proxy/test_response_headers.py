from __future__ import annotations

import pytest

from kvstore.gateway.proxy.response_headers import HeaderEdits, rewrite_location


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


def test_edits_remove_every_line_of_a_header_and_then_append() -> None:
    edits = HeaderEdits(frozenset({b"server", b"x-a"}), b"X-A: new\r\n")
    head = b"HTTP/1.1 200 OK\r\nserver: a\r\nX-A: 1\r\nx-ab: server: b\r\nx-a: 2\r\n"
    assert edits.apply(head) == b"HTTP/1.1 200 OK\r\nx-ab: server: b\r\nX-A: new\r\n"
