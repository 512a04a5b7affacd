"""Single-node invariant checks that are too expensive for inline assertions.

Tests and the simulator run them after every step; ``RaftConfig.check_invariants`` enables them in
production. The numbers refer to ``docs/internals/invariants.md``.
"""

from typing import TYPE_CHECKING

from raft.codec import decode_configuration
from raft.messages import (
    AppendEntriesReply,
    HeartbeatReply,
    ReadIndexRequest,
    RequestVote,
    RequestVoteReply,
)
from raft.progress import ProgressState
from raft.types import (
    NO_NODE,
    Configuration,
    Entry,
    EntryKind,
    Index,
    Role,
)

if TYPE_CHECKING:
    from raft.log import Log
    from raft.messages import Message
    from raft.state import Core


class InvariantChecker:
    """Checks a node's state, and each transition from the previous state."""

    __slots__ = (
        "_applied",
        "_commit",
        "_last",
        "_log",
        "_required",
        "_term",
        "_vote",
        "_was_leader",
    )

    def __init__(self, core: Core) -> None:
        self._log = _KnownLog()
        self._remember(core)
        self.check(core)

    def check(self, core: Core) -> None:
        """Check all invariants.

        Raises:
            AssertionError: An invariant is violated. The message starts with its number.
        """
        self._log.check(core)
        _check_marks(core)
        _check_role(core)
        _check_progress(core)
        self._check_mute(core)
        self._check_change(core)
        self._remember(core)

    def _remember(self, core: Core) -> None:
        self._term = core.term
        self._vote = core.voted_for
        self._commit = core.commit_index
        self._applied = core.applied_index
        self._last = (core.log.last_index, core.log.last_term)
        self._was_leader = core.role is Role.LEADER
        self._required = core.required_index

    def _check_mute(self, core: Core) -> None:
        if not self._required:
            assert not core.required_index, "I17: a node can become mute only at startup"
            return
        if not core.required_index:
            covered = core.log.base_index
            assert covered >= self._required, "I18: the snapshot must cover the required index"
            return
        assert core.required_index == self._required, "I18: the required index never changes"
        assert core.role is Role.FOLLOWER, "I17: a mute node only follows"
        assert core.log.last_index == core.log.base_index, "I17: a mute node has no entries"
        outgoing = core.messages + core.messages_after_sync
        counted = [each for each in outgoing if _counts(each)]
        assert not counted, "I17: a mute node sends nothing that counts toward a quorum"
        if core.term == self._term:
            assert core.voted_for == self._vote, "I17: a mute node does not vote"
        else:
            assert core.voted_for == NO_NODE, "I17: a mute node does not vote"

    def _check_change(self, core: Core) -> None:
        assert core.term >= self._term, "I05: the term never decreases"
        if core.term == self._term and self._vote != NO_NODE:
            assert core.voted_for == self._vote, "I06: one vote per term"
        assert core.commit_index >= self._commit, "I08: the commit index never decreases"
        assert core.applied_index >= self._applied, "I08: the applied index never decreases"
        if self._was_leader and core.role is Role.LEADER and core.term == self._term:
            index, term = self._last
            if index >= core.log.base_index:
                assert core.log.term_at(index) == term, "I09: a leader only appends to its log"


def _counts(message: Message) -> bool:
    """Return whether the message can count toward a quorum."""
    if isinstance(message, AppendEntriesReply):
        return message.accepted
    if isinstance(message, RequestVoteReply):
        return message.granted
    return isinstance(message, HeartbeatReply | ReadIndexRequest | RequestVote)


