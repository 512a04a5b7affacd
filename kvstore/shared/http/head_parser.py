"""Strict parsing of HTTP/1 heads, on top of httptools.

A proxy and its backend must see the same request, because any ambiguity allows request smuggling.
httptools rejects duplicate lengths, a length with chunked encoding, folded lines, bare LFs, and
whitespace before a colon. This module rejects the remaining ambiguities.
"""

import re
from collections.abc import Callable, Iterable
from typing import Final

import httptools
import msgspec

from kvstore.shared.http.bodies import CHUNKED, UNTIL_CLOSED
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.http.upgrades import WEBSOCKET, offered_protocols

HEAD_BYTES_MAX: Final = 64 * 1024
HEADERS_MAX: Final = 200
_CACHED_HEADS_MAX: Final = 1024
_CACHED_BYTES_MAX: Final = 1024

SWITCHING: Final = 101
"""Switching Protocols."""

HEAD_END: Final = b"\r\n\r\n"
_TLS: Final = b"\x16\x03"
"""The first bytes of a TLS handshake (RFC 8446 §5.1)."""
HOST: Final = re.compile(
    rb"[A-Za-z0-9._~%!$&'()*+,;=-]*(:[0-9]{0,5})?|\[[0-9A-Fa-f:.]+\](:[0-9]{0,5})?"
)
GRPC_TYPE: Final = re.compile(rb"application/grpc(?:[+; ]|$)")
_REQUEST_LINE: Final = re.compile(
    rb"(?!CONNECT )([A-Z][A-Z_-]{0,31}) ([\x21-\x7e\x80-\xff]+)(?= HTTP/1\.[01]\r\n)"
)
"""A request line as nginx accepts it. httptools knows only some methods, and only ASCII targets."""
_URL: Final = re.compile(rb"https?://([^/?]*)/?(.*)", re.IGNORECASE)
_BODILESS: Final = frozenset({204, 304})


class Request(msgspec.Struct, gc=False):
    """A parsed request head.

    Attributes:
        head: The method, target and headers.
        host: The lowercase host without its port, or empty if there is none.
        length: The body length in bytes, or ``CHUNKED``.
        keeps_alive: Whether the client may reuse the connection.
        upgrade: The protocols to which the client asks to switch, or empty. Only a proxy accepts
            others than ``websocket``.
        expects_continue: Whether the client waits for 100 Continue before sending the body.
        is_grpc: Whether it is a gRPC call, which needs HTTP/2 end to end.
        decision: The gateway's cached decision. Identical bytes yield the same ``Request``.
        has_trailers: Whether an HTTP/2 request announces trailers, which may follow any body.
        template: A key shared by requests that differ only in their target and IDs, or None.
    """

    head: RequestHead
    host: bytes
    length: int
    keeps_alive: bool
    upgrade: bytes
    expects_continue: bool
    is_grpc: bool = False
    decision: object = None
    has_trailers: bool = False
    template: object = None

    def method_and_target(self) -> tuple[bytes, bytes]:
        """Return the method, and the path with its query."""
        return self.head.method, self.head.target


class ResponseHead(msgspec.Struct, gc=False):
    """A parsed response head.

    Attributes:
        status: The status code.
        headers: The headers, with lowercase names.
        length: The body length in bytes, ``CHUNKED`` or ``UNTIL_CLOSED``.
        keeps_alive: Whether the connection may carry another request.
        forwarded: The head as the gateway forwards it, once it has been computed.
        has_urls: Whether ``forwarded`` has a ``Location`` or a cookie.
    """

    status: int
    headers: list[tuple[bytes, bytes]]
    length: int
    keeps_alive: bool
    forwarded: bytes | None = None
    has_urls: bool = False


class HeadCache[T]:
    """A cache of parsed heads by their bytes. Clients and servers repeat the same heads."""

    __slots__ = ("_known", "known")

    def __init__(self) -> None:
        self._known: dict[bytes, T] = {}
        self.known: Callable[[bytes], T | None] = self._known.get

    def keep(self, raw: bytes, parsed: T) -> T:
        """Cache a parsed head unless it is long, and return it."""
        if len(raw) <= _CACHED_BYTES_MAX:
            if len(self._known) >= _CACHED_HEADS_MAX:
                self._known.clear()
            self._known[raw] = parsed
        return parsed


