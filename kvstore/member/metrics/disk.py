"""Write-ahead log and disk corruption metrics."""

from itertools import accumulate
from typing import Final, NamedTuple

from kvstore.member.metrics.definition import Metric, Samples, counter, gauge, histogram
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
    histogram(
        "etcd_disk_wal_fsync_duration_seconds",
        "Time to write and sync one log batch",
        _sync_seconds,
        alert="99th percentile over 0.5 s",
    ),
    histogram(
        "etcd_disk_backend_commit_duration_seconds",
        "Same as `etcd_disk_wal_fsync_duration_seconds`: unlike etcd, kvstore has no backend "
        "database, so writes wait only for the log",
        _sync_seconds,
        alert="99th percentile over 0.25 s",
    ),
    gauge(
        "etcd_disk_wal_write_bytes_total",
        "Bytes written to the log",
        lambda parts: parts.wal.bytes_written,
    ),
    counter(
        "kvstore_wal_bytes_total",
        "Alias of `etcd_disk_wal_write_bytes_total`",
        lambda parts: parts.wal.bytes_written,
    ),
    gauge(
        "kvstore_wal_queued_bytes",
        "Bytes queued for the disk",
        lambda parts: parts.wal.queued_bytes,
        alert="grows for a minute",
    ),
    gauge(
        "kvstore_disk_full",
        "1 while the volume has no room for another log segment and the next snapshot",
        lambda parts: parts.wal.disk_full,
        alert="1",
    ),
    counter(
        "kvstore_wal_slow_disk_total",
        "Times that the disk stalled for an election timeout; keeps rising during a long stall",
        lambda parts: parts.disk_monitor.slow_disks_total,
        alert="any",
    ),
    counter(
        "kvstore_scrub_bytes_total",
        "Log and snapshot bytes reread to detect corruption",
        lambda parts: parts.scrub.bytes_total,
    ),
    counter(
        "kvstore_scrub_passes_total",
        "Completed scrubs of the log and all snapshots",
        lambda parts: parts.scrub.passes_total,
    ),
    counter(
        "kvstore_scrub_damaged_total",
        "Corrupt or missing files detected",
        lambda parts: parts.scrub.damaged_total,
        alert="any: the disk is failing",
    ),
    counter(
        "kvstore_scrub_repaired_total",
        "Corrupt or missing files that were repaired",
        lambda parts: parts.scrub.repaired_total,
    ),
    gauge(
        "kvstore_damaged_files",
        "Corrupt or missing files not yet repaired",
        lambda parts: parts.scrub.damaged_total - parts.scrub.repaired_total,
        alert="nonzero for an hour: a restart may need a snapshot from another member",
    ),
    gauge(
        "kvstore_rebuilding",
        "1 while this member waits for a snapshot after disk corruption, and does not vote",
        lambda parts: parts.rebuild.active,
        alert="1 for 10 minutes",
    ),
    counter(
        "kvstore_rebuilt_total",
        "Rebuilds from a snapshot after disk corruption",
        lambda parts: parts.rebuild.rebuilt_total,
        alert="any: the disk is failing",
    ),
)
