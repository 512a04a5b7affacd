"""The outcome of a request, from which its log line, span and metrics are derived."""

from typing import Final, NamedTuple

import msgspec

from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.tracing.context import Context

OTHER_METHOD: Final = "_OTHER"
METHODS: Final = {
    method.encode(): method
    for method in ("CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE")
}
"""The methods named in spans and metrics. Others become ``_OTHER`` to bound cardinality."""

_TEXT_BYTES_MAX: Final = 1_024

_CLIENT_ERRORS: Final = 400
_SERVER_ERRORS: Final = 500
GRPC_FAILURES: Final = frozenset(
    {"DATA_LOSS", "DEADLINE_EXCEEDED", "INTERNAL", "UNAVAILABLE", "UNIMPLEMENTED", "UNKNOWN"}
)
"""The gRPC codes that OpenTelemetry classifies as server errors."""


class _Interruption(NamedTuple):
    """The status that an unfinished response counts as, and its description for the log."""

    status: int
    description: str


_INTERRUPTIONS: Final = {
    "backend_lost": _Interruption(502, "The instance did not finish its response"),
    "body_too_long": _Interruption(413, "The request body exceeded the route's body_limit"),
    "buffer_unreadable": _Interruption(507, "The gateway could not read its buffer file"),
    "client_lost": _Interruption(0, "The client did not receive the whole response"),
    "left": _Interruption(503, "The stream was ended for draining"),
    "revoked": _Interruption(403, "The stream was ended by a change of the gateway's documents"),
    "timeout": _Interruption(504, "The response exceeded the route's idle or total timeout"),
}
"""By ``RequestOutcome.error``."""


def is_failure(status: int, grpc_status: str, error: str = "") -> bool:
    """Return whether a request failed because of the server rather than the client.

    Args:
        status: The HTTP status, which is also set when the gateway rejects a gRPC call.
        grpc_status: The gRPC status name, or empty.
        error: The failure label. It is ignored for gRPC, whose clients often cancel streams.
    """
    if grpc_status:
        return status >= _SERVER_ERRORS or (
            status < _CLIENT_ERRORS and grpc_status in GRPC_FAILURES
        )
    return status >= _SERVER_ERRORS or bool(error)


class FailedAttempt(msgspec.Struct, frozen=True, gc=False):
    """A failed attempt that was retried.

    Attributes:
        at_ns: When it failed, in Unix nanoseconds.
        why: A short label such as ``connection_refused``.
    """

    at_ns: int
    instance: str
    why: str


class RequestOutcome(msgspec.Struct, frozen=True, gc=False):
    """A completed request.

    Names become metric labels, so they come from the routing table and never from the request. They
    are empty if the request did not get that far.

    Attributes:
        began_ns: When the head arrived, in Unix nanoseconds.
        seconds: The time until the last byte of the response was sent.
        status: The response status, or 0 if no response was started.
        instance: The instance that responded, or the last one tried.
        route: The route name, or empty for a call by name that has no route.
        instance_seconds: The time from the last attempt until the instance finished responding.
        revision: The store revision by which the request was routed.
        retries: The failed attempts before the last one.
        error: A short label for a failure that the status does not show.
        client: The client's address, without the port.
        grpc_status: The gRPC status name, or empty if the request is not gRPC.
        request_id: A trusted proxy's ``X-Request-Id``, or empty.
        is_stream: Whether the response is an upgraded connection or an event stream.
        cause: The details of ``error``, or the text of the gateway's own error response.
    """

    head: RequestHead
    context: Context
    began_ns: int
    seconds: float
    status: int
    sent_bytes: int = 0
    service: str = ""
    instance: str = ""
    route: str = ""
    consumer: str = ""
    instance_seconds: float = 0.0
    revision: int = 0
    retries: tuple[FailedAttempt, ...] = ()
    error: str = ""
    client: str = ""
    is_tls: bool = False
    grpc_status: str = ""
    request_id: bytes = b""
    is_stream: bool = False
    cause: str = ""

    @property
    def counted_status(self) -> int:
        """The status for metrics, in which a response that was cut off is no success."""
        # gRPC has its own status. Healthy streams end when clients leave, time out or are drained.
        if not self.error or self.grpc_status or (self.is_stream and self.error != "backend_lost"):
            return self.status
        return _INTERRUPTIONS[self.error].status

    @property
    def failure(self) -> str:
        """Why the client did not get an instance's complete response, or an empty string."""
        text = self.cause
        if self.error and (text or self.error != "client_lost" or not self.is_stream):
            text = f"{_INTERRUPTIONS[self.error].description}: {text}".removesuffix(": ")
        return text[:_TEXT_BYTES_MAX]

    @property
    def has_failed(self) -> bool:
        """Whether the span is marked as an error."""
        return is_failure(self.status, self.grpc_status, self.error)

    @property
    def path(self) -> str:
        """The path as received. The query may contain secrets and is never recorded."""
        return as_text(self.head.target.partition(b"?")[0])


def as_text(value: bytes) -> str:
    r"""Truncate client bytes and decode them as ASCII, escaping other bytes with ``\x``."""
    return value[:_TEXT_BYTES_MAX].decode("ascii", "backslashreplace")
