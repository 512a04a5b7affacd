"""A harness that feeds events to one node and collects its effects."""

import random
from collections.abc import Iterable
from typing import Any

from raft.codec import encode_configuration, encode_entry
from raft.config import RaftConfig
from raft.effects import Accepted, Effects, Read, ReadRejected, Rejected, RoleChange
from raft.events import (
    AnnounceCommit,
    Applied,
    Event,
    Persisted,
    Propose,
    Receive,
    SnapshotInstalled,
    Tick,
)
from raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Envelope,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    RequestVoteReply,
)
from raft.node import RaftNode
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
    Seq,
    SnapshotMeta,
    Term,
)

ELECTION_TICKS = 10


def voters(count: int) -> Configuration:
    return Configuration(tuple(NodeId(number) for number in range(1, count + 1)))


def entry(index: int, term: int, data: bytes = b"") -> Entry:
    return encode_entry(Index(index), Term(term), EntryKind.COMMAND, data)


def entries_of(terms: Iterable[int], after: int = 0) -> tuple[Entry, ...]:
    """Build entries with the given terms."""
    return tuple(entry(index, term) for index, term in enumerate(terms, after + 1))


def configuration_entry(index: int, term: int, configuration: Configuration) -> Entry:
    data = encode_configuration(configuration)
    return encode_entry(Index(index), Term(term), EntryKind.CONFIGURATION, data)


def offer(
    index: int, term: int = 4, *, in_term: int = 5, configuration: Configuration | None = None
) -> Message:
    """Build a snapshot from node 2 that is ready to install on node 1."""
    meta = SnapshotMeta(Index(index), Term(term), configuration or voters(3))
    return InstallSnapshot(NodeId(2), NodeId(1), Term(in_term), meta)


def _joined(name: str) -> Any:
    """Return a property that concatenates this list field across effects."""
    return property(lambda taken: [each for one in taken.all for each in getattr(one, name)])


def _given(name: str) -> Any:
    """Return a property that collects the non-None values of this field."""
    return property(lambda taken: [getattr(one, name) for one in taken.all if getattr(one, name)])


class CollectedEffects:
    """The combined effects of one or more ``take_effects`` calls."""

    now: list[Message] = _joined("messages")
    later: list[Message] = _joined("messages_after_sync")
    entries: list[Entry] = _joined("entries")
    committed: list[Entry] = _joined("committed")
    accepted: list[Accepted] = _joined("accepted")
    rejected: list[Rejected] = _joined("rejected")
    reads: list[Read] = _joined("reads")
    reads_rejected: list[ReadRejected] = _joined("reads_rejected")
    hard_states: list[HardState] = _given("hard_state")
    snapshots: list[SnapshotMeta] = _given("snapshot")
    roles: list[RoleChange] = _given("role_change")

    def __init__(self) -> None:
        self.all: list[Effects] = []

    def sent[M: Envelope](self, kind: type[M]) -> list[M]:
        """Return all messages of a type, from both message lists."""
        return [message for message in self.now + self.later if isinstance(message, kind)]

    def to[M: Envelope](self, receiver: int, kind: type[M]) -> list[M]:
        return [each for each in self.sent(kind) if each.receiver == receiver]


def new_node(
    node_id: int,
    seed: int | str,
    hard_state: HardState,
    snapshot: SnapshotMeta,
    entries: Iterable[Entry],
    required_index: int,
    **settings: Any,
) -> RaftNode:
    """Create a node that checks its invariants after every step."""
    settings = {"election_ticks": ELECTION_TICKS, **settings}
    return RaftNode(
        RaftConfig(node_id=NodeId(node_id), check_invariants=True, **settings),
        random.Random(seed),
        hard_state=hard_state,
        snapshot=snapshot,
        entries=list(entries),
        applied=snapshot.index,
        required_index=Index(required_index),
    )


def take(node: RaftNode, *, persist: bool = True, apply: bool = True) -> CollectedEffects:
    """Drain the effects, optionally reporting them as persisted and applied."""
    taken = CollectedEffects()
    while (effects := node.take_effects()) is not None:
        taken.all.append(effects)
        assert not effects.is_last or node.take_effects() is None
        if persist and effects.must_persist:
            node.step(Persisted(effects.seq))
        if apply and persist and effects.snapshot is not None:
            node.step(SnapshotInstalled(effects.snapshot))
        if apply and effects.committed:
            node.step(Applied(effects.committed[-1].index))
    return taken


