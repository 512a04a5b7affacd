"""The access log: one JSON line per request, written to standard output or a file."""

import msgspec

from kvstore.gateway.telemetry.request_record import METHODS, RequestOutcome, as_text
from kvstore.shared.runtime.json_log import BATCH_SECONDS, JsonLog, timestamp


class AccessLine(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """One access log entry. The field names and their order are a public interface."""

    time: str
    method: str
    path: str
    status: int
    bytes: int
    seconds: float
    backend_seconds: float
    service: str
    instance: str
    route: str
    consumer: str
    trace_id: str
    attempts: int
    client: str
    host: str
    grpc_status: str = ""
    request_id: str = ""
    error: str = ""


def line(outcome: RequestOutcome) -> AccessLine:
    """Return the log entry for a request."""
    head = outcome.head
    return AccessLine(
        timestamp(outcome.began_ns // 1_000_000),
        METHODS.get(head.method) or as_text(head.method),
        outcome.path,
        outcome.status,
        outcome.sent_bytes,
        int(outcome.seconds * 1e6) / 1e6,
        int(outcome.instance_seconds * 1e6) / 1e6,
        outcome.service,
        outcome.instance,
        outcome.route,
        outcome.consumer,
        outcome.context.trace_id.decode(),
        len(outcome.retries) + 1 if outcome.instance else 0,
        outcome.client,
        as_text(head.first(b"host") or b""),
        outcome.grpc_status,
        outcome.request_id.decode(),
        outcome.failure,
    )


class AccessLog(JsonLog[RequestOutcome]):
    """Writes one line per request outcome.

    Args:
        target: A path, or ``-`` for standard output.
        batch_seconds: How long to collect lines before writing them.

    Raises:
        ConfigError: The file cannot be written.
    """

    def __init__(self, target: str, batch_seconds: float = BATCH_SECONDS) -> None:
        super().__init__("access log", target, batch_seconds)

    def _lines(self, batch: list[RequestOutcome]) -> list[AccessLine]:
        return [line(outcome) for outcome in batch]