class _KnownLog:
    """An incremental log checker that rechecks everything if known entries were replaced.

    Entries are immutable, so those still in place need no second check.
    """

    __slots__ = ("_base_index", "_configuration", "_entries", "_size")

    def __init__(self) -> None:
        self._base_index = Index(-1)
        self._entries: list[Entry] = []
        self._size = 0
        self._configuration: tuple[Index, Configuration] | None = None

    def check(self, core: Core) -> None:
        log = core.log
        entries = log.slice(Index(log.base_index + 1), log.last_index)
        known = self._forget_trimmed(log)
        if entries[: len(known)] != known:
            known = self._forget_all()
        index = Index(log.base_index + len(known))
        term = known[-1].term if known else log.base_term
        for entry in entries[len(known) :]:
            assert entry.index == index + 1, "I01: a gap in the log"
            assert entry.term >= term, "I02: terms in a log never decrease"
            index, term = entry.index, entry.term
            self._size += len(entry.encoded)
            if entry.kind is EntryKind.CONFIGURATION:
                self._configuration = index, decode_configuration(entry.data)
        self._base_index, self._entries = log.base_index, entries
        assert index == log.last_index, "I01: last_index matches the last entry"
        assert term == log.last_term <= core.term, "I02: no entry has a future term"
        assert self._size == log.size_bytes, "I01: bytes are counted exactly"
        self._check_configuration(core)

    def _forget_trimmed(self, log: Log) -> list[Entry]:
        """Return the known entries that should remain after trimming."""
        count = log.base_index - self._base_index
        entries = self._entries
        if not count:
            return entries
        if not 0 < count <= len(entries) or entries[count - 1].term != log.base_term:
            return self._forget_all()
        self._size -= sum([len(entry.encoded) for entry in entries[:count]])
        if self._configuration is not None and self._configuration[0] <= log.base_index:
            self._configuration = None
        return entries[count:]

    def _forget_all(self) -> list[Entry]:
        self._size = 0
        self._configuration = None
        return []

    def _check_configuration(self, core: Core) -> None:
        if self._configuration is not None:
            newest = self._configuration[1]
        else:
            base = core.log.base_index
            assert core.membership.current_index <= base, (
                "I15: configuration comes from a truncated entry"
            )
            newest = core.membership.at(base)
        assert core.membership.current == newest, "I15: the newest configuration is active"


def _check_marks(core: Core) -> None:
    log, durability = core.log, core.durability
    assert core.applied_index <= core.applying_index, "I03: applied before it was handed out"
    assert core.applying_index <= core.commit_index, "I03: handed out before it was committed"
    assert core.commit_index <= log.last_index, "I03: committed beyond the log's end"
    assert log.base_index <= core.applying_index, "I03: forgotten before it was applied"
    assert durability.handed_index <= log.last_index, "I04: written beyond the log's end"
    assert durability.stable_index <= log.last_index, "I04: durable beyond the log's end"
    assert durability.term <= core.term, "I04: the disk is ahead of the node"
    for write in durability.writes:
        held_term = log.term_at(write.index)
        claim_holds = write.index <= log.base_index or held_term == write.term
        assert claim_holds, "I13: a write covers truncated entries"


def _check_role(core: Core) -> None:
    assert (core.leadership is not None) == (core.role is Role.LEADER), "I11: leaders lead"
    if core.role is Role.LEADER:
        own = core.durability.vote_is_durable(core.term, core.node_id)
        assert own, "I11: a leader's own vote is durable"
        assert core.leader == core.node_id, "I11: a leader knows that it leads"
        leadership = core.leadership
        assert leadership is not None, "I11: leaders lead"
        first_term = core.log.term_at(leadership.first_index)
        assert first_term in (None, core.term), "I10: a term begins with its leader's no-op"
    else:
        assert core.leader != core.node_id, "I11: only a leader believes that it leads"
    if core.role is Role.CANDIDATE:
        assert core.voted_for == core.node_id, "I06: a candidate votes for itself"


def _check_progress(core: Core) -> None:
    if core.leadership is None:
        return
    last = core.log.last_index
    assert tuple(core.leadership.progress) == core.membership.peers, (
        "I16: one progress record per peer"
    )
    for follower in core.leadership.progress.values():
        assert follower.match < follower.next, "I16: matched entries are not resent"
        assert follower.match <= last, "I16: no follower holds more than the leader"
        size = sum([each[1] for each in follower.inflight])
        assert follower.inflight_bytes == size, "I16: bytes in flight are counted exactly"
        appends_max = core.config.inflight_appends_max
        assert len(follower.inflight) <= appends_max, "I16: in-flight appends fit the window"
        if follower.state is ProgressState.REPLICATE:
            assert follower.next <= last + 1, "I16: only existing entries are sent"
        else:
            assert not follower.inflight, "I16: only replication has a window"
