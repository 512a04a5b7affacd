"""The starting states of the search, each with bounds within which it can be exhausted."""

from collections.abc import Callable
from typing import Any

from raft import events
from raft.messages import AppendEntries, Message
from raft.types import Configuration, NodeId
from tests.raft.lab import voters
from tests.raft.search.host import Action, Kind
from tests.raft.search.world import Bounds, Budgets, World

Scenario = Callable[[], tuple[World, Bounds]]
SCENARIOS: dict[str, Scenario] = {}

CAMPAIGN = Action(Kind.CAMPAIGN)
FIRST_WRITE = Action(Kind.PROPOSE, number=7)
SECOND_WRITE = Action(Kind.PROPOSE, number=8)
READ = Action(Kind.EVENT, events.ReadIndex(9))
LOSE_NODE_3 = Action(Kind.EVENT, events.PeerUnreachable(NodeId(3)))
SHORT_LOG: dict[str, Any] = {"tail_entries_max": 1, "tail_bytes_max": 1}


def scenario(function: Scenario) -> Scenario:
    SCENARIOS[function.__name__] = function
    return function


def members(*nodes: int, learners: tuple[int, ...] = ()) -> Configuration:
    return Configuration(tuple(map(NodeId, nodes)), learners=tuple(map(NodeId, learners)))


def change_to(*nodes: int) -> Action:
    return Action(Kind.EVENT, events.ProposeMembership(1, members(*nodes)))


def is_append(message: Message) -> bool:
    return isinstance(message, AppendEntries)


def with_leader(
    configuration: Configuration | None = None, *, heartbeat: bool = False, **settings: Any
) -> World:
    """Return a cluster in which node 1 leads term 2, and all have committed its first entry.

    After a heartbeat, the leader knows its fastest follower, and confirms reads only with it.
    """
    configuration = configuration or voters(3)
    world = World(configuration, **settings)
    announce = Action(Kind.TICK) if heartbeat else Action(Kind.EVENT, events.AnnounceCommit())
    for action in (CAMPAIGN, announce):
        world.do(1, action)
        world.deliver(*configuration.members())
        world.drop_messages()
    return world


# --- elections and replication --------------------------------------------------------------------


@scenario
def two_candidates() -> tuple[World, Bounds]:
    return World(voters(3)), Bounds(2, 2, Budgets(campaigns=2, crashes=1, stalls=1))


@scenario
def failover() -> tuple[World, Bounds]:
    return with_leader(), Bounds(3, 2, Budgets(proposals=1, campaigns=1, crashes=1, stalls=1))


@scenario
def early_election() -> tuple[World, Bounds]:
    return with_leader(), Bounds(3, 2, Budgets(proposals=1, timeouts=1, disconnects=1))


@scenario
def slow_follower() -> tuple[World, Bounds]:
    """The appends of a committed and an uncommitted write are on their way to node 3."""
    world = with_leader()
    world.do(1, FIRST_WRITE)
    world.deliver(1, 2)
    world.do(1, SECOND_WRITE)
    return world, Bounds(2, 1, Budgets(stalls=1, crashes=1, ticks=1))


@scenario
def overwrite_in_flight() -> tuple[World, Bounds]:
    """Appends of terms 2 and 3 for the same index can reach node 3 in either order."""
    world = with_leader(append_bytes_max=1)
    world.do(1, FIRST_WRITE)
    world.do(2, CAMPAIGN)
    return world, Bounds(3, 1, Budgets(stalls=1, crashes=1, batches=1))


# --- reads ----------------------------------------------------------------------------------------


@scenario
def two_reads() -> tuple[World, Bounds]:
    return with_leader(heartbeat=True), Bounds(2, 3, Budgets(reads=2, proposals=1))


@scenario
def read_during_failover() -> tuple[World, Bounds]:
    return with_leader(heartbeat=True), Bounds(3, 2, Budgets(campaigns=1, reads=1))


@scenario
def read_after_restart() -> tuple[World, Bounds]:
    """The reply to an earlier read of node 2 is still in the network."""
    world = with_leader()
    world.do(2, READ)
    world.deliver(1, 2)
    return world, Bounds(2, 2, Budgets(reads=1, proposals=1, crashes=1))


@scenario
def resent_read() -> tuple[World, Bounds]:
    """The reply to a read of node 2 is delayed."""
    world = with_leader()
    world.do(2, READ)
    world.deliver(1, 2, unless=lambda message: message.receiver == 2)
    return world, Bounds(2, 2, Budgets(reads=1, proposals=1, ticks=1))


@scenario
def replica_read_during_failover() -> tuple[World, Bounds]:
    world = with_leader(members(1, 2, 3, learners=(4,)))
    return world, Bounds(3, 1, Budgets(campaigns=1, reads=1))


@scenario
def two_reads_with_a_replica() -> tuple[World, Bounds]:
    return with_leader(members(1, 2, learners=(3,))), Bounds(2, 2, Budgets(reads=2, proposals=1))


# --- snapshots ------------------------------------------------------------------------------------


@scenario
def snapshot() -> tuple[World, Bounds]:
    """Node 3 needs a snapshot."""
    world = with_leader(**SHORT_LOG)
    world.do(1, FIRST_WRITE)
    world.do(1, SECOND_WRITE)
    world.deliver(1, 2)
    world.drop_messages()
    world.do(1, LOSE_NODE_3)
    return world, Bounds(3, 2, Budgets(proposals=1, stalls=1, crashes=1, reports=1, ticks=1))


@scenario
def old_snapshot_after_log_loss() -> tuple[World, Bounds]:
    """A snapshot for node 3 stays in the network, while node 3 continues and loses its log."""
    world = with_leader(**SHORT_LOG)
    world.do(1, FIRST_WRITE)
    world.deliver(1, 2)
    world.drop_messages()
    world.do(1, LOSE_NODE_3)
    world.deliver(1, 3)
    return world, Bounds(2, 2, Budgets(proposals=1, log_losses=1, ticks=1))


# --- membership -----------------------------------------------------------------------------------


@scenario
def removal() -> tuple[World, Bounds]:
    pairs = members(1, 2), members(1, 3), members(2, 3)
    return with_leader(), Bounds(3, 1, Budgets(changes=1, campaigns=1), pairs)


@scenario
def joint_consensus() -> tuple[World, Bounds]:
    singles = members(1), members(2), members(3)
    return with_leader(), Bounds(3, 1, Budgets(changes=1, campaigns=1), singles)


@scenario
def second_removal() -> tuple[World, Bounds]:
    """The leader has removed node 3, which does not know it, and may shrink to one voter."""
    world = with_leader()
    world.do(1, change_to(1, 2))
    world.deliver(1, 2)
    budgets = Budgets(changes=1, campaigns=1, reads=1, crashes=1)
    return world, Bounds(3, 2, budgets, (members(1), members(2)))


@scenario
def competing_changes() -> tuple[World, Bounds]:
    """Node 1 has appended a removal that node 2, the leader of term 3, lacks."""
    world = with_leader(voters(4))
    world.do(1, change_to(1, 3, 4))
    world.drop_messages()
    world.do(2, CAMPAIGN)
    world.deliver(2, 3, 4, unless=is_append)
    return world, Bounds(3, 1, Budgets(changes=1), (members(2, 3, 4),))
