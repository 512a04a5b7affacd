"""Follows a rollout that the leader drives, and runs its check when the leader asks."""

from typing import Final

import kvstore.types as t
from kvstore.errors import Code, KvError
from kvstore.rollouts import messages
from kvstore.rollouts.api import POLL_SECONDS
from kvstore.rollouts.machine.check_run import CheckRun
from kvstore.rollouts.machine.effects import RollBack, StartCheck, StepSkipped
from kvstore.rollouts.session import Session
from kvstore.util.quoting import command, counted, escape_text, some_of

APPROVAL_POLL_SECONDS: Final = 1.0


class Follower(Session):
    """An attached command. It can hold a rollout or roll it back, but not advance it."""

    _progress = ""

    async def _run(self) -> None:
        if self._check is not None:
            await self._take_over()
        while self._rollout.in_progress:
            status = await self._refresh()
            if self._check is not None and self._rollout.check_run:
                await self._run_check(status)
            if self._rollout.in_progress:
                is_idle = self._rollout.awaits_approval
                await self._api.pause(APPROVAL_POLL_SECONDS if is_idle else POLL_SECONDS)
        self._note_unjudged(self._rollout.unjudged)

    async def _run_check(self, status: t.RolloutStatusResponse) -> None:
        """Run the check once, and pass its result on to the leader."""
        number, run = self._rollout.check_run, CheckRun(self._api.clock())
        while self._rollout.in_progress:
            match run.step(self._observation(status), self._api.clock()):
                case StartCheck() as effect:
                    self._start_check(effect)
                case RollBack() as effect:
                    await self._roll_back(effect)
                case None if run.has_passed:
                    await self._update(t.RolloutAction.PASS_CHECK, check_run=number)
                    return
                case None:
                    await self._api.pause(POLL_SECONDS / 2)
                    status = await self._refresh()

    async def _refresh(self) -> t.RolloutStatusResponse:
        """Read the rollout and show its progress."""
        prefix, wanted = self._rollout.prefix, self._rollout.id
        status = await self._retry(lambda: self._api.status(prefix))
        current = [each for each in status.rollouts if (each.prefix, each.id) == (prefix, wanted)]
        if not current:
            message = "the rollout has ended; for its result, see 'kvstore rollout list'"
            raise KvError(Code.FAILED_PRECONDITION, message)
        earlier, self._rollout = self._rollout, current[0]
        self._note_unjudged(self._rollout.unjudged)
        self._note_unreadable(status)
        if not self._rollout.in_progress:
            return status
        if self._rollout.reason != earlier.reason and self._rollout.reason:
            self._say(escape_text(f"so far: {self._rollout.reason}"))
        for step in range(earlier.step + 1, self._rollout.step):
            self._say(escape_text(messages.progress(self._rollout, StepSkipped(step))))
        if (progress := _progress(self._rollout)) != self._progress:
            self._progress = progress
            self._say(progress)
        self._explain_wait(status)
        if self._check is not None and self._api.clock() >= self._renew_at:
            await self._update(t.RolloutAction.DRIVE)
        return status


def approval_hint(rollout: t.Rollout) -> str:
    """Say how a rollout gets its approval."""
    prefix = command(rollout.prefix)
    return f"waiting for approval: a different user must run: kvstore rollout approve {prefix}"


def _progress(rollout: t.Rollout) -> str:
    if rollout.awaits_approval:
        return approval_hint(rollout)
    if rollout.state is t.RolloutState.PAUSED:
        return "paused: the leader waits for a command that runs the check"
    if not rollout.step:
        approval = (
            f"approved by {escape_text(rollout.approved_by)}; " if rollout.approved_by else ""
        )
        return f"{approval}the leader drives the rollout"
    names = some_of([canary.display_name for canary in rollout.canaries])
    canaries = f"{counted(len(rollout.canaries), 'instance')}: {names}"
    return escape_text(f"{messages.step_label(rollout)}: {rollout.waiting or canaries}")
