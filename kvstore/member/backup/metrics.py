"""Backup metrics, served over HTTP or written to a file for node_exporter."""

from collections.abc import Iterator
from pathlib import Path

from prometheus_client import generate_latest
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.registry import Collector

from kvstore.atomic_file import replace_file

_LAST_SUCCESS = "kvstore_backup_last_success_timestamp_seconds"
_SIZE = "kvstore_backup_size_bytes"
_FAILURES = "kvstore_backup_failures_total"


class BackupMetrics(Collector):
    """A Prometheus collector for backup results.

    Attributes:
        last_success: The Unix time of the newest backup, or 0 if there is none. While that is
            unknown, it is None and both gauges are omitted, so alerts use their last values.
        size_bytes: The size of that backup.
        failures: The number of failed attempts.
    """

    def __init__(self) -> None:
        self.last_success: float | None = 0.0
        self.size_bytes = 0.0
        self.failures = 0.0

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics for ``prometheus_client``."""
        yield CounterMetricFamily(_FAILURES, "Failed backup attempts.", self.failures)
        if self.last_success is None:
            return
        yield GaugeMetricFamily(
            _LAST_SUCCESS,
            "Unix time of the newest verified backup, or 0 if there is none.",
            self.last_success,
        )
        yield GaugeMetricFamily(_SIZE, "Size of the newest verified backup.", self.size_bytes)

    def resume(self, path: Path) -> None:
        """Load the values that an earlier process wrote. A file in another format is ignored.

        Raises:
            OSError: The file exists but is unreadable.
        """
        try:
            families = list(text_string_to_metric_families(path.read_text("utf-8")))
        except FileNotFoundError, ValueError:
            return
        values = {sample.name: sample.value for family in families for sample in family.samples}
        self.last_success = values.get(_LAST_SUCCESS, 0.0)
        self.size_bytes = values.get(_SIZE, 0.0)
        self.failures = values.get(_FAILURES, 0.0)

    def write(self, path: Path) -> None:
        """Write the metrics to a file atomically.

        Raises:
            OSError: The file cannot be written.
        """
        replace_file(path, generate_latest(self), mode=0o666)
