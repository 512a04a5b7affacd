"""A member's view of itself and its cluster."""

import asyncio

from kvstore.member.node.formatting import named
from kvstore.member.node.identity import MemberIdentity
from kvstore.member.node.replication.applier import Applier
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.transport.interfaces import Network
from kvstore.store.apply import StateMachine
from kvstore.store.apply.members import MemberList
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.types import MemberId
from kvstore.types.maintenance import COMMITS_STALLED
from kvstore.version import KVSTORE_VERSION
from raft.types import NodeId, Role


class NodeStatus:
    """Read access to the node's state, shared by its components.

    Attributes:
        now: Returns the monotonic time in seconds.
        raft: The consensus core. Only the driver steps it.
        on_tick: Registers a callback that receives the loop's time at every tick.
        on_role: Registers a callback for changes of role, term or leader.
        is_linked: Returns whether a peer is connected.
        link_error: Returns the last connection error for a member, or "" if it is linked.
        rejected_connection: Returns why an incoming peer connection was recently rejected, or "".
        peer_url_error: Why peers cannot reach this member at its registered URL; "" if they can.
        memory_capacity_bytes: The largest store that fits the memory limit; None without a limit.
        memory_error: Why this replica is about to run out of memory; "" if it is not.
        stalled_at: The commit index, while there is a leader but pending entries do not commit.
        is_stalled: Whether this member has a leader, but has stopped applying its writes.
        diverged: The peers that announced that they stop because their state has diverged.
        peer_releases: The release that each peer last reported. One of 0.14.0 reports none.
        is_encrypted: Whether new files in the data directory are encrypted.
        is_stopping: Whether this member is shutting down, although it may still serve clients.
        fresh_until: The time at which a replica becomes stale; None on voters and learners.
        failed: Completes when this member fails.
        timeout_seconds: The server's request timeout.
    """

    def __init__(
        self,
        identity: MemberIdentity,
        loop: asyncio.AbstractEventLoop,
        driver: Driver,
        applier: Applier,
        network: Network,
        failed: asyncio.Future[BaseException],
        timeout_seconds: float,
    ) -> None:
        self.identity = identity
        self.member_id = identity.member_id
        self.loop = loop
        self.now = loop.time
        self.raft = driver.raft
        self.on_tick = driver.on_tick
        self.on_role = driver.on_role
        self.is_linked = network.is_up
        self.link_error = network.link_error
        self.rejected_connection = network.rejected_connection
        self.peer_url_error = ""
        self.memory_capacity_bytes: int | None = None
        self.memory_error = ""
        self.stalled_at: int | None = None
        self.is_stalled = False
        self.diverged: set[int] = set()
        self.peer_releases: dict[int, str] = {}
        self.is_encrypted = False
        self.is_stopping = False
        self.fresh_until: float | None = None
        self.failed = failed
        self.timeout_seconds = timeout_seconds
        self._driver = driver
        self._applier = applier

    @property
    def leads(self) -> bool:
        """Whether this member is the leader."""
        return self._driver.role is Role.LEADER

    @property
    def leader(self) -> NodeId:
        """The known leader, or ``NO_NODE``."""
        return self._driver.leader

    @property
    def is_leaderless(self) -> bool:
        """Whether to report to clients that there is no leader."""
        return self._driver.is_leaderless

    @property
    def commit_error(self) -> str:
        """An error while commits are stalled, which the next commit clears; otherwise ""."""
        return COMMITS_STALLED if self.stalled_at == self.raft.commit_index else ""

    @property
    def is_out_of_space(self) -> bool:
        """Whether a full disk has suspended replication and client requests on this member."""
        return self._driver.is_out_of_space

    @property
    def machine(self) -> StateMachine:
        """The applied state. Do not keep a reference, because a snapshot replaces it."""
        return self._applier.machine

    @property
    def is_applying(self) -> bool:
        """Whether an entry is partially applied."""
        return self._applier.busy

    @property
    def roster(self) -> MemberList:
        """The applied member list."""
        return self._applier.machine.roster

    @property
    def others(self) -> list[int]:
        """The sorted IDs of the other members."""
        return [int(each) for each in sorted(self.roster.members) if each != self.member_id]

    @property
    def may_have_other_release(self) -> bool:
        """Whether some other member is not known to run this release."""
        return any(self.peer_releases.get(each) != KVSTORE_VERSION for each in self.others)

    @property
    def may_have_previous_release(self) -> bool:
        """Likewise, but only before the newest format, at which that release cannot run."""
        return self.machine.agreed_format < FORMAT and self.may_have_other_release

    @property
    def is_learner(self) -> bool:
        """Whether this member is a learner, which serves few requests. A replica is not."""
        # Every request checks this, so bypass the properties above.
        own = self._applier.machine.roster.members.get(MemberId(self.member_id))
        return own is not None and own.isLearner and not own.isReplica

    @property
    def is_replica(self) -> bool:
        """Whether this member is a read replica, which serves all requests but never votes."""
        return self.roster.is_replica(self.member_id)

    @property
    def is_joining(self) -> bool:
        """Whether this member has not applied its own addition yet."""
        own, roster = MemberId(self.member_id), self.roster
        return own not in roster.members and own not in roster.removed

    @property
    def is_stale(self) -> bool:
        """Whether this member is too far behind to serve reads (``membership/freshness.py``)."""
        if self.fresh_until is None or self.now() <= self.fresh_until:
            return False
        return self.is_replica or self.is_joining

    @property
    def role_name(self) -> str:
        """This member's role, as shown to operators."""
        if self.is_replica:
            return "replica"
        return "leader" if self.leads else "learner" if self.is_learner else "follower"

    def named(self, member_id: int) -> str:
        """Format a member for logs."""
        return named(self.roster, member_id)
