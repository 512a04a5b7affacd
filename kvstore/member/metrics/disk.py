"""Write-ahead log and disk corruption metrics."""

from itertools import accumulate
from typing import Final, NamedTuple

from kvstore.member.metrics.definition import Metric, Samples
from kvstore.member.node.maintenance.disk_monitor import DiskMonitor
from kvstore.member.node.storage.rebuild import Rebuild
from kvstore.member.node.storage.scrub import Scrub
from kvstore.util.prometheus import buckets
from wal.wal import SYNC_SECONDS_BOUNDS, Wal


class Parts(NamedTuple):
    """The components that these metrics read."""

    wal: Wal
    disk_monitor: DiskMonitor
    scrub: Scrub
    rebuild: Rebuild


def _sync_seconds(parts: Parts) -> Samples:
    counts = list(accumulate(parts.wal.sync_counts))
    return buckets("", SYNC_SECONDS_BOUNDS, counts, parts.wal.sync_seconds)


METRICS: Final[tuple[Metric[Parts], ...]] = (
    Metric(
        "etcd_disk_wal_fsync_duration_seconds",
        "histogram",
        "Time to write and sync one log batch",
        _sync_seconds,
        alert="99th percentile over 0.5 s",
    ),
    Metric(
        "etcd_disk_backend_commit_duration_seconds",
        "histogram",
        "Same as `etcd_disk_wal_fsync_duration_seconds`: unlike etcd, kvstore has no backend "
        "database, so writes wait only for the log",
        _sync_seconds,
        alert="99th percentile over 0.25 s",
    ),
    Metric(
        "etcd_disk_wal_write_bytes_total",
        "gauge",
        "Bytes written to the log",
        lambda parts: parts.wal.bytes_written,
    ),
    Metric(
        "kvstore_wal_bytes_total",
        "counter",
        "Alias of `etcd_disk_wal_write_bytes_total`",
        lambda parts: parts.wal.bytes_written,
    ),
    Metric(
        "kvstore_wal_queued_bytes",
        "gauge",
        "Bytes queued for the disk",
        lambda parts: parts.wal.queued_bytes,
        alert="grows for a minute",
    ),
    Metric(
        "kvstore_disk_full",
        "gauge",
        "1 while the volume has no room for another log segment and the next snapshot",
        lambda parts: parts.wal.disk_full,
        alert="1",
    ),
    Metric(
        "kvstore_wal_slow_disk_total",
        "counter",
        "Times that the disk stalled for an election timeout",
        lambda parts: parts.disk_monitor.slow_disks_total,
        alert="any",
    ),
    Metric(
        "kvstore_scrub_bytes_total",
        "counter",
        "Log and snapshot bytes reread to detect corruption",
        lambda parts: parts.scrub.bytes_total,
    ),
    Metric(
        "kvstore_scrub_passes_total",
        "counter",
        "Completed scrubs of the log and all snapshots",
        lambda parts: parts.scrub.passes_total,
    ),
    Metric(
        "kvstore_scrub_damaged_total",
        "counter",
        "Corrupt or missing files detected",
        lambda parts: parts.scrub.damaged_total,
        alert="any: the disk is failing",
    ),
    Metric(
        "kvstore_scrub_repaired_total",
        "counter",
        "Corrupt or missing files that were repaired",
        lambda parts: parts.scrub.repaired_total,
    ),
    Metric(
        "kvstore_damaged_files",
        "gauge",
        "Corrupt or missing files not yet repaired",
        lambda parts: parts.scrub.damaged_total - parts.scrub.repaired_total,
        alert="nonzero for an hour: a restart may need a snapshot from another member",
    ),
    Metric(
        "kvstore_rebuilding",
        "gauge",
        "1 while this member waits for a snapshot after disk corruption, and does not vote",
        lambda parts: parts.rebuild.active,
        alert="1 for 10 minutes",
    ),
    Metric(
        "kvstore_rebuilt_total",
        "counter",
        "Rebuilds from a snapshot after disk corruption",
        lambda parts: parts.rebuild.rebuilt_total,
        alert="any: the disk is failing",
    ),
)
