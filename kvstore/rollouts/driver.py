"""Drives a rollout: feeds observations to the state machine, and performs its effects."""

import kvstore.types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.rollouts import messages
from kvstore.rollouts.api import POLL_SECONDS
from kvstore.rollouts.machine.effects import (
    Commit,
    Effect,
    RollBack,
    StartCheck,
    StopCheck,
    Wait,
    Warn,
    WriteStep,
)
from kvstore.rollouts.machine.state import Stage, State
from kvstore.rollouts.machine.steps import step
from kvstore.rollouts.session import Session
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_text


class Driver(Session):
    """Advances a rollout, in a command or in the leader. A rollout has one driver at a time."""

    async def _run(self) -> None:
        await self._take_over()
        state = State(self._rollout, has_check=self._check is not None)
        scope, keys = scope_of(self._rollout), [each.key for each in self._rollout.changes]
        while self._is_open():
            status = await self._status(scope, keys if state.is_choosing else [])
            if not self._is_open():
                return
            self._explain_wait(status)
            self._note_unreadable(status)
            for effect in step(state, self._observation(status), self._api.clock()):
                if self._is_open():
                    await self._perform(effect, state)

    def _is_open(self) -> bool:
        """Return whether the rollout is in progress. Any call may reveal that it has ended."""
        return self._rollout.in_progress

    async def _status(self, scope: bytes, keys: list[bytes]) -> t.RolloutStatusResponse:
        """List the instances, and check that this is still the rollout's driver."""
        rollout = self._rollout
        status = await self._retry(lambda: self._api.status(scope, keys))
        is_same = any(
            (each.id, each.revision) == (rollout.id, rollout.revision) for each in status.rollouts
        )
        if not is_same or self._api.clock() >= self._renew_at:
            await self._update(t.RolloutAction.DRIVE)
            if self._is_open() and _ids(self._rollout) != _ids(rollout):
                # Another command advanced it while this one was frozen or cut off.
                raise ErrorKind.ROLLOUT_DRIVEN.error()
        return status

    async def _perform(self, effect: Effect, state: State) -> None:
        match effect:
            case Wait(seconds):
                is_calm = state.stage is Stage.BAKING and state.check is None
                await self._api.pause(min(seconds, 2 * POLL_SECONDS if is_calm else POLL_SECONDS))
            case WriteStep():
                await self._write_step(effect)
            case StartCheck():
                self._start_check(effect)
            case StopCheck():
                self._stop_check()
            case Warn(findings):
                self._note_unjudged(messages.unjudged(findings))
            case Commit():
                await self._commit(effect)
            case RollBack():
                await self._roll_back(effect)
            case _:
                self._say(escape_text(messages.progress(self._rollout, effect)))

    async def _write_step(self, effect: WriteStep) -> None:
        waiting = ""
        if effect.awaited:
            waiting = messages.extension(self._rollout, effect.awaited)
            if waiting != self._rollout.waiting:
                self._say(escape_text(f"{messages.step_label(self._rollout)}: {waiting}"))
        await self._update(
            t.RolloutAction.STEP,
            step=effect.step,
            canaries=effect.canaries,
            exited=effect.exited,
            unjudged=self._unjudged,
            verdict=effect.verdict.value if effect.verdict else "",
            waiting=waiting,
            reason=messages.counts(effect.tallies),
        )

    async def _commit(self, effect: Commit) -> None:
        verdict = effect.verdict.value if effect.verdict else ""
        try:
            await self._update(
                t.RolloutAction.COMMIT,
                unjudged=self._unjudged,
                verdict=verdict,
                reason=messages.counts(effect.tallies),
            )
        except KvError as error:
            if error.code is not Code.INVALID_ARGUMENT:
                raise
            reason = f"the final transaction was rejected: {error.message}"
            await self._update(t.RolloutAction.ROLL_BACK, reason=reason)


def scope_of(rollout: t.Rollout) -> bytes:
    """Return the prefix to list. A rollout's own may cover many unaffected services."""
    return common_prefix([each.key for each in rollout.changes]) or rollout.prefix


def _ids(rollout: t.Rollout) -> list[str]:
    return [each.id for each in rollout.canaries]
