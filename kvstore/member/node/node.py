"""Assembles a member from its layers: everything between the disk and the RPC layer.

The disk, network, event loop, clocks and randomness are injected, so a whole cluster can run in one
process on a simulated disk and network.
"""

import asyncio
import errno
import logging
import random
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

from kvstore.errors import ErrorKind, KvstoreError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.auth_worker import AuthWorker, new_tokens
from kvstore.member.node.formatting import replacement_advice
from kvstore.member.node.identity import MemberIdentity
from kvstore.member.node.layers import Coordination, Maintenance, Replication, Storage
from kvstore.member.node.maintenance.memory_budget import (
    catch_up_bytes,
    fit_quota,
    states_bytes,
    tail_bytes,
)
from kvstore.member.node.maintenance.replica_memory import ReplicaMemory
from kvstore.member.node.peer_notes import PeerNotes
from kvstore.member.node.startup.publish import publish_member
from kvstore.member.node.storage import bootstrap
from kvstore.member.node.storage.data_dir import begin_log
from kvstore.member.node.storage.key_file import member_keyring
from kvstore.member.node.storage.state_factory import StateFactory
from kvstore.member.node.transport.framing import UNSENT_BYTES_MAX
from kvstore.member.node.transport.interfaces import Network
from kvstore.shared.runtime.memory_limit import MemoryLimit
from kvstore.store.apply import StateMachine
from kvstore.store.watch.hub import WatchHub
from kvstore.store.watch.limits import WatchLimits
from kvstore.util.time_slicing import ClockBudget, RoundRobin
from raft.config import RaftConfig
from raft.errors import LogConflictError, RaftError
from raft.node import RaftNode
from raft.types import NodeId
from wal.encryption import Keyring
from wal.errors import WalError
from wal.interfaces import Disk

log = logging.getLogger("kvstore.server")

DRAIN_SECONDS_MAX = 2.0
ALONE_SECONDS_MAX = 1.0
"""How long a single-member cluster waits at startup for its version to be committed."""
RESPONSE_MARGIN_BYTES = 512 * 1024
"""A watch response is fragmented when it exceeds the request limit by this much, as in etcd."""
SLICED_SHARE = 0.25
"""Sliced work gets this much time relative to the rest of an overloaded loop iteration."""


def _no_files(path: str) -> bytes:
    raise FileNotFoundError(errno.ENOENT, "no such file", path)


class Environment(msgspec.Struct, frozen=True):
    """A node's external dependencies."""

    disk: Disk
    new_network: Callable[[MemberIdentity], Network]
    rng: random.Random
    check_invariants: bool = False
    clock: Callable[[], float] | None = None
    """A finer clock than the event loop's, which has millisecond resolution on uvloop."""
    secret_rng: random.Random | None = None
    """An unpredictable source for tokens and salts. Defaults to ``rng``."""
    read_file: Callable[[str], bytes] = _no_files
    """Reads the key files named in the configuration."""
    wall_clock: Callable[[], float] | None = None
    """Returns the Unix time. Defaults to the event loop's clock."""
    memory_limit: MemoryLimit | None = None

    def keyring(self, config: ServerConfig) -> Keyring:
        """Read the keys of a member's data directory, or raise ``ConfigError``."""
        return member_keyring(config, self.read_file, (self.secret_rng or self.rng).randbytes)


