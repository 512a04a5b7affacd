"""Watch, lease and authentication metrics."""

from typing import Final, NamedTuple

from kvstore.member.metrics.definition import Metric, counter, gauge, histogram, histogram_samples
from kvstore.member.node.auth_worker import AuthWorker
from kvstore.member.node.lease_manager import LeaseManager
from kvstore.store.apply import StateMachine
from kvstore.store.watch.hub import WatchHub


class Parts(NamedTuple):
    """The components that these metrics read."""

    machine: StateMachine
    hub: WatchHub
    leases: LeaseManager
    auth_worker: AuthWorker


METRICS: Final[tuple[Metric[Parts], ...]] = (
    gauge(
        "etcd_debugging_mvcc_watch_stream_total",
        "Open watch streams",
        lambda parts: parts.hub.streams,
    ),
    gauge(
        "etcd_debugging_mvcc_watcher_total",
        "Watchers on open streams",
        lambda parts: parts.hub.watchers,
        alert="grows for days: a client is leaking watches",
    ),
    gauge(
        "etcd_debugging_mvcc_slow_watcher_total",
        "Watchers that are catching up from the revision log",
        lambda parts: parts.hub.lagging,
        alert="nonzero for 10 minutes",
    ),
    counter(
        "etcd_debugging_mvcc_events_total",
        "Events sent to watchers",
        lambda parts: parts.hub.events_total,
    ),
    gauge(
        "etcd_debugging_mvcc_pending_events_total",
        "Events buffered in memory for delivery to clients",
        lambda parts: parts.hub.pending_events,
    ),
    gauge(
        "kvstore_leases",
        "Active leases",
        lambda parts: len(parts.machine.lessor),
        alert="grows for days: a client is leaking leases",
    ),
    counter(
        "etcd_debugging_lease_granted_total",
        "Leases granted in the cluster since this member loaded its state",
        lambda parts: parts.machine.lessor.granted.total,
    ),
    counter(
        "etcd_debugging_lease_revoked_total",
        "Leases revoked or expired since this member loaded its state",
        lambda parts: parts.machine.lessor.revoked_total,
    ),
    histogram(
        "etcd_debugging_lease_ttl_total",
        "TTLs of granted leases, in seconds",
        lambda parts: histogram_samples(parts.machine.lessor.granted),
    ),
    counter(
        "etcd_debugging_lease_renewed_total",
        "Leases renewed by this member as leader",
        lambda parts: parts.leases.renewed_total,
    ),
    counter(
        "etcd_debugging_server_lease_expired_total",
        "Leases expired by this member as leader",
        lambda parts: parts.leases.expired_total,
    ),
    counter(
        "etcd_server_lease_expired_total",
        "Alias of `etcd_debugging_server_lease_expired_total`",
        lambda parts: parts.leases.expired_total,
    ),
    gauge(
        "etcd_debugging_auth_revision",
        "The revision of users, roles and permissions",
        lambda parts: parts.machine.auth.revision,
    ),
    counter(
        "kvstore_passwords_rejected_total",
        "Logins and password changes rejected because too many were queued, or abandoned there",
        lambda parts: parts.auth_worker.rejected_total,
        alert="any for minutes: a client is guessing passwords or logging in for every request",
    ),
)
