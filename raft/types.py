"""Core Raft types: terms, indexes, entries, hard state and configurations.

See Raft §5 and thesis §4.
"""

import enum
from collections.abc import Callable, Mapping
from typing import NewType

import msgspec

Term = NewType("Term", int)
Index = NewType("Index", int)
NodeId = NewType("NodeId", int)
Seq = NewType("Seq", int)

NO_NODE = NodeId(0)
"""No vote or no known leader. Never a valid node ID."""


class EntryKind(enum.IntEnum):
    """The type of an entry. Commands are opaque to Raft."""

    COMMAND = 0
    NOOP = 1
    CONFIGURATION = 2


class Role(enum.IntEnum):
    """A node's role in the current term (Raft §5.1; pre-candidates: thesis §9.6)."""

    FOLLOWER = 0
    PRE_CANDIDATE = 1
    CANDIDATE = 2
    LEADER = 3


class Entry(msgspec.Struct, frozen=True, gc=False):
    """A log entry, stored in the encoding used on disk and on the wire.

    ``raft.codec.encode_entry`` creates ``encoded`` once, including its checksum. ``index``,
    ``term`` and ``kind`` mirror its header, and ``data`` is extracted on demand.
    """

    index: Index
    term: Term
    kind: EntryKind
    encoded: bytes

    @property
    def data(self) -> bytes:
        """The entry's payload: a command, an encoded ``Configuration``, or nothing."""
        return self.encoded[ENTRY_HEADER_BYTES:]


ENTRY_HEADER_BYTES = 24
"""CRC32C u32, kind u8, three zero bytes, term u64, index u64. See ``raft/codec.py``."""


class HardState(msgspec.Struct, frozen=True, gc=False):
    """The persistent term and vote (Raft figure 2), and the commit index as a hint.

    ``commit_index`` never needs its own sync; it is saved with other writes.
    """

    term: Term
    voted_for: NodeId
    commit_index: Index


class VoteResult(enum.Enum):
    """The status of an election."""

    PENDING = 0
    WON = 1
    LOST = 2


class Configuration(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A set of voters and learners.

    If ``voters_outgoing`` is non-empty, the configuration is joint and requires both majorities
    (thesis §4.3); ``learners_next`` become learners when it ends. All tuples are sorted.
    """

    voters: tuple[NodeId, ...]
    voters_outgoing: tuple[NodeId, ...] = ()
    learners: tuple[NodeId, ...] = ()
    learners_next: tuple[NodeId, ...] = ()

    def members(self) -> tuple[NodeId, ...]:
        """Return all voters and learners, sorted."""
        all_nodes = {*self.voters, *self.voters_outgoing, *self.learners, *self.learners_next}
        return tuple(sorted(all_nodes))

    def is_voter(self, node_id: NodeId) -> bool:
        """Return whether a node is an incoming or outgoing voter."""
        return node_id in self.voters or node_id in self.voters_outgoing

    def is_only_voter(self, node_id: NodeId) -> bool:
        """Return whether a node is the sole voter."""
        return self.voters == (node_id,) and not self.voters_outgoing

    def majority_value(self, value_of: Callable[[NodeId], int]) -> int:
        """Return the highest value reached by a majority, or by both majorities if joint.

        This is used for match indexes and for acknowledged heartbeat rounds.
        """
        value = _majority_value([value_of(node) for node in self.voters])
        if self.voters_outgoing:
            outgoing = _majority_value([value_of(node) for node in self.voters_outgoing])
            return min(value, outgoing)
        return value

    def vote_result(self, votes: Mapping[NodeId, bool]) -> VoteResult:
        """Return the election status for the votes so far, requiring both majorities if joint."""
        result = _vote_result(self.voters, votes)
        if not self.voters_outgoing:
            return result
        outgoing = _vote_result(self.voters_outgoing, votes)
        if VoteResult.LOST in (result, outgoing):
            return VoteResult.LOST
        return VoteResult.WON if result is outgoing is VoteResult.WON else VoteResult.PENDING


def _majority_value(values: list[int]) -> int:
    values.sort()
    return values[(len(values) - 1) // 2]


def _vote_result(voters: tuple[NodeId, ...], votes: Mapping[NodeId, bool]) -> VoteResult:
    needed = len(voters) // 2 + 1
    responses = [votes[node] for node in voters if node in votes]
    if sum(responses) >= needed:
        return VoteResult.WON
    rejected = len(responses) - sum(responses)
    return VoteResult.LOST if len(voters) - rejected < needed else VoteResult.PENDING


class SnapshotMeta(msgspec.Struct, frozen=True):
    """The index and term of a snapshot's last entry, and the configuration there (Raft §7)."""

    index: Index
    term: Term
    configuration: Configuration


class Proposal(msgspec.Struct, frozen=True, gc=False):
    """A command to append. The opaque ``token`` is returned in ``accepted`` or ``rejected``."""

    token: int
    data: bytes
    kind: EntryKind = EntryKind.COMMAND
