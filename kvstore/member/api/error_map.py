"""The mapping from errors to HTTP statuses and JSON error bodies.

A unary error body has the fields that both old and new clients read: ``error`` and ``message`` (up
to etcd 3.5), and ``code`` and ``message`` (since 3.6). So does the last line of a stream:
``grpc_code``, ``http_code`` and ``http_status`` (up to 3.5), and ``code``.
"""

import re
from http import HTTPStatus
from typing import Any, Final

import msgspec

from kvstore.errors import Code, ErrorKind, KvError

HTTP_STATUS: Final[dict[Code, int]] = {
    Code.OK: 200,
    Code.CANCELED: 499,
    Code.UNKNOWN: 500,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.INTERNAL: 500,
    Code.UNAVAILABLE: 503,
    Code.DATA_LOSS: 500,
    Code.UNAUTHENTICATED: 401,
}
"""google.rpc.Code's canonical mapping, as grpc-gateway applies it; 499 has no name in RFC 9110."""

_REASONS: Final = {499: "Client Closed Request"}

_LOCALIZED_MESSAGE: Final = "type.googleapis.com/google.rpc.LocalizedMessage"

_LINE_BREAKS: Final = re.compile(r"[\x00-\x1f\x7f]+")


def error_status(error: KvError) -> int:
    """Return the HTTP status for an error. Overload is 429, although etcd's code is Unknown."""
    return 429 if ErrorKind.TOO_MANY_REQUESTS.matches(error) else HTTP_STATUS[error.code]


def reason(status: int) -> str:
    """Return the reason phrase for the status line and for ``http_status`` in stream errors."""
    return _REASONS.get(status) or HTTPStatus(status).phrase


def error_body(code: Code, message: str, hint: str = "") -> bytes:
    """Encode a unary error so that clients of every etcd version can read it."""
    return msgspec.json.encode(error_fields(code, message, hint))


def error_fields(code: Code, message: str, hint: str = "") -> dict[str, Any]:
    """Return the fields of a unary error body."""
    return {"error": message, "message": message, "code": int(code), **_details(hint)}


def cause_head(error: KvError) -> bytes:
    """Return the header with the number of characters that precede a message's advice."""
    return b"X-Kvstore-Cause-Length: %d\r\n" % len(error.cause) if error.cause else b""


def _details(hint: str) -> dict[str, list[dict[str, str]]]:
    """Format a hint, if any, as the JSON ``details`` of a ``google.rpc.Status``."""
    if not hint:
        return {}
    return {"details": [{"@type": _LOCALIZED_MESSAGE, "locale": "en", "message": hint}]}


def stream_error_line(error: KvError) -> bytes:
    """Encode the error line that ends a stream, for clients of every etcd version."""
    status = error_status(error)
    fields = {
        "grpc_code": int(error.code),
        "http_code": status,
        "message": error.message,
        "http_status": reason(status),
        "code": int(error.code),
    }
    return msgspec.json.encode({"error": fields | _details(error.hint)}) + b"\n"


def header_text(message: str) -> str:
    """Make an error message safe for a header value by replacing control characters."""
    return _LINE_BREAKS.sub(" ", message)