_CONTROL_HEADERS: Final = frozenset(
    {
        b"connection",
        b"content-length",
        b"content-type",
        b"expect",
        b"host",
        b"transfer-encoding",
        b"upgrade",
    }
)


class _Parsed:
    """The callbacks for httptools."""

    __slots__ = ("control", "headers", "is_complete", "url")

    def __init__(self) -> None:
        self.url = b""
        self.headers: list[tuple[bytes, bytes]] = []
        self.control: list[tuple[bytes, bytes]] = []
        """The headers that determine how the request is read."""
        self.is_complete = False

    def on_url(self, url: bytes) -> None:
        self.url += url

    def on_header(self, name: bytes, value: bytes) -> None:
        field = (name.lower(), value.strip(b" \t"))
        self.headers.append(field)
        if field[0] in _CONTROL_HEADERS:
            self.control.append(field)

    def on_headers_complete(self) -> None:
        self.is_complete = True


def head_end(data: bytes) -> int:
    """Return the length of the head at the start of the data, or 0 if it is incomplete.

    Raises:
        HttpError: The head is too long or ambiguously terminated.
    """
    end = data.find(HEAD_END, 0, HEAD_BYTES_MAX) + len(HEAD_END)
    if end >= len(HEAD_END):
        return end
    begin = data[:HEAD_BYTES_MAX]
    if b"\n\n" in begin or b"\n\r\n" in begin:
        # Otherwise the sender would wait for a response until the head times out.
        raise HttpError("header lines must end in CRLF, not a bare LF")
    if data.startswith(_TLS):
        raise HttpError("this port does not use TLS")
    if len(data) >= HEAD_BYTES_MAX:
        raise HttpError(f"the headers exceed {HEAD_BYTES_MAX} bytes", 431)
    return 0


def read_request(raw: bytes, *, is_proxy: bool = True) -> Request:
    """Parse a complete request head.

    Args:
        raw: The head.
        is_proxy: Whether the request is for a backend. Any method and non-ASCII targets are then
            accepted, but no target form, host or expectation that it might read differently.
            Otherwise the target and host are returned as they were sent.

    Raises:
        HttpError: The request is invalid or ambiguous.
    """
    parsed, method, version = _parse_request(raw, may_retry=is_proxy)
    headers = parsed.headers
    if not parsed.is_complete or len(headers) > HEADERS_MAX:
        raise HttpError(f"the request has more than {HEADERS_MAX} headers", 431)
    if version not in ("1.1", "1.0"):
        raise HttpError("only HTTP/1.0 and HTTP/1.1 are supported", 505)
    minor = int(version[2])
    hosts: list[bytes] = []
    length = 0
    upgrade = b""
    expects_continue = calls_grpc = False
    keeps_alive = minor > 0
    for name, value in parsed.control:
        if name == b"host":
            hosts.append(value)
        elif name == b"content-length":
            length = _length(value)
        elif name == b"transfer-encoding":
            if length or value.lower() != b"chunked" or not minor:
                raise HttpError("Transfer-Encoding must be chunked, once, and without a length")
            length = CHUNKED
        elif name == b"upgrade":
            offered = offered_protocols(parsed.control, minor)
            upgrade = offered if is_proxy or offered == WEBSOCKET else b""
        elif name == b"expect":
            if is_proxy and value.lower() != b"100-continue":
                raise HttpError("Expect supports only 100-continue", 417)
            expects_continue = bool(minor)
        elif name == b"content-type":
            calls_grpc = calls_grpc or GRPC_TYPE.match(value) is not None
        elif name == b"connection":
            keeps_alive = _keeps_alive(parsed.control, minor)
    if len(hosts) > 1 or (minor and not hosts):
        raise HttpError("a request must have exactly one Host header")
    target, host = parsed.url, hosts[0] if hosts else b""
    if is_proxy:
        target, host = _target(target, host)
    if host and hosts != [host]:
        headers = [(b"host", host), *(field for field in headers if field[0] != b"host")]
    head = RequestHead(method, target, tuple(headers), minor)
    name = host_name(host)
    return Request(head, name, length, keeps_alive, upgrade, expects_continue, calls_grpc)


