"""Bugs in the rollouts that the leader drives, and in their approvals."""

import asyncio
from typing import Any

from msgspec.structs import replace

import kvstore.types as t
from kvstore.member.rollout_leader import LeaderRollouts
from kvstore.member.rpc.records.rollouts import StoredRollout
from kvstore.member.rpc.rollouts import requirements
from kvstore.member.rpc.rollouts.control import RolloutControl
from kvstore.rollouts.machine import steps
from kvstore.rollouts.machine.effects import Commit, Observation
from kvstore.rollouts.machine.state import State
from kvstore.store.auth.identity import Identity
from tests.sim.mutants.planting import Original, mutant


@mutant("rollout", vars(t.Rollout)["is_for_leader"].fget, "rollouts")
def canaries_do_not_wait_for_approval(_: Original, self: t.Rollout) -> bool:
    """The leader starts the steps of a rollout that awaits approval."""
    return self.by_leader


@mutant("rollout", requirements.approved, "rollouts")
def author_approves_own_rollout(
    original: Original, machine: Any, stored: StoredRollout, digest: str, identity: Identity
) -> Any:
    """Any user with write permission can approve, including the author."""
    anonymous = stored._replace(rollout=replace(stored.rollout, author=t.RolloutAuthor()))
    return replace(original(machine, anonymous, digest, identity), author=stored.rollout.author)


@mutant("rollout", requirements.approved, "rollouts")
def approval_covers_any_diff(
    original: Original, machine: Any, stored: StoredRollout, _digest: str, identity: Identity
) -> Any:
    """An approval is accepted whatever diff the reviewer saw."""
    return original(machine, stored, stored.digest(), identity)


@mutant("rollout", RolloutControl._author, "rollouts")
def author_is_checked_only_at_the_start(
    _: Original, self: RolloutControl, _rollout: t.Rollout
) -> Identity:
    """The leader commits with its own authority, although the author has lost permission."""
    return Identity("root", self._access.backend.machine.auth.revision)


@mutant("rollout", RolloutControl._act, "rollouts")
async def client_advances_the_leaders_rollout(
    original: Original, self: Any, request: Any, caller: Any, stored: StoredRollout, identity: Any
) -> Any:
    """A client's step is accepted for a rollout that the leader drives."""
    if request.action == t.RolloutAction.STEP:
        stored = stored._replace(rollout=replace(stored.rollout, by_leader=False))
    return await original(self, request, caller, stored, identity)


@mutant("rollout", steps._choose, "rollouts")
def new_leader_skips_the_bake(
    original: Original, state: State, seen: Observation, now: float
) -> Any:
    """A new leader takes the step that it finds for finished, and commits."""
    is_new_leader = seen.rollout.step and not state.has_begun
    return [Commit(None)] if is_new_leader else original(state, seen, now)


@mutant("liveness", LeaderRollouts._drive, "rollouts")
async def new_leader_abandons_a_rollout(original: Original, self: Any, rollout: t.Rollout) -> None:
    """A leader drives only the rollouts that have not reached their first step."""
    await (asyncio.Event().wait() if rollout.step else original(self, rollout))
