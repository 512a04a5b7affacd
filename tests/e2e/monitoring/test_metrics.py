"""Tests that a running node exports the metrics and labels that etcd's alerts and
dashboards use.
"""

import re
import urllib.request
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster

pytestmark = pytest.mark.e2e

CALL_LABELS = ("grpc_method", "grpc_service", "grpc_type")
READ: dict[str, tuple[str, ...]] = {
    # Used by etcd's rules and dashboards (contrib/mixin), and by kube-prometheus.
    "etcd_disk_backend_commit_duration_seconds_bucket": ("le",),
    "etcd_disk_wal_fsync_duration_seconds_bucket": ("le",),
    "etcd_mvcc_db_total_size_in_bytes": (),
    "etcd_mvcc_db_total_size_in_use_in_bytes": (),
    "etcd_network_client_grpc_received_bytes_total": (),
    "etcd_network_client_grpc_sent_bytes_total": (),
    "etcd_network_peer_received_bytes_total": ("From",),
    "etcd_network_peer_round_trip_time_seconds_bucket": ("To", "le"),
    "etcd_network_peer_sent_bytes_total": ("To",),
    "etcd_network_peer_sent_failures_total": ("To",),
    "etcd_server_has_leader": (),
    "etcd_server_leader_changes_seen_total": (),
    "etcd_server_proposals_applied_total": (),
    "etcd_server_proposals_committed_total": (),
    "etcd_server_proposals_failed_total": (),
    "etcd_server_proposals_pending": (),
    "etcd_server_quota_backend_bytes": (),
    "grpc_server_handled_total": ("grpc_code", *CALL_LABELS),
    "grpc_server_handling_seconds_bucket": (*CALL_LABELS, "le"),
    "grpc_server_started_total": CALL_LABELS,
    "process_resident_memory_bytes": (),
    # Used by earlier versions of etcd.
    "etcd_debugging_mvcc_db_total_size_in_bytes": (),
    "process_max_fds": (),
    "process_open_fds": (),
    # Used by other popular dashboards, such as OpenShift's.
    "etcd_cluster_version": ("cluster_version",),
    "etcd_debugging_mvcc_delete_total": (),
    "etcd_debugging_mvcc_events_total": (),
    "etcd_debugging_mvcc_keys_total": (),
    "etcd_debugging_mvcc_put_total": (),
    "etcd_debugging_mvcc_slow_watcher_total": (),
    "etcd_debugging_mvcc_watch_stream_total": (),
    "etcd_debugging_mvcc_watcher_total": (),
    "etcd_disk_backend_commit_duration_seconds_count": (),
    "etcd_disk_backend_commit_duration_seconds_sum": (),
    "etcd_disk_wal_fsync_duration_seconds_count": (),
    "etcd_disk_wal_fsync_duration_seconds_sum": (),
    "etcd_disk_wal_write_bytes_total": (),
    "etcd_mvcc_delete_total": (),
    "etcd_mvcc_put_total": (),
    "etcd_server_health_failures": (),
    "etcd_server_health_success": (),
    "etcd_server_heartbeat_send_failures_total": (),
    "etcd_server_id": ("server_id",),
    "etcd_server_is_leader": (),
    "etcd_server_is_learner": (),
    "etcd_server_read_indexes_failed_total": (),
    "etcd_server_slow_apply_total": (),
    "etcd_server_slow_read_indexes_total": (),
    "etcd_server_version": ("kvstore_version", "server_version"),
    "grpc_server_msg_received_total": CALL_LABELS,
    "grpc_server_msg_sent_total": CALL_LABELS,
    "process_cpu_seconds_total": (),
    "process_start_time_seconds": (),
    "process_virtual_memory_bytes": (),
    # All other etcd 3.4 to 3.7 metrics that apply to kvstore.
    "etcd_debugging_lease_granted_total": (),
    "etcd_debugging_lease_revoked_total": (),
    "etcd_debugging_lease_ttl_total_bucket": ("le",),
    "etcd_debugging_mvcc_pending_events_total": (),
    "etcd_debugging_mvcc_range_total": (),
    "etcd_debugging_mvcc_txn_total": (),
    "etcd_mvcc_db_open_read_transactions": (),
    "etcd_mvcc_range_total": (),
    "etcd_mvcc_txn_total": (),
    "etcd_network_active_peers": ("Local", "Remote"),
    "etcd_network_disconnected_peers_total": ("Local", "Remote"),
    "etcd_network_known_peers": ("Local", "Remote"),
    "etcd_network_peer_received_failures_total": ("From",),
    "etcd_network_snapshot_receive_failures": ("From",),
    "etcd_network_snapshot_receive_inflights_total": ("From",),
    "etcd_network_snapshot_receive_success": ("From",),
    "etcd_network_snapshot_receive_total_duration_seconds_bucket": ("From", "le"),
    "etcd_network_snapshot_send_failures": ("To",),
    "etcd_network_snapshot_send_inflights_total": ("To",),
    "etcd_network_snapshot_send_success": ("To",),
    "etcd_network_snapshot_send_total_duration_seconds_bucket": ("To", "le"),
    "etcd_server_client_requests_total": ("client_api_version", "type"),
    "etcd_server_healthcheck": ("name", "type"),
    "etcd_server_healthchecks_total": ("name", "status", "type"),
    "etcd_server_learner_promote_successes": (),
    "etcd_server_snapshot_apply_in_progress_total": (),
    "os_fd_limit": (),
    "os_fd_used": (),
}
"""Sample names and their labels in etcd."""


def metrics_of(cluster: Cluster) -> str:
    """Make some calls and scrape the leader, the only member that measures round trips."""
    leader = cluster.leader()
    with leader.client() as client:
        client.put(b"metrics/a", b"1")
        client.get(b"metrics/a")
    # Check metrics appear only after the first check.
    urllib.request.urlopen(f"{leader.client_url}/readyz", timeout=10).close()
    with urllib.request.urlopen(f"{leader.client_url}/metrics", timeout=10) as response:
        text: str = response.read().decode()
    return text


def test_metrics_for_etcd_alerts_and_dashboards_exist(shared_cluster: Cluster) -> None:
    exported: dict[str, set[tuple[str, ...]]] = {}
    values: dict[tuple[str, ...], float] = {}
    samples = re.findall(r"^(\w+)(?:\{(.*)\})? (\S+)$", metrics_of(shared_cluster), re.MULTILINE)
    for name, pairs, value in samples:
        labels = dict(re.findall(r'(\w+)="([^"]*)"', pairs))
        exported.setdefault(name, set()).add(tuple(sorted(labels)))
        values[name, *labels.values()] = float(value)
    assert {name: exported.get(name) for name in READ} == {
        name: {tuple(sorted(labels))} for name, labels in READ.items()
    }
    # Rules divide by the quota and compare against it.
    assert values["etcd_server_quota_backend_bytes",] > values["etcd_mvcc_db_total_size_in_bytes",]
    assert values["etcd_cluster_version", "3.7"] == 1


def test_every_metric_is_documented(shared_cluster: Cluster) -> None:
    page = (Path(__file__).parents[3] / "docs" / "reference" / "metrics.md").read_text()
    described = re.findall(r"^\| `(\w+)`", page, re.MULTILINE)
    shown = re.findall(r"^# TYPE (\w+)", metrics_of(shared_cluster), re.MULTILINE)
    assert sorted(described) == sorted(shown)
