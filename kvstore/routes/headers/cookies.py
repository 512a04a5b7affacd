"""An auth service's cookies, which yield to the instance's own.

The auth service responds first, so its copy of a session is the older one. Sending both in order is
not enough: Python's cookie jar applies a deletion before all other cookies of the response.
"""

from typing import NamedTuple

import msgspec


class _CookieId(NamedTuple):
    """The parts that decide which stored cookie a new one replaces (RFC 6265 §5.3)."""

    name: bytes
    domain: bytes
    path: bytes


class AuthCookies(msgspec.Struct, frozen=True, gc=False):
    """The cookies that an auth service set while it admitted a request.

    Attributes:
        lines: The ``Set-Cookie`` lines, each ending in CRLF.
        target: The path and query that the client requested.
    """

    lines: bytes
    target: bytes

    def not_set_by(self, head: bytes) -> bytes:
        """Return the lines of the cookies that a response head does not set or delete itself."""
        own = {
            self._id_of(line)
            for line in head.splitlines()
            if line.partition(b":")[0].lower() == b"set-cookie"
        }
        lines = self.lines.splitlines(keepends=True)
        return b"".join([line for line in lines if self._id_of(line) not in own])

    def _id_of(self, line: bytes) -> _CookieId:
        pair, *rest = line.partition(b":")[2].split(b";")
        parts = (each.partition(b"=") for each in rest)
        attributes = {name.strip().lower(): value.strip() for name, _, value in parts}
        path = attributes.get(b"path", b"")
        if not path.startswith(b"/"):
            # The default is the request's directory (RFC 6265 §5.1.4).
            path = self.target.partition(b"?")[0].rpartition(b"/")[0] or b"/"
        domain = attributes.get(b"domain", b"").removeprefix(b".").lower()
        return _CookieId(pair.partition(b"=")[0].strip(), domain, path)
