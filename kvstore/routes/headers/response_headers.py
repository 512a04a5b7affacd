"""The response headers forwarded to a client."""

from typing import Final

import msgspec

from kvstore.routes.headers.cookies import AuthCookies
from kvstore.routes.headers.sse import is_event_stream
from kvstore.shared.http.bodies import UNBUFFERED
from kvstore.shared.http.head_parser import ResponseHead, named_by_connection
from kvstore.shared.http.status import status_line

HOP_BY_HOP: Final = frozenset(
    {
        b"connection",
        b"content-length",
        b"keep-alive",
        b"proxy-authenticate",
        b"proxy-authorization",
        b"proxy-connection",
        b"te",
        b"trailer",
        b"transfer-encoding",
        b"upgrade",
    }
)
"""Hop-by-hop headers (RFC 9110 §7.6.1) and framing headers, which the gateway regenerates."""
NOT_FORWARDED: Final = HOP_BY_HOP - {b"trailer"}
"""``Trailer`` announces the trailers, so it is forwarded with them."""


class HeaderEdits(msgspec.Struct, frozen=True, gc=False):
    """Changes to the headers of a response.

    Attributes:
        removed: The lowercase names of the headers to remove.
        lines: The header lines to append afterward, each ending in CRLF.
        cookies: An auth service's cookies to append, or None.
    """

    removed: frozenset[bytes] = frozenset()
    lines: bytes = b""
    cookies: AuthCookies | None = None

    def apply(self, head: bytes) -> bytes:
        """Edit CRLF-terminated header lines, which may follow a status line."""
        if self.removed:
            head = b"".join(
                [
                    line
                    for line in head.splitlines(keepends=True)
                    if line.partition(b":")[0].lower() not in self.removed
                ]
            )
        if self.cookies is not None:
            return head + self.lines + self.cookies.not_set_by(head)
        return head + self.lines


def forwarded_response_head(response: ResponseHead, method: bytes) -> bytes:
    """Return the status line and headers to forward, without the body framing headers."""
    named = named_by_connection(response.headers)
    removed = NOT_FORWARDED | named if named else NOT_FORWARDED
    if method == b"HEAD":
        # In a HEAD response, it gives the length that the body would have.
        removed -= {b"content-length"}
    lines = [b"%b: %b\r\n" % field for field in response.headers if field[0] not in removed]
    is_stream = response.length < 0 and is_event_stream(response.headers)
    if is_stream and b"x-accel-buffering" not in dict(response.headers):
        lines.append(UNBUFFERED)
    return status_line(response.status) + b"".join(lines)
