"""Snapshot and backup metrics."""

from collections.abc import Callable
from typing import Final, NamedTuple

from kvstore.member.metrics.definition import (
    Metric,
    Samples,
    counter,
    gauge,
    histogram,
    histogram_samples,
)
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.node.snapshots.snapshot_export import SnapshotExports
from kvstore.member.node.snapshots.stats import MemberTransfers
from kvstore.member.node.status import NodeStatus
from kvstore.util.prometheus import labels


class Parts(NamedTuple):
    """The components that these metrics read."""

    view: NodeStatus
    snapshots: SnapshotManager
    exports: SnapshotExports


def _transfers(parts: Parts, label: str) -> list[tuple[str, MemberTransfers]]:
    """Return the transfer statistics of each peer. ``label`` is ``To`` or ``From``."""
    transfers = parts.snapshots.sent if label == "To" else parts.snapshots.received
    return [(f"{member:x}", transfers.by_member[member]) for member in parts.view.others]


def _counts(label: str, read: Callable[[MemberTransfers], int]) -> Callable[[Parts], Samples]:
    return lambda parts: [
        (labels(**{label: member}), read(transfer)) for member, transfer in _transfers(parts, label)
    ]


def _seconds(label: str) -> Callable[[Parts], Samples]:
    return lambda parts: [
        *histogram_samples(transfer.succeeded, **{label: member})
        for member, transfer in _transfers(parts, label)
    ]


METRICS: Final[tuple[Metric[Parts], ...]] = (
    counter(
        "kvstore_snapshots_taken_total",
        "Snapshots taken by this member",
        lambda parts: parts.snapshots.taken_total,
    ),
    counter(
        "kvstore_snapshots_sent_total",
        "Snapshots sent to followers that fell behind the log",
        lambda parts: parts.snapshots.sent.succeeded_total,
    ),
    counter(
        "etcd_network_snapshot_send_success",
        "Snapshots sent to and loaded by a peer, by `To`",
        _counts("To", lambda transfer: transfer.succeeded_total),
    ),
    counter(
        "etcd_network_snapshot_send_failures",
        "Snapshot sends that failed or were rejected, by `To`; they are retried",
        _counts("To", lambda transfer: transfer.failed_total),
        alert="any for minutes",
    ),
    gauge(
        "etcd_network_snapshot_send_inflights_total",
        "Snapshots being sent, by `To`",
        _counts("To", lambda transfer: transfer.in_flight),
    ),
    histogram(
        "etcd_network_snapshot_send_total_duration_seconds",
        "Time to send a snapshot and have the peer load it, by `To`",
        _seconds("To"),
    ),
    counter(
        "kvstore_snapshots_installed_total",
        "Snapshots that this member received and loaded",
        lambda parts: parts.snapshots.installed_total,
    ),
    counter(
        "etcd_network_snapshot_receive_success",
        "Snapshots received and loaded, by `From`",
        _counts("From", lambda transfer: transfer.succeeded_total),
    ),
    counter(
        "etcd_network_snapshot_receive_failures",
        "Snapshots that arrived incomplete or could not be loaded, by `From`",
        _counts("From", lambda transfer: transfer.failed_total),
        alert="any for minutes",
    ),
    gauge(
        "etcd_network_snapshot_receive_inflights_total",
        "Snapshots being received, by `From`",
        _counts("From", lambda transfer: transfer.in_flight),
    ),
    histogram(
        "etcd_network_snapshot_receive_total_duration_seconds",
        "Time to receive and load a snapshot, by `From`",
        _seconds("From"),
    ),
    gauge(
        "etcd_server_snapshot_apply_in_progress_total",
        "1 while a received snapshot is being loaded",
        lambda parts: parts.snapshots.is_loading,
    ),
    gauge(
        "kvstore_snapshot_exports_open",
        "Snapshot downloads in progress",
        lambda parts: parts.exports.open,
    ),
    counter(
        "kvstore_snapshot_exports_total",
        "Completed snapshot downloads",
        lambda parts: parts.exports.exported_total,
        alert="none for a day, if backups are scheduled",
    ),
    counter(
        "kvstore_snapshot_exports_rejected_total",
        "Snapshot downloads rejected because too many were in progress",
        lambda parts: parts.exports.rejected_total,
    ),
)
