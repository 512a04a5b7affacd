"""Error responses, and the errors that close a connection."""

from typing import Final

import msgspec

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.error_map import HTTP_STATUS, error_fields
from kvstore.member.api.response import HttpResponse, HttpStatusError, error_response
from kvstore.member.api.rest.errors import rest_error
from kvstore.member.api.rest.router import ROOT
from kvstore.member.rpc.request_size import RECEIVE_HINT, not_received
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.status import status_line
from kvstore.shared.http.timeouts import LATE_BODY

_REST_ERROR_PATHS: Final = (ROOT, "/ui")
"""Errors under these paths include a human-readable title and detail."""


class ClosingError(HttpStatusError):
    """An error that makes the connection unusable, because part of the request is unread."""


def too_large(size_bytes: int, bytes_max: int) -> ClosingError:  # noqa: ARG001 - same signature as message_too_large
    """Create the error for a body that exceeds the largest allowed value."""
    kind = ErrorKind.REQUEST_TOO_LARGE
    return ClosingError(400, kind.code, kind.message, hint=RECEIVE_HINT)


def message_too_large(size_bytes: int, bytes_max: int) -> ClosingError:
    """Create the error for a JSON message that exceeds etcd's gRPC receive limit."""
    error = not_received(size_bytes, bytes_max)
    return ClosingError(HTTP_STATUS[error.code], error.code, error.message, hint=error.hint)


def too_slow() -> ClosingError:
    """Create the error for a request body that timed out."""
    return ClosingError(408, Code.DEADLINE_EXCEEDED, "timed out reading the request body")


def body_error(error: HttpError) -> ClosingError:
    """Convert the error of a request body that is late or incorrectly framed."""
    if error is LATE_BODY:
        return too_slow()
    return ClosingError(400, Code.INVALID_ARGUMENT, f"the body is malformed: {error}")


def response_for(path: str, error: KvError) -> HttpResponse:
    """Convert an error to the format of a path's API."""
    return rest_error(error) if path.startswith(_REST_ERROR_PATHS) else error_response(error)


def closing_response(status: int, code: Code, message: str) -> bytes:
    """Encode a complete error response that closes the connection.

    The request's path is not known, so the body has the ``kind`` that a REST client expects.
    """
    body = msgspec.json.encode(error_fields(code, message) | {"kind": KvError(code, message).kind})
    lines = b"Content-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n"
    return status_line(status) + lines % len(body) + body
