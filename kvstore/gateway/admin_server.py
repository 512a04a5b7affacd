"""The gateway's admin endpoints: ``/metrics``, ``/livez`` and ``/readyz``.

Any worker may receive a scrape, so each publishes its counters to shared memory once per second,
and the worker that handles the request sums them.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.gateway.telemetry.metrics import Counts, increase, text, total
from kvstore.routes.errors import date_line
from kvstore.shared.http.bodies import NO_BODY
from kvstore.shared.http.status import status_line

if TYPE_CHECKING:
    from kvstore.gateway.shared_memory import SharedBuffer
    from kvstore.routes.table.table import RoutingTable
    from kvstore.shared.http.errors import HttpError
    from kvstore.shared.http.head_parser import Request
    from kvstore.shared.http.interfaces import Exchange

log = logging.getLogger("kvstore.gateway")

PUBLISH_SECONDS: Final = 1.0

_NO_CACHE: Final = b"Cache-Control: private, no-cache\r\n"
_TEXT: Final = b"Content-Type: text/plain; charset=utf-8\r\n" + _NO_CACHE
_METRICS: Final = b"Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n" + _NO_CACHE
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Counts).decode


class AdminServer:
    """Publishes this worker's counters and serves the metrics of all workers."""

    def __init__(
        self,
        buffers: Sequence[SharedBuffer],
        own: int,
        measure: Callable[[], Counts],
        table: Callable[[], RoutingTable],
        why_not_ready: Callable[[], str],
    ) -> None:
        self._buffers = buffers
        self._own = buffers[own]
        self._measure = measure
        self._table = table
        self._why_not_ready = why_not_ready
        self._is_published = True
        self._tasks: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Publish the counters periodically until canceled."""
        while True:
            self.publish()
            await asyncio.sleep(PUBLISH_SECONDS)

    def publish(self) -> None:
        """Publish the current counters."""
        is_published = self._own.write(_encode(self._measure()))
        if not is_published and self._is_published:
            log.warning("cannot update /metrics: too many service, method and status combinations")
        self._is_published = is_published

    # --- Requests ---------------------------------------------------------------------------------

    def on_request(self, exchange: Exchange, request: Request) -> None:
        """Serve an admin request."""
        head = request.head
        path = head.target.partition(b"?")[0]
        is_head = head.method == b"HEAD"
        if head.method not in (b"GET", b"HEAD"):
            _respond(exchange, b"405 Method Not Allowed\r\nAllow: GET, HEAD", "use GET or HEAD")
        elif path == b"/metrics":
            task = asyncio.create_task(self._serve_metrics(exchange, is_head=is_head))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        elif path == b"/livez":
            _respond(exchange, b"200 OK", "ok", is_head=is_head)
        elif path == b"/readyz":
            reason = self._why_not_ready()
            status = b"503 Service Unavailable" if reason else b"200 OK"
            _respond(exchange, status, reason or "ok", is_head=is_head)
        else:
            message = "not found; try /metrics, /livez or /readyz"
            _respond(exchange, b"404 Not Found", message, is_head=is_head)

    def error_response(self, error: HttpError) -> bytes:
        """Return the response to a malformed request."""
        return closing_response(error.status, str(error))

    async def _serve_metrics(self, exchange: Exchange, *, is_head: bool) -> None:
        self.publish()
        # Rendering thousands of lines would block the event loop.
        body = await asyncio.to_thread(_all_metrics, self._buffers, self._table())
        _respond(exchange, b"200 OK", body, _METRICS, is_head=is_head)


def closing_response(status: int, reason: str) -> bytes:
    """Return a complete error response that closes the connection."""
    head = status_line(status) + _TEXT + date_line()
    return head + b"Connection: close\r\n\r\n" + reason.encode() + b"\n"


def _respond(
    exchange: Exchange, status: bytes, message: str, kind: bytes = _TEXT, *, is_head: bool = False
) -> None:
    body = message.encode() if kind is _METRICS else f"{message}\n".encode()
    head = b"HTTP/1.1 %b\r\n%b%b" % (status, kind, date_line())
    if is_head:
        exchange.begin_response(head + b"Content-Length: %d\r\n" % len(body), NO_BODY)
        exchange.end_response()
    else:
        exchange.respond(head, body)


def _all_metrics(buffers: Sequence[SharedBuffer], table: RoutingTable) -> str:
    workers = [_decode(data) for buffer in buffers if (data := buffer.read())]
    # Workers publish only the ejected, starting and resting instances.
    counts = total(workers)
    ejected = counts.instances
    counts.instances = {
        pair: each.weight > 0 and not each.draining and ejected.get(pair, True)
        for each in table.services.all_instances()
        for pair in ((each.service, each.name),)
    }
    counts.resting = {pair: pair in counts.resting for pair in counts.instances}
    # A service that lost its last instance has no instance_up series left to alert on.
    counts.service_instances = dict.fromkeys(table.routed_services(), 0)
    for (service, _), is_up in counts.instances.items():
        increase(counts.service_instances, service, is_up)
    return text(counts)


def inherited_counts(buffer: SharedBuffer) -> Counts:
    """Return the counters of the worker that this one replaces, so that they never decrease."""
    data = buffer.read()
    return _decode(data) if data else Counts()
