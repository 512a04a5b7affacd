"""Metrics of the readers of ``/v1/config``."""

from typing import Final

from kvstore.member.metrics.definition import Metric, gauge
from kvstore.member.rpc.readers.table import ReaderTable

METRICS: Final[tuple[Metric[ReaderTable], ...]] = (
    gauge(
        "kvstore_readers_failing",
        "Readers of `/v1/config` whose last read from this member, within two minutes, got 409",
        ReaderTable.count_failing,
        alert="any for 5 minutes: `kvstore doctor` names the document",
    ),
)
