"""The components of a node in four layers, each built from the ones before it.

Components register tick callbacks when they are created, so they tick in the order of this file.
"""

import asyncio
import random
from collections.abc import Callable
from functools import partial

from kvstore.member.config.server import ServerConfig
from kvstore.member.node.gateway_history import GatewayHistory
from kvstore.member.node.identity import BootstrapInfo
from kvstore.member.node.internal_proposals import InternalProposals
from kvstore.member.node.lease_manager import LeaseManager
from kvstore.member.node.maintenance.alarms import Alarms
from kvstore.member.node.maintenance.auto_compaction import AutoCompaction, new_rule
from kvstore.member.node.maintenance.cluster_health import ClusterHealthCollector
from kvstore.member.node.maintenance.corruption import CorruptionCheck
from kvstore.member.node.maintenance.disk_monitor import DiskMonitor, warn_of_small_volume
from kvstore.member.node.maintenance.disk_space import DiskSpace
from kvstore.member.node.maintenance.early_compaction import EarlyCompaction
from kvstore.member.node.maintenance.member_health import MemberHealthSampler
from kvstore.member.node.maintenance.memory_sweeper import MemorySweeper
from kvstore.member.node.maintenance.stall_detector import StallDetector
from kvstore.member.node.membership.changes import MembershipChanges
from kvstore.member.node.membership.cluster_version import VersionNegotiator
from kvstore.member.node.membership.data_loss import LostMembers
from kvstore.member.node.membership.election_history import ElectionHistory
from kvstore.member.node.membership.freshness import Freshness
from kvstore.member.node.membership.leader_priority import LeaderPriority
from kvstore.member.node.membership.leader_transfer import LeadershipTransfer
from kvstore.member.node.membership.peer_handler import PeerHandler
from kvstore.member.node.membership.peer_links import PeerLinks
from kvstore.member.node.membership.peer_releases import PeerReleases
from kvstore.member.node.membership.peer_set import PeerSet
from kvstore.member.node.membership.planned_transfers import PlannedTransfers
from kvstore.member.node.membership.reachability import Reachability
from kvstore.member.node.membership.reconciler import MembershipReconciler
from kvstore.member.node.membership.reconfig_check import ReconfigCheck
from kvstore.member.node.membership.replacements import Replacements
from kvstore.member.node.overload import Overload
from kvstore.member.node.replication.applier import Applier
from kvstore.member.node.replication.command_times import CommandTimes
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.member.node.replication.proposals import Proposals
from kvstore.member.node.replication.reads import Reads
from kvstore.member.node.replication.rtt import RoundTrips
from kvstore.member.node.replication.voter_clocks import VoterClocks
from kvstore.member.node.revocations import Revocations
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.node.snapshots.snapshot_export import SnapshotExports
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.storage import bootstrap, quarantine
from kvstore.member.node.storage.directory_watch import DirectoryWatch
from kvstore.member.node.storage.rebuild import Rebuild
from kvstore.member.node.storage.reencryption import Reencryption
from kvstore.member.node.storage.scrub import Scrub
from kvstore.member.node.storage.state_factory import StateFactory
from kvstore.member.node.transport.interfaces import Network
from kvstore.member.node.transport.peers import Peers
from kvstore.shared.http.intake import Intake
from kvstore.shared.runtime.memory_limit import MemoryLimit
from kvstore.store.apply import StateMachine
from kvstore.store.watch.hub import WatchHub
from kvstore.util.time_slicing import ClockBudget, RoundRobin
from raft.node import RaftNode
from wal.encryption import Keyring
from wal.interfaces import Disk
from wal.snapshot_file import SnapshotFile

READS_MAX = 100_000
REQUEST_SECONDS = 5.0
"""As in etcd, the request timeout is this plus two election timeouts."""
SEQUENCE_BITS = 48


