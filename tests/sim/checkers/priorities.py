"""Checks the leadership transfers that ``--leader-priority`` causes."""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from kvstore.member.node.membership.leader_priority import STABLE_ELECTIONS
from raft.types import Role
from tests.checking.violation import ViolationError
from tests.sim.faults.processes import DRIFT_MAX
from tests.sim.observer import NodeChecker, violation_by

if TYPE_CHECKING:
    from kvstore.errors import KvError
    from raft.effects import Effects
    from tests.sim.world import World
    from tests.support.host import Host

IN_FLIGHT_ELECTIONS_MAX = 5
"""An offer from before a shutdown may arrive this many election timeouts later."""
SETTLE_SECONDS_MAX = 120.0
"""Covers the doubled waits after the few transfers that fit in a run."""


class Priorities(NodeChecker):
    """Compares each transfer with what the leader, its target and the operator really did."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._calm_since: dict[int, float] = {}
        """When each machine last started or became the leader."""
        self._stopping_since: dict[int, float] = {}
        self._moves: set[tuple[int, int]] = set()
        """The target and term of each ``move-leader`` that succeeded."""

    def on_start(self, host: Host) -> None:
        """Follow a new process, and the moves that it acknowledges."""
        self._calm_since[host.number] = self.world.now
        self._stopping_since.pop(host.number, None)
        transfer, raft = host.node.coordination.transfer, host.node.view.raft
        move = transfer.move

        def observed_move(
            target: int,
            reply: Callable[[KvError | None], None],
            timeout_seconds: float | None = None,
        ) -> None:
            term = raft.term if target == host.known_id else raft.term + 1

            def on_reply(error: KvError | None) -> None:
                if error is None:
                    self._moves.add((target, term))
                reply(error)

            move(target, on_reply, timeout_seconds)

        transfer.move = observed_move  # type: ignore[method-assign]

    def on_stop(self, host: Host) -> None:
        """Record the start of a graceful shutdown."""
        self._stopping_since.setdefault(host.number, self.world.now)

    def on_effects(self, host: Host, effects: Effects) -> None:
        """Record an election."""
        if effects.role_change is not None and effects.role_change.role is Role.LEADER:
            self._calm_since[host.number] = self.world.now

    def on_priority_transfer(self, host: Host, member: int) -> None:
        """Check a transfer that is about to begin."""
        self.world.situations.hit("transfer to a higher priority", host.number)
        (target,) = [each for each in self.world.cluster.hosts if each.known_id == member]
        now, election_seconds = self.world.now, host.config.election_timeout_ms / 1000
        calm_seconds = now - max(self._calm_since[host.number], self._calm_since[target.number])
        stopping_seconds = now - self._stopping_since.get(target.number, now)
        if target.config.leader_priority <= host.config.leader_priority:
            problem = "whose priority is not higher"
        elif (host.member_id, host.node.view.raft.term) in self._moves:
            problem = "which undoes move-leader"
        elif stopping_seconds > IN_FLIGHT_ELECTIONS_MAX * election_seconds:
            problem = f"which has been stopping for {stopping_seconds:.1f} s"
        elif calm_seconds < (1 - DRIFT_MAX) * STABLE_ELECTIONS * election_seconds:
            problem = f"only {calm_seconds:.1f} s after an election or a start"
        else:
            return
        raise violation_by(host, "priority", f"transfers to member {target.number}, {problem}")

    async def wait_settled(self) -> None:
        """Wait until the leader has the highest priority, or an operator chose it."""
        cluster, give_up = self.world.cluster, self.world.now + SETTLE_SECONDS_MAX
        highest = max(host.config.leader_priority for host in cluster.hosts)
        while self.world.now < give_up:
            if (leader := cluster.leader()) is not None:
                is_held = leader.node.coordination.priority._held_term == leader.node.view.raft.term
                if is_held or leader.config.leader_priority == highest:
                    return
            await asyncio.sleep(0.1)
        raise ViolationError("priority", f"no member with priority {highest} became the leader")
