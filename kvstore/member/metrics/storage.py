"""Key, revision and quota metrics."""

import math
from typing import Final, NamedTuple

from kvstore.member.metrics.definition import Metric, counter, gauge
from kvstore.member.node.maintenance.alarms import Alarms
from kvstore.member.node.maintenance.auto_compaction import AutoCompaction
from kvstore.member.node.maintenance.early_compaction import EarlyCompaction
from kvstore.store.apply import StateMachine


class Parts(NamedTuple):
    """The components that these metrics read."""

    machine: StateMachine
    quota_bytes: int | None
    alarms: Alarms
    auto_compaction: AutoCompaction
    early_compaction: EarlyCompaction


METRICS: Final[tuple[Metric[Parts], ...]] = (
    gauge(
        "etcd_server_quota_backend_bytes",
        "`--quota-backend-bytes`, lowered to fit a memory limit; `+Inf` if there is no quota",
        lambda parts: parts.quota_bytes or math.inf,
    ),
    # Leases count too, because they alone can fill the quota.
    gauge(
        "etcd_mvcc_db_total_size_in_bytes",
        "In-memory size of all key versions and leases, as counted against the quota. The files "
        "on disk are about the same size",
        lambda parts: parts.machine.size_bytes,
        alert="95 % of the quota",
    ),
    gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Same as `etcd_mvcc_db_total_size_in_bytes`: compaction frees memory immediately, so "
        "there is nothing to defragment",
        lambda parts: parts.machine.size_bytes,
    ),
    gauge(
        "etcd_debugging_mvcc_db_total_size_in_bytes",
        "Older etcd name of `etcd_mvcc_db_total_size_in_bytes`",
        lambda parts: parts.machine.size_bytes,
    ),
    gauge(
        "etcd_disk_defrag_inflight",
        "Always 0, because kvstore never defragments",
        lambda _: 0,
    ),
    gauge(
        "kvstore_retained_history_bytes",
        "Size of the compacted versions that policies keep, which counts against the quota",
        lambda parts: parts.machine.store.retained.used_bytes,
    ),
    gauge(
        "kvstore_quota_used_ratio",
        "Fraction of the quota in use, or 0 without a quota",
        lambda parts: parts.machine.size_bytes / (parts.quota_bytes or math.inf),
        alert="0.8",
    ),
    counter(
        "kvstore_quota_warnings_total",
        "Number of times that usage exceeded 80 % of the quota",
        lambda parts: parts.alarms.warnings_total,
    ),
    gauge(
        "etcd_debugging_mvcc_keys_total",
        "Keys, including deleted keys that are not yet compacted",
        lambda parts: parts.machine.store.key_count,
    ),
    gauge(
        "etcd_debugging_mvcc_current_revision",
        "The current revision",
        lambda parts: parts.machine.store.revision,
    ),
    gauge(
        "etcd_debugging_mvcc_compact_revision",
        "The last compacted revision, or -1 before the first compaction",
        lambda parts: parts.machine.store.compacted_revision,
    ),
    counter(
        "etcd_mvcc_put_total",
        "Keys written since this member loaded its state, including by transactions",
        lambda parts: parts.machine.store.puts_total,
    ),
    counter(
        "etcd_mvcc_delete_total",
        "Keys deleted since this member loaded its state",
        lambda parts: parts.machine.store.deletes_total,
    ),
    counter(
        "etcd_debugging_mvcc_put_total",
        "Older etcd name of `etcd_mvcc_put_total`",
        lambda parts: parts.machine.store.puts_total,
    ),
    counter(
        "etcd_debugging_mvcc_delete_total",
        "Older etcd name of `etcd_mvcc_delete_total`",
        lambda parts: parts.machine.store.deletes_total,
    ),
    gauge(
        "etcd_mvcc_db_open_read_transactions",
        "Large reads in progress that span several time slices; compaction waits for them",
        lambda parts: parts.machine.store.pins,
    ),
    counter(
        "kvstore_auto_compactions_total",
        "Automatic compactions run by this member as leader",
        lambda parts: parts.auto_compaction.compactions_total,
    ),
    counter(
        "kvstore_auto_compaction_failures_total",
        "Automatic compactions that failed",
        lambda parts: parts.auto_compaction.failures_total,
        alert="any for hours",
    ),
    counter(
        "kvstore_early_compactions_total",
        "Compactions that this member ran because of `--auto-compaction-near-quota`",
        lambda parts: parts.early_compaction.compactions_total,
        alert="any",
    ),
)
