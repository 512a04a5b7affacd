"""The response headers forwarded to a client."""

import re
from typing import Final

import msgspec

from kvstore.routes.headers.cookies import AuthCookies
from kvstore.routes.headers.sse import is_event_stream
from kvstore.shared.http.bodies import UNBUFFERED
from kvstore.shared.http.head_parser import ResponseHead, host_name, named_by_connection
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

MOVED: Final = frozenset({201, 301, 302, 303, 307, 308})
"""Statuses whose responses carry a ``Location``."""
_LOCATION: Final = b"\r\nlocation: "
SET_COOKIE: Final = b"\r\nset-cookie: "
_COOKIE_LINE: Final = re.compile(rb"(?<=\nset-cookie: )[^\r]*")
_COOKIE_PATH: Final = re.compile(rb"(;[ \t]*path[ \t]*=[ \t]*)(/[^; \t]*)", re.IGNORECASE)
_URL: Final = re.compile(rb"https?://([^/?#\r]+)(?=/)")
_SEGMENT_ENDS: Final = (b"/", b"?", b"#", b";", b"\r")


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
    removed = NOT_FORWARDED | named_by_connection(response.headers)
    if method == b"HEAD":
        # In a HEAD response, it gives the length that the body would have.
        removed -= {b"content-length"}
    lines = [b"%b: %b\r\n" % field for field in response.headers if field[0] not in removed]
    is_stream = response.length < 0 and is_event_stream(response.headers)
    if is_stream and b"x-accel-buffering" not in dict(response.headers):
        lines.append(UNBUFFERED)
    return status_line(response.status) + b"".join(lines)


def rewrite_location(
    head: bytes,
    prefix: bytes,
    client_host: bytes,
    sent_host: bytes,
    address: bytes,
    *,
    base: bytes = b"",
    public_host: bytes = b"",
) -> bytes:
    """Rewrite a response's ``Location`` to point back through the gateway.

    Args:
        head: The status line and headers.
        prefix: The prefix removed from the request path. An instance that honors
            ``X-Forwarded-Prefix`` has already added it.
        client_host: The ``Host`` that the client sent.
        sent_host: The ``Host`` that the instance received.
        address: The instance's address.
        base: The prefix that replaced ``prefix``. Locations outside it keep their path.
        public_host: A trusted proxy's ``X-Forwarded-Host``.
    """
    at = head.find(_LOCATION)
    if at < 0:
        return head
    at += len(_LOCATION)
    url = _URL.match(head, at)
    if url is not None:
        if url[1] in (client_host, public_host):
            # Keep the URL absolute, because the redirect may be to another scheme.
            at = url.end()
        elif url[1] in (
            sent_host,
            address,
            host_name(sent_host) + b":" + address.rpartition(b":")[2],
        ):
            # Servers such as nginx use their own listening port, which clients may not reach.
            head = head[:at] + head[url.end() :]
        else:
            return head
    return head[:at] + _public_path(head[at:], prefix, base)


def rewrite_cookie_paths(head: bytes, prefix: bytes, base: bytes) -> bytes:
    """Move each cookie's ``Path`` as ``rewrite_location`` moves a location, unless it is ``/``."""
    # The client chooses a prefix that has parameters, and a semicolon would start an attribute.
    if b";" in prefix:
        return head

    def moved(attribute: re.Match[bytes]) -> bytes:
        name, path = attribute.groups()
        if path == b"/":
            return attribute[0]
        return name + _public_path(path + b";", prefix, base).removesuffix(b";")

    return _COOKIE_LINE.sub(lambda cookie: _COOKIE_PATH.sub(moved, cookie[0]), head)


def _public_path(location: bytes, prefix: bytes, base: bytes) -> bytes:
    """Replace ``base`` with ``prefix`` at the start of a location, if it is an absolute path."""
    if not location.startswith(b"/") or location.startswith(b"//"):
        return location
    if not base:
        return location if _is_under(location, prefix) else prefix + location
    if not _is_under(location, base):
        return location
    public = prefix + location[len(base) :]
    # Browsers would read a path that starts with two slashes as another host.
    return b"/" + public.lstrip(b"/\\\t")


def _is_under(location: bytes, prefix: bytes) -> bool:
    return location.startswith(prefix) and location.startswith(_SEGMENT_ENDS, len(prefix))
