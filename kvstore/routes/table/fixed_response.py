"""The response that a route with ``respond`` gives instead of forwarding a request."""

from urllib.parse import quote_from_bytes

import msgspec

from kvstore.routes.errors import date_line
from kvstore.shared.http.status import status_line


class Location(msgspec.Struct, frozen=True, gc=False):
    """A ``Location`` template, whose scheme and host are literal.

    Attributes:
        chunks: Literal bytes, or indexes of request path segments.
        rest_from: The index from which the remaining segments and the query follow, or None.
    """

    chunks: tuple[bytes | int, ...]
    rest_from: int | None = None

    def url(self, path: bytes, query: bytes) -> bytes:
        """Return the URL for a normalized path.

        Such a path has no empty segment and no backslash, so the URL never starts with ``//``.
        """
        parts = path[1:].split(b"/")
        url = b""
        for chunk in self.chunks:
            if isinstance(chunk, bytes):
                url += chunk
            elif b"?" in url or b"#" in url:
                # Otherwise a&admin=1 would add a field to the query.
                url += quote_from_bytes(parts[chunk], "%").encode()
            else:
                url += parts[chunk]
        if self.rest_from is not None:
            url = b"/".join([url, *parts[self.rest_from :]]) or b"/"
            url += quote_from_bytes(query, "%?/!$&'()*+,;=:@[]").encode()
        return url


class FixedResponse(msgspec.Struct, frozen=True, gc=False):
    """A parsed ``respond``.

    Attributes:
        lines: The header lines except ``Location``, each ending in CRLF.
    """

    status: int
    lines: bytes = b""
    body: bytes = b""
    location: Location | None = None

    def head(self, url: bytes) -> bytes:
        """Return the status line and the header lines, given the ``Location`` if it has one."""
        location = b"location: %b\r\n" % url if url else b""
        return status_line(self.status) + self.lines + location + date_line()
