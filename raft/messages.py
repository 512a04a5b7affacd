"""The messages that Raft nodes exchange.

See Raft figure 2 and §7; for PreVote thesis §9.6, and for ReadIndex thesis §6.4.

Every message carries its sender, receiver and the sender's term. ``raft/codec.py`` defines the wire
format.
"""

from typing import Annotated, Final

import msgspec

from raft.types import Entry, Index, NodeId, Proposal, SnapshotMeta, Term

INTEGER_MAX: Final = 2**63 - 1
"""The maximum term, index or counter, chosen to fit a signed 64-bit integer."""

# These limits are enforced during decoding.
_Range: Final = msgspec.Meta(ge=0, le=INTEGER_MAX)
type WireId = Annotated[NodeId, msgspec.Meta(ge=1)]
type WireIndex = Annotated[Index, _Range]
type WireTerm = Annotated[Term, _Range]
type WireNumber = Annotated[int, _Range]


class Envelope(msgspec.Struct, frozen=True, array_like=True):
    """The fields common to all messages: two node IDs and the sender's current term."""

    sender: WireId
    receiver: WireId
    term: WireTerm


class RequestVote(Envelope, frozen=True, array_like=True, tag=1):
    """A vote request (Raft §5.2, §5.4.1). In a pre-vote, ``term`` is the term that the sender would
    campaign in. ``transfer`` marks a leadership transfer, which bypasses stickiness.
    """

    last_index: WireIndex
    last_term: WireTerm
    pre_vote: bool = False
    transfer: bool = False


class RequestVoteReply(Envelope, frozen=True, array_like=True, tag=2):
    """The reply to ``RequestVote``. Its term is the voter's, or the requested term for a granted
    pre-vote.
    """

    granted: bool
    pre_vote: bool = False


class AppendEntries(Envelope, frozen=True, array_like=True, tag=3):
    """Entries that follow ``prev_index`` (Raft §5.3). Heartbeats are separate messages."""

    prev_index: WireIndex
    prev_term: WireTerm
    commit_index: WireIndex
    entries: tuple[Entry, ...]


class AppendEntriesReply(Envelope, frozen=True, array_like=True, tag=4):
    """The reply to ``AppendEntries`` or to an installed snapshot.

    If accepted, the follower's log durably matches the leader's up to ``match_index``. If rejected,
    ``prev_index`` identifies the append, and ``conflict_index`` and ``conflict_term`` give the last
    entry at or below it that could match (Raft §5.3). A rejection with ``required_index`` means
    that the follower is mute (``raft/log_loss.py``) and needs a snapshot that covers that index.
    """

    accepted: bool
    match_index: WireIndex
    prev_index: WireIndex = Index(0)
    conflict_index: WireIndex = Index(0)
    conflict_term: WireTerm = Term(0)
    required_index: WireIndex = Index(0)


class Heartbeat(Envelope, frozen=True, array_like=True, tag=5):
    """A leader's heartbeat. ``commit_index`` never exceeds the follower's match index.

    ``read_round`` numbers the rounds. Round 0 only carries the commit index and gets no reply.
    """

    commit_index: WireIndex
    read_round: WireNumber


class HeartbeatReply(Envelope, frozen=True, array_like=True, tag=6):
    """The reply to ``Heartbeat``, echoing its ``read_round``.

    It does not wait for the disk, so ``is_writing`` signals that it may have overtaken
    acknowledgments.
    """

    read_round: WireNumber
    is_writing: bool = False


class InstallSnapshot(Envelope, frozen=True, array_like=True, tag=7):
    """A snapshot transfer. On the leader, ``meta`` is None and the driver chooses the snapshot to
    send. On the follower, ``meta`` describes a durable snapshot that is ready to install.
    """

    meta: SnapshotMeta | None = None


class TimeoutNow(Envelope, frozen=True, array_like=True, tag=8):
    """An instruction to campaign immediately, for a leadership transfer (thesis §3.10)."""


class ForwardProposals(Envelope, frozen=True, array_like=True, tag=9):
    """Proposals forwarded by a follower, with the follower's tokens."""

    proposals: tuple[Proposal, ...]


class ForwardRejected(Envelope, frozen=True, array_like=True, tag=10):
    """The tokens of forwarded proposals that were rejected, and the ``RejectReason``."""

    tokens: tuple[int, ...]
    reason: WireNumber


class ReadIndexRequest(Envelope, frozen=True, array_like=True, tag=11):
    """A follower's request for a read index. ``round`` is a number chosen by the follower."""

    round: WireNumber


class ReadIndexReply(Envelope, frozen=True, array_like=True, tag=12):
    """The read index for a follower's round. ``ok`` is false if none could be determined."""

    round: WireNumber
    index: WireIndex
    ok: bool = True


type Message = (
    RequestVote
    | RequestVoteReply
    | AppendEntries
    | AppendEntriesReply
    | Heartbeat
    | HeartbeatReply
    | InstallSnapshot
    | TimeoutNow
    | ForwardProposals
    | ForwardRejected
    | ReadIndexRequest
    | ReadIndexReply
)
