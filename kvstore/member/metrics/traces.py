"""Trace export metrics."""

from typing import Any, Final

from kvstore.member.metrics.definition import Metric, counter
lazy from kvstore.shared.tracing.export import Exporter

METRICS: Final[tuple[Metric[Exporter[Any] | None], ...]] = (
    counter(
        "kvstore_spans_lost_total",
        "Spans that could not be delivered to the collector",
        lambda spans: 0 if spans is None else spans.dropped,
        alert="any for hours: traces have gaps",
    ),
)
