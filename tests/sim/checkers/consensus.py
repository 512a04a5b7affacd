"""Checks Raft's safety properties for elections, logs, reads and commitment."""

from typing import TYPE_CHECKING

from raft.codec import decode_configuration
from raft.messages import AppendEntries, AppendEntriesReply, Heartbeat, RequestVoteReply
from raft.types import Configuration, EntryKind, Index, NodeId, Role, VoteResult
from tests.sim.observer import NodeChecker, violation_by

if TYPE_CHECKING:
    from kvstore.errors import KvError
    from kvstore.member.node.replication.reads import ReadReply
    from raft.effects import Effects
    from raft.messages import Message
    from raft.types import Entry
    from tests.sim.checkers.disk_truth import DiskTruth
    from tests.sim.world import World
    from tests.support.host import Host


class Consensus(NodeChecker):
    """Tracks and compares the votes, leaders, entries and commits of all members.

    This checker requires votes and entries to be durable before they are announced. ``DiskTruth``
    checks that they survive a restart.
    """

    def __init__(self, world: World, disks: DiskTruth) -> None:
        super().__init__(world)
        self._disks = disks
        self._leaders: dict[int, int] = {}
        self._votes: dict[tuple[int, int], int] = {}
        """By member and term."""
        self._newest_term = 0
        self._written: dict[tuple[int, int], tuple[bytes, int | None]] = {}
        """By index and term: the entry's bytes, and the previous entry's term if known."""
        self._committed: dict[int, tuple[int, bytes]] = {}
        """By index: the committed entry's term and bytes."""
        self._committed_index = 0
        self._next: dict[int, int] = {}
        self._configurations: dict[int, list[tuple[int, Configuration]]] = {}
        """By member: the configurations in its log and their indexes, used to count quorums."""
        self._checked: dict[int, int] = {}
        """By member: the last commit index checked during its leadership."""

    def on_start(self, host: Host) -> None:
        """Check that the recovered log matches and has lost no committed entry."""
        core, member = host.node.driver.raft._core, host.member_id
        log = core.log
        rows = [(int(log.base_index), core.membership.at(log.base_index))]
        self._configurations[member] = rows
        self._record_entries(
            host, log.slice(Index(log.base_index + 1), log.last_index), log.base_term
        )
        self._next[member] = core.applied_index + 1
        self._checked.pop(member, None)
        self._follow_reads(host)

    def on_effects(self, host: Host, effects: Effects) -> None:
        """Check entries that were appended and are about to be written."""
        raft, entries, snapshot = host.node.driver.raft, effects.entries, effects.snapshot
        change = effects.role_change
        if change is not None and change.role is Role.LEADER:
            # Entries that are already committed were checked on other members.
            self._checked[host.member_id] = raft.commit_index
            self._check_leader(host, change.term)
            self._check_durable(host, change.term, host.member_id, "leads")
            self._check_complete(host, change.term)
        if snapshot is not None:
            known = self._committed.get(snapshot.index)
            if known is not None and known[0] != snapshot.term:
                text = f"installs a snapshot from a divergent log at {snapshot.index}"
                raise violation_by(host, "state machine safety", text)
            self._next[host.member_id] = snapshot.index + 1
            rows = [(int(snapshot.index), snapshot.configuration)]
            self._configurations[host.member_id] = rows
        if entries:
            self._record_entries(host, entries, raft._core.log.term_at(Index(entries[0].index - 1)))
        if raft.role is Role.LEADER:
            self._check_commit(host, entries[0].index if entries else None)

    def on_send(self, host: Host, message: Message) -> None:
        """Check that an outgoing vote is durable and unique, and an acknowledged entry durable."""
        if isinstance(message, RequestVoteReply) and message.granted and not message.pre_vote:
            self._vote(host, message.term, message.receiver)
            if self._disks.of[host.member_id].hard_state.term <= message.term:
                # One write may hold this vote followed by a newer term, which also rules out a
                # second vote in this term.
                self._check_durable(host, message.term, message.receiver, "votes")
        elif isinstance(message, AppendEntries | Heartbeat):
            if self._leaders.get(message.term) != message.sender:
                # A resumed member may win and lose a term in one iteration and report only the
                # result.
                self._check_leader(host, message.term)
        elif isinstance(message, AppendEntriesReply) and message.accepted:
            self._check_acknowledged(host, message)

    # --- elections (Raft §5.2, §5.4) --------------------------------------------------------------

    def _check_leader(self, host: Host, term: int) -> None:
        """Check that the term has one leader, elected by each majority of the active
        configuration.
        """
        member = host.member_id
        before = self._leaders.setdefault(term, member)
        if before != member:
            raise violation_by(
                host, "election safety", f"leads term {term}, and so does {before:x}"
            )
        if not self._may_lead(host):
            raise violation_by(host, "election safety", f"leads term {term} but is not a voter")
        self._vote(host, term, member)
        votes = {
            NodeId(voter): candidate == member
            for (voter, voted_in), candidate in self._votes.items()
            if voted_in == term
        }
        configuration = host.node.driver.raft._core.membership.current
        if configuration.vote_result(votes) is not VoteResult.WON:
            given = [f"{voter:x}" for voter, is_given in votes.items() if is_given]
            text = f"leads term {term} with votes {given}, not a majority of {configuration}"
            raise violation_by(host, "election safety", text)

    def _may_lead(self, host: Host) -> bool:
        """Return whether a member is a voter, or its removal is not known to be committed. It may
        be the only member that has that configuration (thesis §4.2.2).
        """
        commit_index = host.node.driver.raft.commit_index
        for index, configuration in reversed(self._configurations[host.member_id]):
            if configuration.is_voter(NodeId(host.member_id)):
                return True
            if index <= commit_index:
                break
        return False

    def _vote(self, host: Host, term: int, candidate: int) -> None:
        before = self._votes.setdefault((host.member_id, term), candidate)
        if before != candidate:
            text = f"votes for {candidate:x} in term {term}, but already voted for {before:x}"
            raise violation_by(host, "one vote a term", text)

    def _check_durable(self, host: Host, term: int, candidate: int, what: str) -> None:
        state = self._disks.of[host.member_id].hard_state
        if state.term != term or state.voted_for != candidate:
            text = f"{what} in term {term}; its disk has term {state.term}, {state.voted_for:x}"
            raise violation_by(host, "durability", text)

    def _check_complete(self, host: Host, term: int) -> None:
        """Check that the leader of the highest term has every committed entry.

        A paused member may also win an older term from queued votes. It may lack later commits, and
        cannot commit anything.
        """
        if term < self._newest_term:
            return
        self._newest_term = term
        log = host.node.driver.raft._core.log
        if log.last_index < self._committed_index:
            text = f"leads term {term} with {log.last_index} of {self._committed_index} entries"
            raise violation_by(host, "leader completeness", text)
        for entry in log.slice(Index(log.base_index + 1), log.last_index):
            known = self._committed.get(entry.index)
            if known is not None and known[0] != entry.term:
                text = f"leads term {term} with {entry.term} at {entry.index}, not {known[0]}"
                raise violation_by(host, "leader completeness", text)

    # --- logs and apply (Raft §5.3, §5.4.3) -------------------------------------------------------

    def _record_entries(self, host: Host, entries: list[Entry], before: int | None) -> None:
        """Check log matching, and record configurations, which take effect when appended."""
        rows = self._configurations[host.member_id]
        while entries and len(rows) > 1 and rows[-1][0] >= entries[0].index:
            rows.pop()
        for entry in entries:
            key = (entry.index, entry.term)
            encoded, known = self._written.get(key, (entry.encoded, before))
            if encoded != entry.encoded or (None not in (before, known) and before != known):
                text = (
                    f"differs from another log at or before index {entry.index}, term {entry.term}"
                )
                raise violation_by(host, "log matching", text)
            self._written[key] = encoded, before if known is None else known
            before = entry.term
            if entry.kind is EntryKind.CONFIGURATION:
                rows.append((entry.index, decode_configuration(entry.data)))

    def on_committed(self, host: Host, entries: list[Entry]) -> None:
        """Check that all members apply the same entries, in order and without gaps."""
        expected = self._next.get(host.member_id, 1)
        for entry in entries:
            if entry.index != expected:
                text = f"continues with {entry.index} instead of {expected}"
                raise violation_by(host, "state machine safety", text)
            expected += 1
            content = (entry.term, entry.encoded)
            before = self._committed.setdefault(entry.index, content)
            if before != content:
                text = f"applies term {entry.term} at {entry.index}; others applied {before[0]}"
                raise violation_by(host, "state machine safety", text)
        self._next[host.member_id] = expected
        self._committed_index = max(self._committed_index, expected - 1)

    def _follow_reads(self, host: Host) -> None:
        """Check that a linearizable read sees everything committed before it (thesis §6.4)."""
        reads = host.node.reads
        submit = reads.submit

        def observed(reply: ReadReply, deadline: float) -> None:
            floor = self._committed_index

            def responded(error: KvError | None) -> None:
                applied = host.machine.applied_index
                if error is None and applied < floor:
                    # This runs inside product code, so it must not raise.
                    text = f"serves a read at index {applied}, but {floor} was committed first"
                    self.world.report(violation_by(host, "linearizability", text))
                reply(error)

            submit(responded, deadline)

        reads.submit = observed  # type: ignore[method-assign]

    # --- commitment (Raft §5.3, §5.4.2, §6; thesis §4.3, §10.2.1) ---------------------------------

    def _check_acknowledged(self, host: Host, message: AppendEntriesReply) -> None:
        """Check that an acknowledged entry is on the member's disk."""
        raft, index = host.node.driver.raft, message.match_index
        last, term = raft._core.log.last_index, raft._core.log.term_at(Index(index))
        if message.term == raft.term and index > last:
            text = f"acknowledges entry {index}; its log ends at {last}"
            raise violation_by(host, "durability", text)
        if term is None or not index or term > message.term:
            # The acknowledgment went to a deposed leader, and a newer leader's entries have since
            # replaced the entry.
            return
        durable = self._disks.of[host.member_id]
        if not durable.holds(index, term):
            there = durable.terms.get(index)
            text = f"acknowledges {index} of term {term}; its disk has {there} there"
            raise violation_by(host, "durability", text)

    def _check_commit(self, host: Host, appended: int | None) -> None:
        """Check that a leader's commit is durable on a quorum of the active configuration.

        Args:
            host: The leader.
            appended: The first entry appended in the same step. A step handles several events, so
                the commit may have been counted before a membership change was appended.
        """
        raft, member = host.node.driver.raft, host.member_id
        commit = raft.commit_index
        if commit <= self._checked.get(member, commit):
            return
        self._checked[member] = commit
        term = raft._core.log.term_at(commit)
        if term is None:
            return
        if term != raft.term:
            text = f"leads term {raft.term}, and commits {commit} of term {term} by counting"
            raise violation_by(host, "leader completeness", text)
        rows = self._configurations[member]
        before = len(rows) - 1
        while before and appended is not None and rows[before][0] >= appended:
            before -= 1
        lacking = [self._lacking(row[1], commit, term) for row in rows[before:]]
        if all(lacking):
            text = f"leads term {term}, and commits {commit}, which is {lacking[-1]}"
            raise violation_by(host, "durability", text)

    def _lacking(self, configuration: Configuration, index: int, term: int) -> str:
        """Describe the majority that lacks an entry, or return ""."""
        for voters in (configuration.voters, configuration.voters_outgoing):
            disks = [self._disks.of[voter] for voter in voters if voter in self._disks.of]
            holders = sum(disk.counts_for(index, term) for disk in disks)
            if voters and 2 * holders <= len(voters):
                return f"durable only on {holders} of {len(voters)} voters"
        return ""
