"""The OTLP/HTTP span exporter, which runs in a thread so that requests never wait for it."""

import gzip
import http.client
import logging
from collections.abc import Callable
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from kvstore.errors import ConfigError
from kvstore.shared.http.blocking_client import BlockingHttpConnection
from kvstore.shared.http.tls.trust import verifying_context
from kvstore.shared.runtime.batch_worker import BatchWorker
from kvstore.shared.tracing import otlp, protobuf
from kvstore.shared.tracing.settings import TracingSettings
from kvstore.version import KVSTORE_VERSION

_ATTEMPTS_MAX: Final = 4
_PAUSE_SECONDS: Final = 0.5
_PAUSE_SECONDS_MAX: Final = 30.0
_RESPONSE_BYTES_MAX: Final = 64 * 1024
_RETRYABLE_STATUSES: Final = frozenset({429, 502, 503, 504})

_log: Final = logging.getLogger("kvstore.tracing.export")


class _ExportError(Exception):
    """The collector did not accept a batch.

    Args:
        reason: The reason, for the log.
        pause_seconds: The minimum delay before a retry, or None if the batch must not be retried.
    """

    def __init__(self, reason: str, pause_seconds: float | None = None) -> None:
        super().__init__(reason)
        self.pause_seconds = pause_seconds


class _PartialSuccess(msgspec.Struct, rename="camel"):
    rejected_spans: int | str = 0
    error_message: str = ""


class _ExportResponse(msgspec.Struct, rename="camel"):
    partial_success: _PartialSuccess | None = None


class Exporter[Item](BatchWorker[Item]):
    """A background worker that exports one span for each submitted item.

    Args:
        settings: The tracing settings, which must include an endpoint.
        scope: The instrumentation scope name.
        span: Converts an item to a span (see ``otlp.span``). It runs in the exporter's thread.
        jitter: Returns a random number from 0 to 1, which spreads out retries.

    Raises:
        ConfigError: The certificates cannot be loaded.
    """

    def __init__(
        self,
        settings: TracingSettings,
        scope: str,
        span: Callable[[Item], dict[str, Any]],
        jitter: Callable[[], float],
    ) -> None:
        url = urlsplit(settings.endpoint)
        self._name = f"{url.scheme}://{url.netloc}{url.path}"
        self._path = (url.path or "/") + (f"?{url.query}" if url.query else "")
        self._headers = dict(settings.headers)
        if "user-agent" not in map(str.lower, self._headers):
            self._headers["User-Agent"] = f"kvstore-otlp-exporter-python/{KVSTORE_VERSION}"
        encoding = "x-protobuf" if settings.is_protobuf else "json"
        self._headers["Content-Type"] = f"application/{encoding}"
        self._is_protobuf = settings.is_protobuf
        if settings.is_compressed:
            self._headers["Content-Encoding"] = "gzip"
        self._is_compressed = settings.is_compressed
        self._resource = otlp.resource(settings.resource)
        self._connection = _connection(settings)
        self._scope = scope
        self._span = span
        self._jitter = jitter
        self._hint = settings.hint
        self._is_failing = False
        super().__init__(
            "spans",
            waiting_max=settings.queue_size,
            batch_max=settings.batch_size,
            batch_seconds=settings.batch_seconds,
        )

    def _handle(self, batch: list[Item]) -> int:
        reason = ""
        body = otlp.request(self._resource, self._scope, [self._span(item) for item in batch])
        if self._is_protobuf:
            # Spans hold cached JSON fragments, so convert the finished body.
            body = protobuf.encode(msgspec.json.decode(body))
        if self._is_compressed:
            body = gzip.compress(body, 1)
        for attempt in range(_ATTEMPTS_MAX):
            try:
                dropped = self._post(body)
            except _ExportError as failure:
                reason = str(failure)
                if failure.pause_seconds is None:
                    break
                pause = max(failure.pause_seconds, _PAUSE_SECONDS * 2**attempt)
                if attempt + 1 < _ATTEMPTS_MAX and not self._pause(pause * (1 + self._jitter())):
                    break
            else:
                self._log_recovery()
                return dropped
        self._log_failure(reason)
        return len(batch)

    def _release(self) -> None:
        self._connection.close()

    def _post(self, body: bytes) -> int:
        """Send a batch once, and return the number of spans that the collector rejected."""
        self._connection.close_if_moved()
        is_new = self._connection.sock is None
        try:
            self._connection.request("POST", self._path, body, self._headers)
            response = self._connection.getresponse()
            text = response.read(_RESPONSE_BYTES_MAX)
        except (OSError, http.client.HTTPException) as error:
            self._connection.fail()
            if not is_new:
                # The collector may have closed the idle connection.
                return self._post(body)
            raise _ExportError(str(error) or type(error).__name__, 0) from error
        if not response.isclosed():
            self._connection.close()
        if 200 <= response.status < 300:
            return self._rejected(text, response.getheader("Content-Type", ""))
        reason = f"HTTP {response.status} {response.reason}"
        if response.status in _RETRYABLE_STATUSES:
            seconds = _retry_after_seconds(response.getheader("Retry-After", ""))
            raise _ExportError(reason, min(seconds, _PAUSE_SECONDS_MAX))
        raise _ExportError(reason)

    def _rejected(self, text: bytes, content_type: str) -> int:
        try:
            if "protobuf" in content_type:
                failure, message = protobuf.partial_success(text)
            else:
                partial = msgspec.json.decode(text or b"{}", type=_ExportResponse).partial_success
                partial = partial or _PartialSuccess()
                failure, message = int(partial.rejected_spans), partial.error_message
        except msgspec.DecodeError, ValueError:
            return 0
        if failure:
            _log.warning("%s rejected %d spans: %.200r", self._name, failure, message)
        return max(failure, 0)

    def _log_failure(self, reason: str) -> None:
        """Log the first failure of an outage."""
        if not self._is_failing:
            self._is_failing = True
            _log.warning(
                "Cannot export spans to %s: %s. Dropping spans until it recovers. %s.",
                self._name,
                reason,
                self._hint,
            )

    def _log_recovery(self) -> None:
        if self._is_failing:
            self._is_failing = False
            _log.warning(
                "Span export to %s resumed; %d spans dropped so far", self._name, self.dropped
            )