class Replication:
    """Raft and its queues: the path from a proposal to the applied state.

    Args:
        fail: Stops the member after a fatal error, and completes ``failed``.
    """

    def __init__(
        self,
        config: ServerConfig,
        recovery: bootstrap.Recovery,
        raft: RaftNode,
        network: Network,
        *,
        rng: random.Random,
        clock: Callable[[], float],
        wall_clock: Callable[[], float],
        apply_budget: ClockBudget,
        fail: Callable[[BaseException], None],
        failed: asyncio.Future[BaseException],
    ) -> None:
        loop, member_id = asyncio.get_running_loop(), recovery.identity.member_id
        self.wal, self.clock, self.wall_clock, self.fail = recovery.wal, clock, wall_clock, fail
        tick_seconds = config.heartbeat_interval_ms / 1000
        self.entry_times = times = EntryTimes(clock)
        round_trips = RoundTrips(clock)
        self.driver = driver = Driver(loop, raft, tick_seconds, fail, round_trips, times)
        self.network = network
        self.peers = Peers(
            network,
            loop,
            member_id,
            driver.receive,
            driver.unreachable,
            first_call=rng.getrandbits(62),
        )
        self.voter_clocks = VoterClocks(
            member_id, raft, self.peers, network.is_up, wall_clock, clock
        )
        driver.on_tick(self.voter_clocks.tick)
        self.proposals = Proposals(
            member_id,
            recovery.recovered.metadata.incarnation,
            wake=driver.wake,
            election_ticks=raft.election_ticks,
            count_max=config.max_inflight_proposals,
            bytes_max=config.max_inflight_bytes,
            first_sequence=rng.getrandbits(SEQUENCE_BITS),
            wall_clock=self.voter_clocks.now,
            state_format=lambda: self.applier.machine.agreed_format,
        )
        self.reads = Reads(
            is_current=raft.is_current,
            wake=driver.wake,
            election_ticks=raft.election_ticks,
            count_max=READS_MAX,
            clock=loop.time,
        )
        self.applier = Applier(
            loop,
            recovery.machine,
            clock,
            apply_budget,
            self.proposals.resolve,
            driver.wake,
            fail,
            times,
            config.warning_apply_duration_ms / 1000,
        )
        self.view = NodeStatus(
            recovery.identity,
            loop,
            driver,
            self.applier,
            network,
            failed,
            REQUEST_SECONDS + 2 * config.election_timeout_ms / 1000,
        )
        election_seconds = config.election_timeout_ms / 1000
        self.overload = Overload(self.view, self.peers, Intake(loop, clock), election_seconds)
        self.command_times = CommandTimes(self.driver.raft, self.applier, self.voter_clocks)
        self.internal_proposals = InternalProposals(self.view, self.proposals)

    def wire(self, snapshots: SnapshotManager) -> None:
        """Connect the driver's outputs. The snapshot manager needs the driver, so it comes late."""
        self.driver.wire(
            wal=self.wal,
            peers=self.peers,
            applier=self.applier,
            proposals=self.proposals,
            reads=self.reads,
            command_times=self.command_times,
            send_snapshot=snapshots.send_to,
            install_snapshot=snapshots.install,
        )


class Storage:
    """The data directory: snapshots, backups, integrity checks and repair.

    Args:
        latest: The snapshot that the state was loaded from.
        on_replaced: Called with the old and the new state when a snapshot is installed.
    """

    def __init__(
        self,
        config: ServerConfig,
        core: Replication,
        *,
        disk: Disk,
        keys: Keyring,
        latest: SnapshotFile | None,
        states: StateFactory,
        hub: WatchHub,
        ready: asyncio.Event,
        on_replaced: Callable[[StateMachine, StateMachine], None],
    ) -> None:
        layout = bootstrap.layout(config.data_dir)
        lane = disk.lane("snapshots")
        self.rebuild = Rebuild(core.view)
        self.snapshots = SnapshotManager(
            view=core.view,
            driver=core.driver,
            applier=core.applier,
            wal=core.wal,
            disk=disk,
            directory=layout.snapshots,
            keys=keys,
            lane=lane,
            snapshot_count=config.snapshot_count,
            network=core.network,
            new_loader=states.loader,
            on_replaced=on_replaced,
            fail=core.fail,
            latest=latest,
        )
        self.scrub = Scrub(
            disk=disk,
            layout=layout,
            wal=core.wal,
            snapshots=self.snapshots,
            rebuild=self.rebuild,
            bytes_per_second=config.scrub_bytes_per_second,
        )
        self.directory_watch = DirectoryWatch(
            disk=disk,
            lane=lane,
            layout=layout,
            wal=core.wal,
            snapshots=self.snapshots,
            rebuild=self.rebuild,
            scrub=self.scrub,
        )
        self.reencryption = Reencryption(disk, config.data_dir, keys, self.snapshots, lane, ready)
        core.view.is_encrypted = bool(keys.current_id)
        self.exports = SnapshotExports(self.snapshots, core.clock)
        self.health_sampler = MemberHealthSampler(
            config,
            core.view,
            driver=core.driver,
            wal=core.wal,
            disk=disk,
            lane=lane,
            hub=hub,
            exports=self.exports,
            rebuild=self.rebuild,
            scrub=self.scrub,
            reencryption=self.reencryption,
        )


