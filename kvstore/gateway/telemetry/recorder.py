"""The recorder for each completed request's span, access log line and metrics."""

import os
from collections.abc import Callable
from typing import Final

from kvstore.gateway.telemetry.access_log import AccessLog
from kvstore.gateway.telemetry.metrics import Counts
from kvstore.gateway.telemetry.request_record import RequestOutcome
from kvstore.shared.runtime.gc_tuning import CycleCollector
from kvstore.shared.tracing.context import Context
from kvstore.shared.tracing.export import Exporter
from kvstore.shared.tracing.propagation import Headers, begin
from kvstore.shared.tracing.sampling import Sampler

_DIGITS: Final = 48
_IDS_PER_BATCH: Final = 128
PAUSE_SECONDS_MAX: Final = 0.25
"""The longest that a full garbage collection may delay requests."""


class Recorder:
    """Starts request spans and records request outcomes for one worker.

    Args:
        sampler: Decides whether to sample a request if the client has not decided.
        exporter: Receives spans. If None, trace context is only propagated.
        access_log: Receives log lines, or None.
        before: The counters of the worker that this one replaces, or None.
        random_bytes: Returns the given number of random bytes.
    """

    def __init__(
        self,
        sampler: Sampler,
        exporter: Exporter[RequestOutcome] | None = None,
        access_log: AccessLog | None = None,
        before: Counts | None = None,
        random_bytes: Callable[[int], bytes] = os.urandom,
    ) -> None:
        self._sampler = sampler
        self._exporter = exporter
        self._access_log = access_log
        self._random_bytes = random_bytes
        self._random_ids: list[bytes] = []
        self.counts = before or Counts()
        self._spans_dropped = self.counts.spans_dropped
        self._log_lines_dropped = self.counts.log_lines_dropped
        self.cycles = CycleCollector(PAUSE_SECONDS_MAX)
        self.cycles.freed_total = self.counts.leaked_objects
        self.cycles.skipped_total = self.counts.skipped_collections

    @property
    def has_access_log(self) -> bool:
        """Whether each request gets a log line."""
        return self._access_log is not None

    def begin(self, headers: Headers) -> Context:
        """Start a request's span and return its context.

        Args:
            headers: The request's headers, or just those in ``HEADER_NAMES``.
        """
        if not self._random_ids:
            # Amortize one system call over many requests.
            digits = self._random_bytes(_DIGITS // 2 * _IDS_PER_BATCH).hex().encode()
            self._random_ids = [digits[at : at + _DIGITS] for at in range(0, len(digits), _DIGITS)]
        return begin(headers, self._random_ids.pop(), self._sampler)

    def end(self, outcome: RequestOutcome) -> None:
        """Record a completed request."""
        self.counts.add(outcome)
        context = outcome.context
        if self._exporter is not None and (
            context.is_sampled
            or (self._sampler.keeps_errors and not context.parent_id and outcome.has_failed)
        ):
            self._exporter.add(outcome)
        if self._access_log is not None:
            self._access_log.add(outcome)

    def count_dropped(self) -> None:
        """Update the counts of dropped spans and log lines, and of collected garbage."""
        counts = self.counts
        counts.leaked_objects = self.cycles.freed_total
        counts.skipped_collections = self.cycles.skipped_total
        if self._exporter is not None:
            counts.spans_dropped = self._spans_dropped + self._exporter.dropped
        if self._access_log is not None:
            counts.log_lines_dropped = self._log_lines_dropped + self._access_log.dropped

    def close(self, seconds: float) -> None:
        """Flush the log and the spans, blocking for up to ``seconds`` on each."""
        for each in (self._access_log, self._exporter):
            if each is not None:
                each.close(seconds)
