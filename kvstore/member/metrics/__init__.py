"""The /metrics endpoint. Metrics use etcd's names where it has them, and ``kvstore_*`` otherwise.

Each module defines one section of the metrics reference. Components keep plain counters that are
read at scrape time, so the hot path pays for one addition at most. Each module declares the
components that it reads, and ``of_node`` supplies them.
"""

from collections.abc import Callable, Iterable

from kvstore.member.metrics import (
    alarms,
    consensus,
    disk,
    health,
    issuers,
    overload,
    peers,
    process,
    rollouts,
    snapshots,
    storage,
    watches,
)
from kvstore.member.metrics.definition import Metric, families
from kvstore.member.node.node import Node
from kvstore.util.prometheus import Family, render

__all__ = ["Metrics", "of_node"]


class Metrics:
    """The registry behind /metrics."""

    def __init__(self) -> None:
        self._sources: list[Callable[[], Iterable[Family]]] = []

    def add[S](self, metrics: Iterable[Metric[S]], source: Callable[[], S]) -> None:
        """Register metrics. ``source`` is called at each scrape and returns the object they
        read.
        """
        self._sources.append(lambda: families(metrics, source()))

    def render(self) -> bytes:
        """Render all metrics in the Prometheus text format."""
        return "".join([render(source()) for source in self._sources]).encode()


def of_node(node: Node) -> Metrics:
    """Return the metrics of a node and its process."""
    metrics = Metrics()
    metrics.add(
        consensus.METRICS,
        lambda: consensus.Parts(
            node.view,
            node.driver,
            node.proposals,
            node.reads,
            node.applier,
            node.coordination.membership_changes,
            node.coordination.lost_members,
            node.coordination.replacements,
        ),
    )
    metrics.add(
        storage.METRICS,
        lambda: storage.Parts(
            node.view.machine,
            node.config.quota_bytes,
            node.maintenance.alarms,
            node.maintenance.auto_compaction,
            node.maintenance.early_compaction,
        ),
    )
    metrics.add(
        disk.METRICS,
        lambda: disk.Parts(
            node.wal, node.maintenance.disk_monitor, node.storage.scrub, node.storage.rebuild
        ),
    )
    metrics.add(
        alarms.METRICS,
        lambda: alarms.Parts(
            node.view.machine, node.maintenance.alarms, node.maintenance.corruption
        ),
    )
    metrics.add(
        watches.METRICS,
        lambda: watches.Parts(
            node.view.machine, node.hub, node.coordination.leases, node.auth_worker
        ),
    )
    metrics.add(
        overload.METRICS,
        lambda: overload.Parts(node.view, node.replication.overload, node.coordination.leases),
    )
    metrics.add(
        health.METRICS,
        lambda: health.Parts(
            node.storage.health_sampler.now(),
            node.view,
            node.replication.voter_clocks,
            node.wall_clock(),
        ),
    )
    metrics.add(issuers.METRICS, lambda: node.storage.health_sampler.issuer_failures())
    metrics.add(peers.METRICS, lambda: peers.Parts(node.view, node.driver, node.peers))
    metrics.add(
        snapshots.METRICS,
        lambda: snapshots.Parts(node.view, node.storage.snapshots, node.storage.exports),
    )
    census = rollouts.Census(lambda: node.view.machine.store)
    metrics.add(rollouts.METRICS, lambda: census)
    metrics.add(process.METRICS, process.collect_samples)
    return metrics
