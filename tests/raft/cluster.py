"""An in-memory cluster with instant disks and in-order, lossy messaging.

The simulator (``tests/sim``) covers mid-write crashes and message reordering.
"""

from collections.abc import Callable, Iterable

import msgspec

from raft.codec import decode_message, encode_message
from raft.effects import Effects, Read
from raft.events import (
    AnnounceCommit,
    Event,
    LogCompacted,
    Propose,
    ReadIndex,
    Receive,
    SnapshotSent,
    Tick,
)
from raft.messages import InstallSnapshot, Message
from raft.types import (
    NO_NODE,
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Index,
    NodeId,
    Proposal,
    Role,
    SnapshotMeta,
    Term,
)
from tests.raft.lab import ELECTION_TICKS, new_node, take, voters


class Host:
    """A member: its node, its disk contents and the list of entries that it applied."""

    def __init__(self, cluster: Cluster, node_id: NodeId, configuration: Configuration) -> None:
        self.cluster = cluster
        self.node_id = node_id
        self.hard_state = HardState(Term(0), NO_NODE, Index(0))
        self.snapshot = self._first = SnapshotMeta(Index(0), Term(0), configuration)
        self.entries: list[Entry] = []
        self.required_index = Index(0)
        self.start()

    def start(self) -> None:
        """Start the node from its disk contents."""
        self.up = True
        self.state = self.cluster.state_at(self.snapshot.index)
        self.reads: list[Read] = []
        self.node = new_node(
            self.node_id,
            f"seed {self.cluster.seed} {self.node_id}",
            self.hard_state,
            self.snapshot,
            self.entries,
            self.required_index,
            **self.cluster.settings,
        )

    def crash(self) -> None:
        """Stop the node immediately."""
        self.up = False

    def lose_log(self) -> None:
        """Simulate corruption that leaves only the term, vote and last index."""
        self.required_index = Index(self.snapshot.index + len(self.entries))
        self.snapshot, self.entries = self._first, []

    def step(self, event: Event) -> None:
        if self.up:
            self.node.step(event)

    def work(self) -> list[Message]:
        """Perform all pending effects and return the messages to send."""
        if not self.up:
            return []
        taken = take(self.node)
        for effects in taken.all:
            self.cluster.saw_effects(self, effects)
            self._keep(effects)
        self.reads += taken.reads
        meta = self.node.snapshot_meta(self.node.applied_index)
        return [
            msgspec.structs.replace(each, meta=meta) if isinstance(each, InstallSnapshot) else each
            for each in taken.now + taken.later
        ]

    def _keep(self, effects: Effects) -> None:
        if effects.hard_state is not None:
            self.hard_state = effects.hard_state
        if effects.snapshot is not None:
            self.snapshot, self.entries, self.required_index = effects.snapshot, [], Index(0)
            self.state = self.cluster.state_at(effects.snapshot.index)
        if effects.entries:
            self.entries[effects.entries[0].index - self.snapshot.index - 1 :] = effects.entries
        self.state += effects.committed

    def compact(self) -> None:
        """Take a snapshot and trim the log."""
        covered = self.node.applied_index - self.snapshot.index
        self.snapshot = self.node.snapshot_meta(self.node.applied_index)
        self.entries = self.entries[covered:]
        self.step(LogCompacted())

    def commands(self) -> list[bytes]:
        """Return the data of every applied command, in order."""
        return [entry.data for entry in self.state if entry.kind is EntryKind.COMMAND]


class Cluster:
    """Hosts and the network between them.

    Args:
        configuration: The configuration, or the number of voters (IDs start at 1).
        seed: Seeds the election timeouts.
        spare: Members that are not in the configuration yet.
        settings: Fields of ``RaftConfig``.
    """

    def __init__(
        self,
        configuration: Configuration | int = 3,
        *,
        seed: int = 1,
        spare: Iterable[int] = (),
        **settings: int,
    ) -> None:
        if isinstance(configuration, int):
            configuration = voters(configuration)
        self.seed = seed
        self.settings = settings
        self.filters: list[Callable[[Message], bool]] = []
        """Messages that match any of these predicates are dropped."""
        self.hosts: dict[NodeId, Host] = {}
        for node_id in (*configuration.members(), *map(NodeId, spare)):
            self.hosts[node_id] = Host(self, node_id, configuration)

    def __getitem__(self, number: int) -> Host:
        return self.hosts[NodeId(number)]

    def state_at(self, index: Index) -> list[Entry]:
        """Return the contents of a snapshot at this index."""
        return max((host.state for host in self.hosts.values()), key=len, default=[])[:index]

    def saw_effects(self, host: Host, effects: Effects) -> None:
        """Observe a node's effects. Subclasses override this."""

    # ------------------------------------------------------------------------- the network

    def is_lost(self, message: Message) -> bool:
        """Return whether a message is dropped."""
        lost = any(drops(message) for drops in self.filters)
        return lost or not self.hosts[message.receiver].up

    def deliver(self, message: Message) -> None:
        """Deliver a message unless it is dropped, and report snapshot results to the sender."""
        is_lost = self.is_lost(message)
        if isinstance(message, InstallSnapshot) and message.meta is not None:
            report = SnapshotSent(message.receiver, not is_lost, message.meta.index)
            self.hosts[message.sender].step(report)
        if not is_lost:
            received = decode_message(encode_message(message))
            self.hosts[message.receiver].step(Receive(received))

    def cut(self, *numbers: int) -> None:
        """Partition these nodes from the others."""
        self.filters = [
            lambda message: (message.sender in numbers) != (message.receiver in numbers)
        ]

    def heal(self) -> None:
        self.filters = []

    # ------------------------------------------------------------------------- running

    def settle(self) -> None:
        """Process effects and deliver messages until the cluster is idle."""
        for _ in range(1000):
            sent = [message for host in self.hosts.values() for message in host.work()]
            for message in sent:
                self.deliver(message)
            owing = [host for host in self.hosts.values() if host.node.has_unannounced_commit]
            if not sent:
                for host in owing:
                    host.step(AnnounceCommit())
            if not sent and not any(host.up for host in owing):
                return
        raise AssertionError("it never comes to rest")

    def tick(self, *numbers: int, times: int = 1) -> None:
        """Tick the given nodes, or all of them, settling after each tick."""
        for _ in range(times):
            for number in numbers or list(self.hosts):
                self[number].step(Tick())
            self.settle()

    def elect(self, number: int = 1) -> Host:
        """Elect a node by ticking only that node."""
        self.settle()
        for _ in range(4 * ELECTION_TICKS):
            if self[number].node.role is Role.LEADER:
                return self[number]
            self.tick(number)
        raise AssertionError(f"node {number} was not elected")

    def leader(self) -> Host | None:
        """Return the leader of the newest term, if any."""
        up = [host for host in self.hosts.values() if host.up]
        leaders = [host for host in up if host.node.role is Role.LEADER]
        return max(leaders, key=lambda host: host.node.term, default=None)

    def wait_leader(self) -> Host:
        for _ in range(20 * ELECTION_TICKS):
            leader = self.leader()
            if leader is not None and leader.node.commit_index == leader.node.last_index:
                return leader
            self.tick()
        raise AssertionError("no leader")

    # ------------------------------------------------------------------------- clients

    def propose(self, number: int, data: bytes = b"x") -> None:
        self[number].step(Propose([Proposal(1, data)]))
        self.settle()

    def read(self, number: int) -> None:
        self[number].step(ReadIndex(1))
        self.settle()