class Node:
    """A cluster member. ``start`` connects it to its peers.

    Args:
        joining: The identity to use in an empty directory when joining an existing cluster. If
            None, the identity is derived from the flags.

    Attributes:
        is_new: Whether the log was created at this start.
        ready: Set once clients can be served.
        failed: Completes with the error when the member fails.
        before_stop: Shutdown hooks that run while commands can still be committed.
    """

    def __init__(
        self, config: ServerConfig, environment: Environment, joining: MemberIdentity | None = None
    ) -> None:
        fitted = fit_quota(config, environment.memory_limit)
        binding_limit = None if fitted is config else environment.memory_limit
        self.config = config = fitted
        self.memory_limit = environment.memory_limit
        self.loop = loop = asyncio.get_running_loop()
        disk, rng = environment.disk, environment.rng
        self.secret_rng = secret_rng = environment.secret_rng or rng
        self.new_lane = disk.lane
        self.clock = clock = environment.clock or loop.time
        self.wall_clock = environment.wall_clock or loop.time
        self.failed: asyncio.Future[BaseException] = loop.create_future()
        self.ready = asyncio.Event()
        self.before_stop: list[Callable[[], Awaitable[None]]] = []
        self._publishing: asyncio.Task[None] | None = None

        self.round_robin = RoundRobin(loop.call_soon, clock, share=SLICED_SHARE)
        self.tokens = new_tokens(
            config, environment.read_file, loop.time, self.credential_time, secret_rng
        )
        self.auth_worker = AuthWorker(
            partial(disk.lane, "passwords"),
            secret_rng,
            config.bcrypt_cost,
            loop.time,
            loop.call_later,
        )
        self.hub = WatchHub(_watch_limits(config))
        apply_budget = ClockBudget(clock)
        states = StateFactory(self.hub, self.tokens, config.quota_bytes or 0, apply_budget)
        keys = environment.keyring(config)
        fresh = begin_log(config, disk, rng, joining)
        events = bootstrap.LogEvents(self.fail, clock)
        recovery = bootstrap.recover(config, disk, events, fresh=fresh, states=states, keys=keys)
        self.is_new = fresh is not None
        self.identity = identity = recovery.identity
        self.cluster_id, self.member_id = identity.cluster_id, identity.member_id
        raft = _new_raft(config, environment, recovery)
        self._recovered_commit_index = raft.commit_index
        self.tokens.outlive(max(raft.last_index, raft.required_index))

        self.replication = core = Replication(
            config,
            recovery,
            raft,
            environment.new_network(identity),
            rng=rng,
            clock=clock,
            wall_clock=self.wall_clock,
            apply_budget=apply_budget,
            fail=self.fail,
            failed=self.failed,
        )
        # Shortcuts to the components on the path of every request.
        self.view, self.driver, self.applier = core.view, core.driver, core.applier
        self.proposals, self.reads = core.proposals, core.reads
        self.wal, self.peers, self.network = core.wal, core.peers, core.network
        self.storage = storage = Storage(
            config,
            core,
            disk=disk,
            keys=keys,
            latest=recovery.start.file,
            states=states,
            hub=self.hub,
            ready=self.ready,
            on_replaced=self._on_replaced,
        )
        storage.snapshots.memory_bytes_max = states_bytes(environment.memory_limit)
        core.wire(storage.snapshots)
        self.coordination = Coordination(config, core, storage, recovery.bootstrap_info, rng)
        self.notes = PeerNotes(self.view, self.peers, self.round_robin)
        self.notes.share("upkeep", storage.health_sampler.upkeep.topic())
        self.notes.share("learners", self.coordination.cluster_health.learners_topic())
        self.coordination.peer_handler.link_observers.append(self.notes.on_link)
        self.maintenance = Maintenance(
            config,
            core,
            storage,
            self.coordination,
            disk=disk,
            round_robin=self.round_robin,
            ready=self.ready,
            binding_limit=binding_limit,
        )
        if environment.memory_limit is not None:
            ReplicaMemory(self.view, environment.memory_limit)
        self.hub.rebase(recovery.machine.store)

    # --- callbacks from a layer to a later one ----------------------------------------------------

    def credential_time(self) -> float:
        """Return the Unix time by which credentials are issued and expire."""
        return self.replication.voter_clocks.for_credentials()

    def _on_replaced(self, before: StateMachine, machine: StateMachine) -> None:
        self.storage.rebuild.installed()
        self.maintenance.memory.retire(before)
        self.hub.rebase(machine.store)
        # The snapshot may include deleted users or changed passwords.
        self.tokens.clear()
        self.proposals.forget_applied(machine.origins.has_applied)
        self.notes.pull_again()

    # --- lifecycle --------------------------------------------------------------------------------

    async def start(self) -> None:
        """Replay the log, then join the peers.

        Raises:
            NetworkError: The peer port cannot be bound.
        """
        await self.replay()
        await self.join()

    async def replay(self) -> None:
        """Apply the entries that are known to be committed. No peer is contacted yet."""
        self.driver.start()
        # The committed entries determine which peers to reject, so apply them first.
        while not self.failed.done() and not self._has_caught_up():  # noqa: ASYNC110
            await asyncio.sleep(0)
        self.coordination.freshness.check(self.loop.time())
        if self.driver.raft.configuration.is_only_voter(NodeId(self.member_id)):
            # No peer is needed, so finish initializing the cluster before serving clients.
            await self._wait(self._has_version, ALONE_SECONDS_MAX)

    async def join(self) -> None:
        """Listen for peers and start participating in the cluster.

        Raises:
            NetworkError: The peer port cannot be bound.
        """
        await self.network.start(self.coordination.peer_handler)
        self.coordination.reachability.start()
        self.coordination.revocations.start()
        self.coordination.links.refresh()
        self._publishing = self.loop.create_task(self._publish())
        self.storage.scrub.start()
        self.storage.reencryption.start()
        self.storage.directory_watch.start(self.coordination.transfer.on_no_descriptors)

    def _has_caught_up(self) -> bool:
        return self.applier.machine.applied_index >= self._recovered_commit_index

    def _has_version(self) -> bool:
        return self.failed.done() or bool(self.applier.machine.cluster_version)

    async def _publish(self) -> None:
        log_id, started = self.coordination.peer_handler.log_id, self.loop.time()
        if await publish_member(
            self.config, self.member_id, log_id, self.replication.internal_proposals
        ):
            # The applied state now shows whether this member is a learner; clients depend on that.
            self.coordination.links.refresh()
            self.coordination.freshness.confirm(started)
            # A new cluster holds writes back until it has chosen its state format.
            await self._wait(self._has_version, self.view.timeout_seconds)
            self.ready.set()

    def fail(self, error: BaseException) -> None:
        """Stop acknowledging after a fatal error, and signal the process to exit."""
        # The log can fail during recovery, before there is a driver.
        if hasattr(self, "driver"):
            self.driver.stop()
        if isinstance(error, LogConflictError):
            error = LogConflictError(
                f"{error}. The other members have lost acknowledged writes, as when they are "
                "started from older copies or snapshots of their disks. This member may have the "
                "only copy of those writes, so keep its data directory. To continue without them, "
                f"{replacement_advice(self.config.name)}"
            )
        if not self.failed.done():
            # Any other exception type is a bug, so log its traceback.
            is_expected = isinstance(error, (KvstoreError, RaftError, WalError, OSError))
            log.critical(
                "stopping after a fatal error (data directory %s): %s",
                self.config.data_dir,
                error,
                exc_info=None if is_expected else error,
            )
            self.failed.set_result(error)

    async def stop(self) -> None:
        """Transfer leadership, drain in-flight requests, and close the log cleanly."""
        await self.end_waits()
        if self._publishing is not None:
            self._publishing.cancel()
        if not self.failed.done():
            await self.coordination.transfer.hand_over()
            await self._wait(lambda: not self.proposals and not self.reads, DRAIN_SECONDS_MAX)
            await self.notes.hand_over()
        await self.notes.stop()
        self.driver.stop()
        self.proposals.fail_all(ErrorKind.STOPPED)
        self.reads.fail_all(ErrorKind.STOPPED)
        self.coordination.leases.fail_all(ErrorKind.STOPPED)
        self.coordination.membership_changes.fail_all(ErrorKind.STOPPED)
        await self.storage.directory_watch.stop()
        await self.coordination.reachability.stop()
        await self.storage.scrub.stop()
        await self.storage.reencryption.stop()
        await self.storage.snapshots.stop()
        await self.network.stop()
        closed: asyncio.Future[WalError | None] = self.loop.create_future()
        self.wal.close(closed.set_result)
        error = await closed
        if error is not None:
            log.warning("cannot close the log cleanly: %s", error)

    async def end_waits(self) -> None:
        """Cancel calls that may block indefinitely, such as lock waits."""
        while self.before_stop:
            await self.before_stop.pop()()

    async def _wait(self, condition: Callable[[], bool], seconds_max: float) -> None:
        deadline = self.loop.time() + seconds_max
        while not condition() and self.loop.time() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


def _watch_limits(config: ServerConfig) -> WatchLimits:
    return WatchLimits(
        streams_max=config.max_watch_streams,
        watchers_per_stream_max=config.max_watchers_per_stream,
        response_bytes_max=config.max_request_bytes + RESPONSE_MARGIN_BYTES,
    )


def _new_raft(
    config: ServerConfig, environment: Environment, recovery: bootstrap.Recovery
) -> RaftNode:
    start = recovery.start
    return RaftNode(
        RaftConfig(
            node_id=NodeId(recovery.identity.member_id),
            election_ticks=max(2, config.election_timeout_ms // config.heartbeat_interval_ms),
            heartbeat_ticks=1,
            tail_entries_max=config.snapshot_catchup_entries,
            tail_bytes_max=tail_bytes(environment.memory_limit),
            catch_up_bytes=catch_up_bytes(config),
            inflight_bytes_max=UNSENT_BYTES_MAX // 2,
            check_invariants=environment.check_invariants,
        ),
        random.Random(environment.rng.getrandbits(64)),
        hard_state=recovery.recovered.hard_state,
        snapshot=start.snapshot,
        entries=start.entries,
        applied=start.snapshot.index,
        required_index=start.required_index,
    )
