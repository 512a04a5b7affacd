"""Leadership, membership and consensus metrics."""

from collections import Counter
from typing import Final, NamedTuple

from kvstore.member.metrics.definition import Metric, Samples, counter, gauge
from kvstore.member.node.membership.changes import MembershipChanges
from kvstore.member.node.membership.data_loss import LostMembers
from kvstore.member.node.membership.replacements import Replacements
from kvstore.member.node.replication.applier import Applier
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.replication.proposals import Proposals
from kvstore.member.node.replication.reads import Reads
from kvstore.member.node.status import NodeStatus
from kvstore.util.prometheus import labels
from kvstore.version import CLUSTER_VERSION, KVSTORE_VERSION, VERSION


class Parts(NamedTuple):
    """The components that these metrics read."""

    view: NodeStatus
    driver: Driver
    proposals: Proposals
    reads: Reads
    applier: Applier
    membership_changes: MembershipChanges
    lost_members: LostMembers
    replacements: Replacements


def _cluster_version(parts: Parts) -> Samples:
    agreed = parts.view.machine.cluster_version or CLUSTER_VERSION
    return [(labels(cluster_version=agreed.rpartition(".")[0]), 1)]


def _members(parts: Parts) -> Samples:
    roles = Counter(
        "replica" if member.isReplica else "learner" if member.isLearner else "voter"
        for member in parts.view.roster.members.values()
    )
    return [(labels(role=role), roles[role]) for role in ("voter", "learner", "replica")]


METRICS: Final[tuple[Metric[Parts], ...]] = (
    gauge(
        "etcd_server_has_leader",
        "1 if this member has a leader, otherwise 0",
        lambda parts: not parts.driver.is_leaderless,
        alert="0 for a minute: writes are failing",
    ),
    gauge(
        "etcd_server_is_leader",
        "1 if this member is the leader",
        lambda parts: parts.view.leads,
    ),
    gauge(
        "etcd_server_is_learner",
        "1 if this member is a learner, but not a replica",
        lambda parts: parts.view.is_learner,
    ),
    gauge(
        "kvstore_is_replica",
        "1 if this member is a read replica",
        lambda parts: parts.view.is_replica,
    ),
    gauge(
        "kvstore_replica_stale",
        "1 if this member is a replica that rejects reads because it has not caught up",
        lambda parts: parts.view.is_replica and parts.view.is_stale,
        alert="1 for five minutes",
    ),
    counter(
        "etcd_server_leader_changes_seen_total",
        "Leader changes seen by this member",
        lambda parts: parts.driver.leader_changes_total,
        alert="4 in 15 minutes: disks, networks or machines are too slow",
    ),
    gauge(
        "etcd_server_proposals_committed_total",
        "Index of the last committed log entry; one entry may hold up to 64 writes",
        lambda parts: parts.view.raft.commit_index,
    ),
    gauge(
        "etcd_server_proposals_applied_total",
        "Index of the last applied entry",
        lambda parts: parts.view.machine.applied_index,
        alert="more than 5000 behind the commit index",
    ),
    gauge(
        "etcd_server_proposals_pending",
        "Client writes in flight on this member",
        lambda parts: len(parts.proposals),
        alert="more than 1000 for minutes",
    ),
    counter(
        "etcd_server_proposals_failed_total",
        "Writes that failed, or whose outcome is unknown",
        lambda parts: parts.proposals.failed_total,
        alert="5 per second for 15 minutes",
    ),
    counter(
        "etcd_server_read_indexes_failed_total",
        "Linearizable reads that timed out waiting for a leader",
        lambda parts: parts.reads.failed_total,
        alert="any for minutes",
    ),
    counter(
        "etcd_server_slow_read_indexes_total",
        "ReadIndex rounds that took longer than an election timeout, or were retried because there "
        "was no leader",
        lambda parts: parts.reads.slow_rounds_total,
        alert="any for minutes: the leader or the network is slow",
    ),
    counter(
        "etcd_server_heartbeat_send_failures_total",
        "Ticks, and therefore heartbeats, delayed by more than two intervals because the process "
        "or machine stalled. Reported by every member, not only the leader",
        lambda parts: parts.driver.slow_ticks_total,
        alert="any for minutes: the machine is overloaded",
    ),
    counter(
        "kvstore_loop_stalls_total",
        "Alias of `etcd_server_heartbeat_send_failures_total`",
        lambda parts: parts.driver.slow_ticks_total,
    ),
    counter(
        "kvstore_loop_iterations_total",
        "Event batches processed by the Raft driver",
        lambda parts: parts.driver.iterations_total,
    ),
    counter(
        "etcd_server_slow_apply_total",
        "Commands that took more than 100 ms to apply, such as very large deletes and "
        "transactions. Other requests are served concurrently",
        lambda parts: parts.applier.slow_total,
    ),
    gauge(
        "etcd_server_version",
        "1, with the etcd API version in the `server_version` label",
        lambda _: [(labels(kvstore_version=KVSTORE_VERSION, server_version=VERSION), 1)],
    ),
    gauge(
        "etcd_cluster_version",
        "1, with the negotiated version in the `cluster_version` label",
        _cluster_version,
    ),
    gauge(
        "etcd_server_id",
        "1, with this member's ID in the `server_id` label",
        lambda parts: [(labels(server_id=f"{parts.view.member_id:x}"), 1)],
    ),
    gauge(
        "kvstore_version",
        "1, with the kvstore version in the `version` label",
        lambda _: [(labels(version=KVSTORE_VERSION), 1)],
        alert="differs between members for a day",
    ),
    gauge(
        "kvstore_state_format",
        "The cluster's state format. Versions that do not support it cannot start",
        lambda parts: parts.view.machine.state_format,
    ),
    gauge(
        "kvstore_raft_term",
        "The current Raft term",
        lambda parts: parts.view.raft.term,
    ),
    counter(
        "kvstore_proposals_rejected_total",
        "Writes rejected because too many were in flight",
        lambda parts: parts.proposals.rejected_total,
        alert="any for minutes",
    ),
    counter(
        "kvstore_proposals_resent_total",
        "Writes proposed again after a leader change or a late response",
        lambda parts: parts.proposals.resent_total,
    ),
    counter(
        "kvstore_reads_rejected_total",
        "Linearizable reads rejected because too many were in flight",
        lambda parts: parts.reads.rejected_total,
        alert="any for minutes",
    ),
    counter(
        "kvstore_apply_sliced_total",
        "Commands large enough to be applied in slices",
        lambda parts: parts.applier.huge_total,
    ),
    gauge(
        "kvstore_members",
        "Cluster members, by `role` (`voter`, `learner`, `replica`)",
        _members,
    ),
    counter(
        "etcd_server_learner_promote_successes",
        "Learners promoted by this member as leader",
        lambda parts: parts.membership_changes.promotions_total,
    ),
    counter(
        "etcd_server_learner_promote_failures",
        "Rejected promotions, by `Reason`; usually the learner had not caught up",
        lambda parts: [
            (labels(Reason=reason), count)
            for reason, count in sorted(parts.membership_changes.rejected_promotions.items())
        ],
    ),
    gauge(
        "kvstore_members_replacing",
        "Members being replaced after data loss, until the new member is promoted. The leader "
        "counts them from their request, other members from when the new member is added",
        lambda parts: len({*parts.view.roster.successors, *parts.lost_members.waiting()}),
        alert="nonzero for 15 minutes",
    ),
    counter(
        "kvstore_members_replaced_total",
        "Members replaced after data loss by this member as leader",
        lambda parts: parts.replacements.replaced_total,
        alert="any: investigate the disk",
    ),
)
