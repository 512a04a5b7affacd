"""Metrics of the periodic full garbage collection."""

from typing import Final

from kvstore.member.metrics.definition import Metric, counter
from kvstore.shared.runtime.gc_tuning import CycleCollector

METRICS: Final[tuple[Metric[CycleCollector], ...]] = (
    counter(
        "kvstore_gc_leaked_objects_total",
        "Objects in reference cycles that the hourly full garbage collection freed",
        lambda collector: collector.freed_total,
        alert="thousands per hour: report a bug",
    ),
    counter(
        "kvstore_gc_skipped_total",
        "Full garbage collections skipped because they could take a quarter of an election timeout",
        lambda collector: collector.skipped_total,
    ),
)