class Coordination:
    """The protocols between members besides Raft: leases, membership, versions and health."""

    def __init__(
        self,
        config: ServerConfig,
        core: Replication,
        storage: Storage,
        bootstrap_info: BootstrapInfo,
        rng: random.Random,
    ) -> None:
        view, peers, wall_clock = core.view, core.peers, core.wall_clock
        election_seconds = config.election_timeout_ms / 1000
        self.revocations = Revocations(view, peers, core.reads, storage.rebuild, election_seconds)
        self.leases = LeaseManager(
            view,
            peers,
            core.proposals,
            core.reads,
            self.revocations,
            core.overload,
            rng,
            election_seconds,
        )
        self.freshness = Freshness(view, core.reads, election_seconds)
        self.cluster_health = ClusterHealthCollector(
            view, peers, storage.health_sampler, wall_clock, is_restored=bootstrap_info.is_restored
        )
        planned = PlannedTransfers(view, peers, core.driver.elections)
        self.priority = LeaderPriority(
            config, view, core.driver, peers, self.cluster_health.failed_checks, planned=planned
        )
        self.peer_links = PeerLinks(view, peers)
        self.transfer = LeadershipTransfer(
            view, core.driver, peers, self.priority, planned, links=self.peer_links
        )
        self.lost_members = LostMembers(view, may_replace=config.replace_damaged_member)
        self.reconfig_check = ReconfigCheck(config, view, self.lost_members, wall_clock)
        self.membership_changes = MembershipChanges(
            view, peers, core.proposals, self.reconfig_check
        )
        self.links = PeerSet(config, view, core.network)
        self.membership = MembershipReconciler(
            config, view, core.driver, self.transfer, self.links, self.membership_changes, core.fail
        )
        self.replacements = Replacements(
            view, self.peer_links, self.lost_members, self.membership_changes
        )
        self.version_negotiator = VersionNegotiator(
            view, peers, core.internal_proposals, core.reads
        )
        if config.is_from_init:
            history = GatewayHistory(view, core.internal_proposals)
            self.version_negotiator.on_settled.append(history.propose)
        self.reachability = Reachability(config, view, core.network, peers)
        self.peer_handler = PeerHandler(
            view=view,
            driver=core.driver,
            peers=peers,
            bootstrap_info=bootstrap_info,
            may_be_replaced=config.replace_damaged_member,
            checks_hosts=config.is_from_init,
            snapshots=storage.snapshots,
            membership=self.membership,
            lost=self.lost_members,
            link_observers=(
                self.reconfig_check.on_link,
                self.lost_members.on_link,
                peers.on_link,
                core.voter_clocks.on_link,
                self.revocations.on_link,
                self.cluster_health.on_link,
                self.reachability.on_link,
                self.peer_links.on_link,
                self.priority.on_link,
                self.transfer.on_link,
                ElectionHistory(peers, core.driver.elections).on_link,
                PeerReleases(view, peers).on_link,
            ),
        )


class Maintenance:
    """Periodic work: alarms, compaction, and the checks of memory, disk and hashes.

    Args:
        binding_limit: The memory limit, if it lowered the quota.
    """

    def __init__(
        self,
        config: ServerConfig,
        core: Replication,
        storage: Storage,
        coordination: Coordination,
        *,
        disk: Disk,
        round_robin: RoundRobin,
        ready: asyncio.Event,
        binding_limit: MemoryLimit | None,
    ) -> None:
        view, snapshots = core.view, storage.snapshots
        self.memory = MemorySweeper(view, round_robin.new_budget, core.fail)
        self.disk_monitor = DiskMonitor(
            config, view, core.wal, core.proposals, coordination.transfer
        )
        StallDetector(view, core.reads, snapshots, config.heartbeat_interval_ms / 1000)
        self.alarms = Alarms(
            config.quota_bytes,
            view,
            core.wal,
            core.internal_proposals,
            ready,
            binding_limit,
        )
        self.disk_space = DiskSpace(
            view,
            driver=core.driver,
            peers=core.peers,
            wal=core.wal,
            proposals=core.proposals,
            reads=core.reads,
            snapshots=snapshots,
            alarms=self.alarms,
            election_seconds=config.election_timeout_ms / 1000,
        )
        self.auto_compaction = AutoCompaction(
            view,
            core.internal_proposals,
            new_rule(config.retention, view.now()),
            partial(core.command_times.past_seconds, config.retention.seconds),
        )
        self.early_compaction = EarlyCompaction(
            view,
            core.internal_proposals,
            self.alarms.is_used,
            core.command_times,
            is_enabled=config.auto_compaction_near_quota,
        )
        directory = bootstrap.layout(config.data_dir).member
        self.corruption = CorruptionCheck(
            config,
            view,
            core.peers,
            core.applier.state_hashes,
            pad_log=core.driver.pad_log,
            raise_alarm=self.alarms.raise_for,
            quarantine=partial(quarantine.write_marker, disk, directory),
            fail=core.fail,
        )
        coordination.peer_handler.link_observers.append(self.corruption.on_link)
        latest = snapshots.latest
        warn_of_small_volume(config, disk, core.wal, latest.size_bytes if latest else 0)