def _parse_request(raw: bytes, *, may_retry: bool) -> tuple[_Parsed, bytes, str]:
    """Return a request's target and headers, its method and its HTTP version."""
    parsed = _Parsed()
    parser = httptools.HttpRequestParser(parsed)
    try:
        parser.feed_data(raw)
    except httptools.HttpParserUpgrade:
        pass
    except httptools.HttpParserError as error:
        line = _REQUEST_LINE.match(raw)
        # curl sends a query's UTF-8 unencoded, which HTTP/2 accepts too.
        if line is not None and (may_retry or not line[2].isascii()):
            # The request line is valid, so let httptools check only the rest.
            parsed, _, version = _parse_request(b"GET /" + raw[line.end() :], may_retry=False)
            parsed.url = line[2]
            return parsed, line[1], version
        if isinstance(error, httptools.HttpParserInvalidMethodError):
            raise HttpError("unknown request method", 501) from None
        raise HttpError(f"the request is not HTTP/1.1: {error}") from None
    return parsed, parser.get_method(), parser.get_http_version()


def is_grpc(head: RequestHead) -> bool:
    """Return whether a request is a gRPC call. gRPC-Web, which works over HTTP/1, is not."""
    return GRPC_TYPE.match(head.first(b"content-type") or b"") is not None


def _target(url: bytes, host: bytes) -> tuple[bytes, bytes]:
    """Return a request's path and query, and its host."""
    if not url.startswith(b"/"):
        # The host of an absolute URL overrides the Host header (RFC 9112 §3.2.2).
        absolute = _URL.fullmatch(url)
        if absolute is None:
            raise HttpError("the request target must be a path or an HTTP URL")
        host, url = absolute[1], b"/" + absolute[2]
    if not HOST.fullmatch(host):
        raise HttpError("invalid Host header")
    return url, host


def host_name(host: bytes) -> bytes:
    """Return the lowercase host without its port."""
    name = host if host.endswith(b"]") else host.rpartition(b":")[0] or host
    return name.lower()


def read_response(raw: bytes, method: bytes) -> ResponseHead:
    """Parse the complete head of a response to a request with this method.

    Raises:
        HttpError: The response is invalid or ambiguous.
    """
    parsed = _Parsed()
    parser = httptools.HttpResponseParser(parsed)
    try:
        parser.feed_data(raw)
    except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
        # The parser stops at 101, after which another protocol starts.
        if not parsed.is_complete or parser.get_status_code() != SWITCHING:
            raise HttpError(f"the response is not HTTP/1.1: {error}", 502) from None
    status = parser.get_status_code()
    length = UNTIL_CLOSED
    for name, value in parsed.headers:
        if name == b"content-length":
            if length == CHUNKED:
                raise HttpError("the response has both a length and chunked encoding", 502)
            length = _length(value)
        elif name == b"transfer-encoding":
            if length != UNTIL_CLOSED or value.lower() != b"chunked":
                raise HttpError("the response has an unsupported Transfer-Encoding", 502)
            length = CHUNKED
    if method == b"HEAD" or status in _BODILESS or status < 200:
        length = 0
    minor = int(parser.get_http_version()[2:])
    keeps_alive = length != UNTIL_CLOSED and _keeps_alive(parsed.headers, minor)
    return ResponseHead(status, parsed.headers, length, keeps_alive)


def named_by_connection(headers: Iterable[tuple[bytes, bytes]]) -> frozenset[bytes]:
    """Return the hop-by-hop headers that ``Connection`` lists (RFC 9110 §7.6.1)."""
    named: frozenset[bytes] = frozenset()
    for name, value in headers:
        if name == b"connection" and value.lower() not in (b"keep-alive", b"close"):
            named |= {part.strip(b" \t").lower() for part in value.split(b",")}
    return named


def _keeps_alive(headers: Iterable[tuple[bytes, bytes]], minor: int) -> bool:
    # httptools resets its own flag at the end of a message without a body.
    options = {
        part.strip(b" \t").lower()
        for name, value in headers
        if name == b"connection"
        for part in value.split(b",")
    }
    return b"close" not in options and (minor > 0 or b"keep-alive" in options)


def _length(value: bytes) -> int:
    if not value.isdigit() or len(value) > 18:
        raise HttpError("invalid Content-Length")
    return int(value)
