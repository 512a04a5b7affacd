"""Audit log metrics."""

from typing import Final

from kvstore.member.metrics.definition import Metric, counter
lazy from kvstore.member.rpc.audit import AuditLog

METRICS: Final[tuple[Metric[AuditLog | None], ...]] = (
    counter(
        "kvstore_audit_lines_lost_total",
        "Audit log lines that could not be written",
        lambda log: 0 if log is None else log.dropped,
        alert="any: the disk may be full",
    ),
)
