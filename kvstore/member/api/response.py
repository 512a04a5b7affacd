"""HTTP responses and errors, independent of any server implementation."""

from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from kvstore.errors import Code, KvError
from kvstore.member.api.error_map import cause_head, error_fields, error_status, header_text
from kvstore.member.rpc.context import CallContext

CORS: Final = (
    b"Access-Control-Allow-Origin: *\r\n"
    b"Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n"
    b"Access-Control-Allow-Headers: accept, content-type, authorization\r\n"
)
"""The CORS headers that etcd's gateway sends with every response."""

NO_CACHE: Final = b"Cache-Control: private, no-cache\r\n"
"""Without this, a cache may choose a lifetime for the response to a GET (RFC 9111 §4.2.2)."""

JSON_HEAD: Final = b"Content-Type: application/json\r\n" + NO_CACHE + CORS
V3_HEAD: Final = (
    b"Content-Type: application/json\r\nGrpc-Metadata-Content-Type: application/grpc\r\n" + CORS
)
TEXT_HEAD: Final = b"Content-Type: text/plain; charset=utf-8\r\n" + NO_CACHE + CORS

Outcome = Any
"""A KvError, or a response whose type depends on the call."""

Reply = Callable[[Outcome], None]
"""Called once with the outcome of a call."""

Leave = Callable[[], None]
"""Cancels a call whose client has disconnected. Idempotent, and harmless after the reply."""


class HttpResponse(msgspec.Struct, gc=False):
    """A complete HTTP response.

    Attributes:
        body: The body, unless ``slices`` is set.
        slices: Chunks to generate and send one at a time, yielding to the event loop in between.
        status: The HTTP status.
        head: CRLF-terminated header lines. The server adds Date, the length and Connection.
        code: The equivalent gRPC status code.
    """

    body: bytes
    slices: Iterator[bytes] | None = None
    status: int = 200
    head: bytes = V3_HEAD
    code: Code = Code.OK


class PendingCall(NamedTuple):
    """A validated call. ``begin`` starts it, and ``finish`` builds its HTTP response.

    ``begin`` never raises and replies exactly once, possibly before it returns. Errors do not reach
    ``finish``; ``await_response`` raises them.
    """

    begin: Callable[[Reply], Leave | None]
    finish: Callable[[Outcome], HttpResponse]


class PreparedCall(Protocol):
    """A call that is validated once, and then serves every request with the same head."""

    def begin(self, body: bytes, caller: CallContext, reply: Reply) -> Leave | None:
        """Start a call that completes promptly. It replies once, possibly before this returns."""

    def finish(self, outcome: Outcome) -> HttpResponse:
        """Build the response. Errors do not reach this."""


class HttpStatusError(KvError):
    """An error with an explicit HTTP status, for cases that no gRPC code maps to.

    Args:
        status: The HTTP status.
        code: The closest gRPC code.
        message: The problem, and what was expected.
        head: Extra CRLF-terminated header lines.
        hint: How to fix the problem.
    """

    def __init__(
        self, status: int, code: Code, message: str, head: bytes = b"", *, hint: str = ""
    ) -> None:
        super().__init__(code, message, hint=hint)
        self.status = status
        self.head = head


def error_response(error: KvError) -> HttpResponse:
    """Convert an error to an HTTP response."""
    status, head = error_status(error), V3_HEAD
    if isinstance(error, HttpStatusError):
        status, head = error.status, V3_HEAD + error.head
    head += cause_head(error)
    if status == 401:
        head += f"WWW-Authenticate: {header_text(error.message)}\r\n".encode()
    fields = error_fields(error.code, error.message, error.hint)
    if error.kind != KvError(error.code, error.message).kind:
        # The client cannot derive this kind, as it does for etcd's errors, which stay literal.
        fields["kind"] = error.kind
    return HttpResponse(msgspec.json.encode(fields), None, status, head, error.code)
