"""gRPC status codes: reading them from responses and deriving them from gateway errors.

gRPC clients read ``grpc-status`` and treat any HTTP status but 200 as a transport failure.
"""

import re
from typing import Final
from urllib.parse import quote

from kvstore.errors import Code
from kvstore.routes.errors import GatewayError

CANCELLED: Final = 1

UNKNOWN: Final = 2
DEADLINE_EXCEEDED: Final = 4
UNAVAILABLE: Final = 14

_CODES: Final = {
    400: 13,  # INTERNAL
    401: 16,  # UNAUTHENTICATED
    403: 7,  # PERMISSION_DENIED
    404: 12,  # UNIMPLEMENTED
    413: 8,  # RESOURCE_EXHAUSTED
    429: UNAVAILABLE,
    502: UNAVAILABLE,
    503: UNAVAILABLE,
    504: UNAVAILABLE,  # Not DEADLINE_EXCEEDED, which etcd's Go client retries even for writes.
}
"""gRPC codes by HTTP status, closely following gRPC's ``http-grpc-status-mapping``."""

_PLAIN: Final = " !\"#$&'()*+,/:;<=>?@[\\]^`{|}"
"""Characters that ``grpc-message`` leaves unescaped, in addition to those of ``quote``."""

HEAD: Final = b"HTTP/1.1 200 OK\r\nContent-Type: application/grpc\r\n"


_NAMES: Final = {code.value: "CANCELLED" if code is Code.CANCELED else code.name for code in Code}
"""Code names as spelled by gRPC and OpenTelemetry."""

_STATUS: Final = re.compile(rb"\ngrpc-status: *([0-9]{1,2})\r", re.IGNORECASE)
_TIMEOUT: Final = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNIT_SECONDS: Final = {b"H": 3600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}


def has_expired(timeout: bytes | None, elapsed_seconds: float) -> bool:
    """Return whether a call's ``grpc-timeout`` has passed; False if it is missing or malformed."""
    match = _TIMEOUT.fullmatch(timeout or b"")
    return match is not None and elapsed_seconds >= int(match[1]) * _UNIT_SECONDS[match[2]]


def parse_status(lines: bytes) -> int | None:
    """Return the ``grpc-status`` in header or trailer lines, or None."""
    match = _STATUS.search(b"\n" + lines)
    return None if match is None else int(match[1])


def name_of(code: int | None, http_status: int) -> str:
    """Return the name of a call's status code.

    Args:
        code: The server's code. If None, it is derived from the HTTP status, as clients do.
        http_status: The response's HTTP status.
    """
    if code is None:
        code = _CODES.get(http_status, UNKNOWN)
    return _NAMES.get(code, _NAMES[UNKNOWN])


def status_lines(code: int, message: str) -> bytes:
    """Return the trailers that end a call."""
    return f"grpc-status: {code}\r\ngrpc-message: {quote(message, safe=_PLAIN)}\r\n".encode()


def error_trailers(rejection: GatewayError) -> bytes:
    """Return the trailers for a gateway error."""
    code = _CODES.get(rejection.status, UNKNOWN)
    return status_lines(code, f"{rejection.title}: {rejection.detail}")