class Lab:
    """A single node (1 by default) whose disk and state machine the test controls.

    Args:
        configuration: The configuration, or the number of voters.
        log: The terms of the initial entries.
        required: The required index, to start the node mute.
    """

    def __init__(
        self,
        configuration: Configuration | int = 3,
        *,
        node_id: int = 1,
        term: int = 0,
        voted_for: int = NO_NODE,
        commit: int = 0,
        log: Iterable[int] = (),
        seed: int = 1,
        required: int = 0,
        **settings: Any,
    ) -> None:
        if isinstance(configuration, int):
            configuration = voters(configuration)
        self.node = new_node(
            node_id,
            seed,
            HardState(Term(term), NodeId(voted_for), Index(commit)),
            SnapshotMeta(Index(0), Term(0), configuration),
            entries_of(log),
            required,
            **settings,
        )
        self.peers = [each for each in configuration.members() if each != node_id]

    # ------------------------------------------------------------------------- ------- single steps

    def step(self, *events: Event) -> Lab:
        for event in events:
            self.node.step(event)
        return self

    def hear(self, *messages: Message) -> Lab:
        return self.step(*[Receive(message) for message in messages])

    def tick(self, times: int = 1) -> Lab:
        return self.step(*[Tick()] * times)

    def propose(self, *data: bytes) -> Lab:
        return self.step(Propose([Proposal(place, each) for place, each in enumerate(data)]))

    def persisted(self, seq: int) -> Lab:
        return self.step(Persisted(Seq(seq)))

    def take(self, *, persist: bool = True, apply: bool = True) -> CollectedEffects:
        return take(self.node, persist=persist, apply=apply)

    # -------------------------------------------------------------------------- ----- sequences

    def campaign(self) -> CollectedEffects:
        """Time out and win the pre-vote, leaving the vote requests in flight."""
        self.tick_to_campaign()
        assert self.role() is Role.PRE_CANDIDATE
        for peer in self.peers:
            if self.role() is Role.PRE_CANDIDATE:
                self.hear(self.vote(peer, pre_vote=True))
        assert self.role() is Role.CANDIDATE
        return self.take()

    def tick_to_campaign(self) -> CollectedEffects:
        for _ in range(2 * ELECTION_TICKS):
            self.tick()
            if self.role() is not Role.FOLLOWER:
                break
        return self.take()

    def lead(self) -> CollectedEffects:
        """Become leader and return the effects, which include the no-op probes."""
        self.campaign()
        for peer in self.peers:
            if self.role() is Role.CANDIDATE:
                self.hear(self.vote(peer))
        assert self.role() is Role.LEADER
        return self.take()

    def lead_and_commit(self) -> Lab:
        """Become leader, and replicate and commit the whole log on all followers."""
        self.lead()
        for peer in self.peers:
            self.hear(self.ack(peer))
        self.take()
        self.step(AnnounceCommit()).take()
        assert self.node.commit_index == self.node.last_index
        return self

    # -------------------------------------------------------------------------- peer messages

    def vote(self, peer: int, *, granted: bool = True, pre_vote: bool = False) -> Message:
        term = self.node.term + 1 if pre_vote and granted else self.node.term
        return RequestVoteReply(
            NodeId(peer), self.node_id, Term(term), granted=granted, pre_vote=pre_vote
        )

    def ack(self, peer: int, match: int | None = None) -> Message:
        index = self.node.last_index if match is None else Index(match)
        return AppendEntriesReply(
            NodeId(peer), self.node_id, self.node.term, accepted=True, match_index=index
        )

    def reject(self, peer: int, prev: int, conflict: tuple[int, int]) -> Message:
        """Build a rejection of the append after ``prev``, with an (index, term) conflict hint."""
        where = Index(prev), Index(conflict[0]), Term(conflict[1])
        return AppendEntriesReply(
            NodeId(peer), self.node_id, self.node.term, False, Index(0), *where
        )

    def alive(self, peer: int, heartbeat_round: int | None = None) -> Message:
        """Build a heartbeat reply, by default to the latest round."""
        leadership = self.node._core.leadership
        if heartbeat_round is None:
            assert leadership is not None
            heartbeat_round = leadership.heartbeat_round
        return HeartbeatReply(NodeId(peer), self.node_id, self.node.term, heartbeat_round)

    def append(
        self,
        prev: tuple[int, int],
        terms: Iterable[int] = (),
        *,
        commit: int = 0,
        term: int | None = None,
        leader: int = 2,
    ) -> Message:
        """Build an append of entries with these terms after ``prev`` (index, term)."""
        return AppendEntries(
            NodeId(leader),
            self.node_id,
            self.node.term if term is None else Term(term),
            Index(prev[0]),
            Term(prev[1]),
            Index(commit),
            entries_of(terms, after=prev[0]),
        )

    def heartbeat(self, term: int, *, commit: int = 0, leader: int = 2, number: int = 1) -> Message:
        return Heartbeat(NodeId(leader), self.node_id, Term(term), Index(commit), number)

    @property
    def node_id(self) -> NodeId:
        return self.node._core.node_id

    def role(self) -> Role:
        return self.node.role

    def progress(self, peer: int) -> dict[str, int | str | bool]:
        return self.node.progress()[NodeId(peer)]

    def log_terms(self) -> list[int]:
        held = self.node._core.log.slice(self.node.first_index, self.node.last_index)
        return [each.term for each in held]
