"""Events: the inputs to ``RaftNode.step``."""

import msgspec

from raft.messages import Message
from raft.types import Configuration, Index, NodeId, Proposal, Seq, SnapshotMeta


class Tick(msgspec.Struct, frozen=True):
    """One unit of time has passed. In production, this is the heartbeat interval."""


class Receive(msgspec.Struct, frozen=True):
    """A message from a peer. Deliver ``InstallSnapshot`` only once its data is durable and
    loaded.
    """

    message: Message


class Propose(msgspec.Struct, frozen=True):
    """Proposals to append (on a leader), forward (if the leader is known) or reject."""

    proposals: list[Proposal]


class ReadIndex(msgspec.Struct, frozen=True):
    """A linearizable read. ``context`` must be unique while pending and is echoed in ``reads``."""

    context: int


class Persisted(msgspec.Struct, frozen=True):
    """All effects up to and including ``seq`` are durable."""

    seq: Seq


class AnnounceCommit(msgspec.Struct, frozen=True):
    """A request to send the commit index on its own (``RaftNode.has_unannounced_commit``)."""


class Applied(msgspec.Struct, frozen=True):
    """The state machine has applied every entry up to ``index``.

    ``state_bytes`` is its size, if known, which limits the log tail (``RaftConfig.tail_*``).
    """

    index: Index
    state_bytes: int | None = None


class LogCompacted(msgspec.Struct, frozen=True):
    """A newer snapshot is durable, so the in-memory log can be trimmed to its tail."""


class PeerUnreachable(msgspec.Struct, frozen=True):
    """The connection to a peer failed, so in-flight messages may have been lost."""

    node_id: NodeId


class PeerReachable(msgspec.Struct, frozen=True):
    """The connection to a peer was established."""

    node_id: NodeId


class SnapshotSent(msgspec.Struct, frozen=True):
    """A snapshot transfer has ended. ``index`` is the snapshot's index, or 0 on failure."""

    node_id: NodeId
    ok: bool
    index: Index


class SnapshotInstalled(msgspec.Struct, frozen=True):
    """The state machine has installed the snapshot from an earlier ``Effects.snapshot``."""

    meta: SnapshotMeta


class TransferLeader(msgspec.Struct, frozen=True):
    """A request to transfer leadership to a voter (thesis §3.10). Non-leaders ignore it."""

    node_id: NodeId


class PauseReplication(msgspec.Struct, frozen=True):
    """A request to drop or resume the leader's appends. Votes and heartbeats continue."""

    is_paused: bool


class ProposeMembership(msgspec.Struct, frozen=True):
    """A configuration change. ``token`` is returned in ``accepted`` or ``rejected``."""

    token: int
    configuration: Configuration


type Event = (
    Tick
    | Receive
    | Propose
    | ReadIndex
    | Persisted
    | AnnounceCommit
    | Applied
    | LogCompacted
    | PeerUnreachable
    | PeerReachable
    | SnapshotSent
    | SnapshotInstalled
    | TransferLeader
    | PauseReplication
    | ProposeMembership
)
