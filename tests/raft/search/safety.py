"""The safety properties that span nodes. ``raft/invariants.py`` has those of a single node."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec

from raft.types import Configuration, Entry, NodeId, SnapshotMeta, VoteResult

ORIGIN_INDEX = 1
"""The index and term of the snapshot that every node starts from."""


class Elected(msgspec.Struct, frozen=True):
    """A node became the leader of a term."""

    term: int


class Installed(msgspec.Struct, frozen=True):
    """A node installed a snapshot."""

    meta: SnapshotMeta


class Applied(msgspec.Struct, frozen=True):
    """A node applied an entry in a term, after one of these configurations committed it."""

    entry: Entry
    term: int
    configurations: tuple[Configuration, ...]


type Fact = Elected | Installed | Applied


class History(NamedTuple):
    """The first application of each entry, in order, and the terms that have had a leader."""

    applied: tuple[Applied, ...] = ()
    terms: frozenset[int] = frozenset()


class NodeSummary(NamedTuple):
    """A node's log in memory and on disk.

    Attributes:
        leads_term: The term that it leads, or 0.
        position: The last term and index, which a vote compares.
        durable_base_index: The disk counts as having all entries up to here, also if it lost them.
        durable_position: None if the node lost its log, and so does not vote.
    """

    node_id: NodeId
    leads_term: int
    is_mute: bool
    configuration: Configuration
    base_index: int
    entries: tuple[Entry, ...]
    position: tuple[int, int]
    durable_base_index: int
    durable_entries: tuple[Entry, ...]
    durable_position: tuple[int, int] | None


def extend(history: History, facts: Iterable[Fact]) -> History:
    """Add facts to a history, and check Election Safety and State Machine Safety (Raft §5.4.3)."""
    applied, terms = history
    for fact in facts:
        if isinstance(fact, Elected):
            assert fact.term not in terms, f"term {fact.term} has two leaders"
            terms |= {fact.term}
        elif isinstance(fact, Installed):
            last = applied[fact.meta.index - ORIGIN_INDEX - 1].entry
            assert last.term == fact.meta.term, "a snapshot differs from the applied entries"
        elif (offset := fact.entry.index - ORIGIN_INDEX - 1) == len(applied):
            applied += (fact,)
        else:
            assert applied[offset].entry == fact.entry, "two entries were applied at one index"
    return History(applied, terms)


def check_state(history: History, nodes: Sequence[NodeSummary]) -> None:
    """Check that no applied entry can be lost, by a crash or by an election (Raft §5.4)."""
    for fact in history.applied:
        entry = fact.entry
        holds = {
            node.node_id: entry.index <= node.durable_base_index or entry in node.durable_entries
            for node in nodes
        }
        is_durable = any(each.vote_result(holds) is VoteResult.WON for each in fact.configurations)
        assert is_durable, f"entry {entry.index} is not on a majority of the disks"
        for node in nodes:
            if entry.index > node.base_index and entry not in node.entries:
                lacks = f"node {node.node_id} lacks the applied entry {entry.index}"
                assert node.leads_term < fact.term, f"{lacks}, but leads"
                assert not _is_electable(node, nodes), f"{lacks}, but could be elected"


def _is_electable(node: NodeSummary, nodes: Sequence[NodeSummary]) -> bool:
    if node.is_mute or not node.configuration.is_voter(node.node_id):
        return False
    votes = {
        voter.node_id: voter.durable_position is not None
        and voter.durable_position <= node.position
        for voter in nodes
    }
    return node.configuration.vote_result({**votes, node.node_id: True}) is VoteResult.WON
