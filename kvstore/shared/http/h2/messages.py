"""Conversion of HTTP/2 header lists to the request and response heads used for HTTP/1.

A request may be forwarded over HTTP/1, so anything that could inject a header or request line there
is rejected.
"""

import re
from collections.abc import Container
from operator import itemgetter
from typing import Final

from kvstore.shared.http.bodies import CHUNKED
from kvstore.shared.http.h2.header_blocks import (
    MalformedHeaders,
    is_valid_field,
    validate_request_head,
)
from kvstore.shared.http.h2.hpack_decode import Field
from kvstore.shared.http.head_parser import (
    HEADERS_MAX,
    HOST,
    Request,
    ResponseHead,
    host_name,
    is_grpc,
)
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.http.trailers import trailer_lines

_METHOD: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]{1,32}")
TARGET: Final = re.compile(rb"/[\x21-\x7e\x80-\xff]*|\*")
VALUE: Final = re.compile(rb"[\t\x20-\x7e\x80-\xff]*")
_IS_VALUE_BYTE: Final = bytes(bool(VALUE.fullmatch(bytes([code]))) for code in range(256))
"""A translation table, which checks long cookies and tokens faster than the pattern does."""
_REARRANGED: Final = frozenset({b":method", b":scheme", b":path", b":authority", b"cookie"})
_value_of: Final = itemgetter(1)
_STATUS: Final = re.compile(rb"[1-5][0-9]{2}")
_METHODS_WITH_BODY: Final = (b"PATCH", b"POST", b"PUT")
_LENGTH_DIGITS_MAX: Final = 18


type Requests = tuple[Request, Request]
"""A request with and without a body. The header block alone does not determine which applies."""
type ResponseFields = tuple[ResponseHead, ResponseHead]
"""A response head with and without a body."""


def read_request_fields(fields: list[Field]) -> Requests | bytes | MalformedHeaders:
    """Convert a header list to a request, or to trailers as HTTP/1 header lines."""
    problem = validate_request_head(fields)
    if problem is MalformedHeaders.TRAILERS:
        is_valid = all(VALUE.fullmatch(value) for _, value in fields)
        return trailer_lines(fields) if is_valid else MalformedHeaders.MALFORMED
    if problem is not None:
        return problem
    by_name = dict(fields)
    headers = [(name, value.strip(b" \t")) for name, value in fields if name not in _REARRANGED]
    if b"cookie" in by_name:
        # RFC 9113 §8.2.3: HTTP/1 requires a single Cookie line.
        cookies = [value for name, value in fields if name == b"cookie"]
        headers.append((b"cookie", b"; ".join(cookies)))
    length = _length(headers) if b"content-length" in by_name else CHUNKED
    method, target = by_name[b":method"], by_name[b":path"]
    if (
        len(headers) > HEADERS_MAX
        or length is None
        or not _METHOD.fullmatch(method)
        or not TARGET.fullmatch(target)
        or 0 in b"".join(map(_value_of, headers)).translate(_IS_VALUE_BYTE)
    ):
        return MalformedHeaders.MALFORMED
    hosts = set()
    if b"host" in by_name:
        hosts = {value for name, value in headers if name == b"host"}
        headers = [field for field in headers if field[0] != b"host"]
    if b":authority" in by_name:
        # Some Go tools pass a whole URL to gRPC.
        hosts.add(by_name[b":authority"].removeprefix(b"http://"))
    if len(hosts) != 1 or not HOST.fullmatch(host := hosts.pop()):
        return MalformedHeaders.MALFORMED
    head = RequestHead(method, target, ((b"host", host), *headers))
    return _requests(head, by_name, host_name(host), length)


def _requests(head: RequestHead, names: Container[bytes], host: bytes, length: int) -> Requests:
    expects = b"expect" in names
    has_trailers = b"trailer" in names
    call = b"content-type" in names and is_grpc(head)
    empty = head
    if length == CHUNKED and head.method in _METHODS_WITH_BODY:
        # HTTP/1 servers may require a length for these methods (RFC 9110 §8.6).
        empty = head.with_empty_body()
    return (
        Request(head, host, length, True, b"", expects, call, has_trailers=has_trailers),
        Request(empty, host, 0, True, b"", False, call),
    )


def read_response_fields(fields: list[Field]) -> ResponseFields | bytes | MalformedHeaders:
    """Convert a header list to a response head, or to trailers as HTTP/1 header lines."""
    if not all(is_valid_field(field) and VALUE.fullmatch(field[1]) for field in fields):
        return MalformedHeaders.MALFORMED
    if not fields or fields[0][0][:1] != b":":
        if any(name[:1] == b":" for name, _ in fields):
            return MalformedHeaders.MALFORMED
        return trailer_lines(fields)
    (name, status), *headers = fields
    length = _length(headers)
    if (
        name != b":status"
        or not _STATUS.fullmatch(status)
        or length is None
        or any(name[:1] == b":" for name, _ in headers)
    ):
        return MalformedHeaders.MALFORMED
    return ResponseHead(int(status), headers, length, True), ResponseHead(
        int(status), headers, 0, True
    )


def _length(headers: list[Field]) -> int | None:
    """Return the ``content-length``, ``CHUNKED`` if it is absent, or None if it is invalid."""
    values = {value for name, value in headers if name == b"content-length"}
    if not values:
        return CHUNKED
    text = values.pop()
    return int(text) if text.isdigit() and len(text) <= _LENGTH_DIGITS_MAX and not values else None