def _retry_after_seconds(value: str) -> float:
    """Parse ``Retry-After``, which holds seconds or a date (RFC 9110 §10.2.3)."""
    try:
        if value.isdecimal():
            return float(value)
        return max((parsedate_to_datetime(value) - datetime.now(UTC)).total_seconds(), 0)
    except TypeError, ValueError, OverflowError:
        return 0


def _connection(settings: TracingSettings) -> BlockingHttpConnection:
    """Create a connection, which connects on first use and after each failure."""
    url = urlsplit(settings.endpoint)
    assert url.hostname is not None, "validated by read_environment"
    if url.scheme == "http":
        return BlockingHttpConnection(url.hostname, url.port, settings.timeout_seconds)
    context = verifying_context()
    try:
        if settings.certificate:
            context.load_verify_locations(settings.certificate)
        else:
            context.load_default_certs()
    except OSError as error:
        raise ConfigError(
            f"cannot load OTEL_EXPORTER_OTLP_CERTIFICATE={settings.certificate} "
            f"({error.strerror or error}); expected a PEM certificate file"
        ) from error
    if settings.client_certificate or settings.client_key:
        try:
            # Without a password, OpenSSL would prompt on the terminal for an encrypted key.
            context.load_cert_chain(settings.client_certificate, settings.client_key or None, "")
        except OSError as error:
            raise ConfigError(
                f"cannot load OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE={settings.client_certificate} "
                f"with OTEL_EXPORTER_OTLP_CLIENT_KEY={settings.client_key} "
                f"({error.strerror or error}); expected a PEM certificate and an unencrypted key"
            ) from error
    return BlockingHttpConnection(url.hostname, url.port, settings.timeout_seconds, context)
