"""Checks every step and commit of a rollout against the rules of its policy."""

from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.member.rpc.records.rollouts import ROLLOUTS, rollout_in
from tests.sim.observer import NodeChecker, violation_by
from tests.sim.workloads.rollouts import BAD, KEY, PREFIX, REVIEWER

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvstore.store.apply import Applied
    from tests.sim.world import World
    from tests.support.host import Host


class Rollouts(NodeChecker):
    """Follows the log as it is first applied, for the key of the workload ``rollouts``."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._revision = 1
        self._rollout = t.Rollout()
        self._step_began = 0.0

    def on_outcome(self, host: Host, _: Applied) -> None:
        """Check the writes that no member has applied before."""
        store = host.machine.store
        if store.revision <= self._revision:
            return
        records, _end = store.log_slice(store.log_position(self._revision + 1), 1 << 20)
        self._revision = store.revision
        for record in records:
            problem = ""
            if record.key == KEY:
                problem = next(self._commit_problems(host, record.value), "")
            elif (stored := rollout_in(record, ROLLOUTS)) is not None:
                problem = self._follow(stored.rollout)
            if problem:
                raise violation_by(host, "rollout", f"rollout {self._rollout.id} {problem}")

    def _follow(self, rollout: t.Rollout) -> str:
        before, self._rollout = self._rollout, rollout
        if (before.id, before.step) != (rollout.id, rollout.step):
            self._step_began = self.world.now
        if before.id == rollout.id and (
            rollout.step < before.step or len(rollout.canaries) < len(before.canaries)
        ):
            return f"lost progress in going from step {before.step} to {rollout.step}"
        if rollout.step and not rollout.canaries:
            return "has a step without canaries"
        if rollout.approved_by and not self._was_reviewed(rollout):
            return f"was approved by {rollout.approved_by}, who is its author or saw another diff"
        return (
            "has canaries before its approval" if rollout.step and not rollout.approved_by else ""
        )

    def _was_reviewed(self, rollout: t.Rollout) -> bool:
        shown = {
            each.digest
            for operation in self.world.history.operations
            if isinstance(operation.response, t.RolloutStatusResponse)
            for each in operation.response.rollouts
            if each.id == rollout.id
        }
        digests = {each.digest for each in self._requests(t.RolloutAction.APPROVE, REVIEWER[0])}
        return rollout.approved_by == REVIEWER[0] and bool(shown & digests)

    def _commit_problems(self, host: Host, value: bytes) -> Iterator[str]:
        rollout = self._rollout
        if not rollout.approved_by:
            yield "was committed without approval"
        if not host.machine.auth.access(rollout.user).write.covers_key(PREFIX):
            yield f"was committed after {rollout.user} lost write permission"
        if rollout.steps == [t.NO_STEPS]:
            return
        if value.startswith(BAD):
            yield "was committed although instances reject it"
        if not rollout.step or self.world.now - self._step_began < rollout.bake_ms / 1000:
            yield f"was committed before step {rollout.step} had baked"
        if rollout.has_check and not self._requests(t.RolloutAction.PASS_CHECK, REVIEWER[0]):
            yield "was committed without its check"

    def _requests(self, action: t.RolloutAction, user: str) -> list[t.RolloutUpdateRequest]:
        return [
            request
            for operation in self.world.history.operations
            if isinstance(request := operation.request, t.RolloutUpdateRequest)
            and (request.id, request.action, operation.user) == (self._rollout.id, action, user)
        ]
