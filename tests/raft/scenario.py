"""Golden transcripts of cluster scenarios.

In each file of ``scenarios/``, a line starting with ``>`` is a command, followed by what the nodes
did. ``play`` runs the commands and returns the expected file contents.
"""

import re
from collections.abc import Iterable
from typing import Any

from raft.effects import Effects
from raft.events import PeerUnreachable, ProposeMembership, TransferLeader
from raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    ReadIndexReply,
    ReadIndexRequest,
    RequestVote,
    RequestVoteReply,
)
from raft.types import NO_NODE, Configuration, Entry, EntryKind, NodeId, Role
from tests.raft.cluster import Cluster, Host


def play(script: str) -> str:
    """Run a scenario and return its transcript.

    Each command is a method of ``RecordingCluster``, with node IDs, data and settings such as
    ``times=3`` as arguments. ``start`` takes the number of voters and the IDs of any spare nodes.
    ``lead`` does the same, but records nothing until node 1 is leader.
    """
    lines: list[str] = []
    cluster = RecordingCluster(lines)
    for line in script.splitlines():
        if line.startswith("  "):
            continue
        lines.append(line)
        if not line.startswith(">"):
            continue
        verb, *words = line[1:].split()
        settings = {name: int(value) for name, value in re.findall(r"(\w+)=(\d+)", line)}
        words = words[: len(words) - len(settings)]
        values: list[Any] = [int(word) if word.isdigit() else word.encode() for word in words]
        if verb == "start":
            cluster = RecordingCluster(lines, *values, **settings)
        elif verb == "lead":
            cluster = RecordingCluster([], *values, **settings)
            cluster.elect(1)
            cluster.lines = lines
        else:
            getattr(cluster, verb)(*values, **settings)
        cluster.settle()
    return "\n".join(lines) + "\n"


class RecordingCluster(Cluster):
    """A cluster that records what its nodes do."""

    def __init__(self, lines: list[str], count: int = 1, *spare: int, **settings: int) -> None:
        self.lines = lines
        self.shows_heartbeats = False
        super().__init__(count, spare=spare, **settings)

    def record(self, what: str) -> None:
        self.lines.append("  " + what)

    def saw_effects(self, host: Host, effects: Effects) -> None:
        node, change = host.node_id, effects.role_change
        if change is not None:
            self.record(f"{node} {_role(change.role, change.leader)} in term {change.term}")
        if effects.entries:
            self.record(f"{node} writes {_entries(effects.entries)}")
        if effects.snapshot is not None:
            self.record(f"{node} installs the snapshot up to {effects.snapshot.index}")
        if effects.committed:
            self.record(f"{node} applies {_entries(effects.committed)}")
        for read in effects.reads:
            self.record(f"{node} serves the read at index {read.index}")
        for rejected in effects.rejected + effects.reads_rejected:
            self.record(f"{node} rejects: {rejected.reason.name}")

    def deliver(self, message: Message) -> None:
        is_news = isinstance(message, Heartbeat) and (
            message.commit_index > self.hosts[message.receiver].node.commit_index
        )
        if self.shows_heartbeats or is_news or not isinstance(message, Heartbeat | HeartbeatReply):
            arrow = "-x" if self.is_lost(message) else "->"
            self.record(f"{message.sender} {arrow} {message.receiver} {_message(message)}")
        super().deliver(message)

    # ---------------------------------------------------------------------- further commands

    def heartbeats(self, switch: bytes) -> None:
        """Show all heartbeats and replies, or only heartbeats that announce a commit."""
        self.shows_heartbeats = switch == b"on"

    def crash(self, number: int) -> None:
        """Crash a node and report the lost connection to the others."""
        self[number].crash()
        for host in self.hosts.values():
            host.step(PeerUnreachable(NodeId(number)))

    def restart(self, number: int) -> None:
        self[number].start()

    def snapshot(self, number: int) -> None:
        self[number].compact()

    def change(self, number: int, *voters: NodeId) -> None:
        self[number].step(ProposeMembership(0, Configuration(voters)))

    def transfer(self, number: int, target: NodeId) -> None:
        self[number].step(TransferLeader(target))

    def status(self) -> None:
        for host in self.hosts.values():
            if not host.up:
                self.record(f"{host.node_id} is down")
                continue
            node = host.node
            log = f"log {node.first_index} to {node.last_index}, {node.commit_index} committed"
            data = " ".join(each.decode() for each in host.commands())
            self.record(
                f"{host.node_id} {_role(node.role, node.leader)} in term {node.term}; {log};"
                f" state: {data or '-'}"
            )


def _role(role: Role, leader: NodeId) -> str:
    if role is Role.FOLLOWER:
        return "knows no leader" if leader == NO_NODE else f"follows {leader}"
    return {
        Role.PRE_CANDIDATE: "asks for pre-votes",
        Role.CANDIDATE: "asks for votes",
        Role.LEADER: "leads",
    }[role]


def _entries(entries: Iterable[Entry]) -> str:
    return ", ".join(f"{each.index}:{each.term} {_content(each)}" for each in entries)


def _content(entry: Entry) -> str:
    return entry.data.decode() if entry.kind is EntryKind.COMMAND else entry.kind.name.lower()


def _message(message: Message) -> str:
    """Describe a message in the terms of the Raft paper."""
    match message:
        case RequestVote():
            kind = "pre-vote" if message.pre_vote else "vote"
            log = f"{message.last_index}:{message.last_term}"
            return f"{kind} for term {message.term}? my log ends at {log}"
        case RequestVoteReply():
            kind = "pre-vote" if message.pre_vote else "vote"
            return f"{kind} {'granted' if message.granted else 'rejected'}, term {message.term}"
        case AppendEntries():
            after = f"{message.prev_index}:{message.prev_term}"
            what = _entries(message.entries) or "nothing"
            return f"append after {after}: {what}; committed {message.commit_index}"
        case AppendEntriesReply():
            if message.accepted:
                return f"accepted up to {message.match_index}"
            return f"rejected in term {message.term}; try after {message.conflict_index}"
        case Heartbeat():
            return f"heartbeat {message.read_round}; committed {message.commit_index}"
        case HeartbeatReply():
            return f"heartbeat {message.read_round} acknowledged"
        case InstallSnapshot():
            assert message.meta is not None, "the cluster sends whole snapshots"
            return f"snapshot up to {message.meta.index}"
        case ForwardProposals():
            return "forwards " + ", ".join(each.data.decode() for each in message.proposals)
        case ReadIndexRequest():
            return "at which index may I read?"
        case ReadIndexReply():
            return f"read at index {message.index}" if message.ok else "read rejected"
    return type(message).__name__
