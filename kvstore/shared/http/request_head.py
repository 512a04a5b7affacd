"""The request head type, shared by HTTP/1 and HTTP/2."""

import msgspec


class RequestHead(msgspec.Struct, frozen=True, gc=False):
    """A request head as received.

    The parser is strict, so an ambiguous request never becomes a ``RequestHead``.

    Attributes:
        method: Such as ``GET``.
        target: The path and query (origin form, RFC 9112 §3.2.1), not normalized.
        headers: Lowercase names and trimmed values, in their original order.
        minor: The minor version of HTTP/1.
    """

    method: bytes
    target: bytes
    headers: tuple[tuple[bytes, bytes], ...] = ()
    minor: int = 1

    def first(self, name: bytes) -> bytes | None:
        """Return the value of the first header with this lowercase name."""
        for known, value in self.headers:
            if known == name:
                return value
        return None

    def with_empty_body(self) -> RequestHead:
        """Add ``Content-Length: 0`` to a head that has no length."""
        return msgspec.structs.replace(self, headers=(*self.headers, (b"content-length", b"0")))
