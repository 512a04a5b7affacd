"""Follows a rollout that the leader drives, and runs its check when the leader asks."""

from __future__ import annotations

import shlex
from typing import Final

import kvstore.types as t
from kvstore.errors import Code, KvError
from kvstore.tools.common.quoting import counted, escape_bytes, escape_text, some_of
from kvstore.tools.rollout.api import POLL_SECONDS, after_takeover
from kvstore.tools.rollout.session import Ended, Session

APPROVAL_POLL_SECONDS: Final = 1.0


class Follower(Session):
    """An attached command. It can hold a rollout or roll it back, but not advance it."""

    _progress = ""

    async def _run(self) -> None:
        if self._check is not None:
            await after_takeover(self._api, lambda: self._update(t.RolloutAction.DRIVE), self._say)
        while self._rollout.in_progress:
            await self._refresh()
            if self._check is not None and (run := self._rollout.check_run):
                await self._await_check(self._check, self._refresh)
                await self._update(t.RolloutAction.PASS_CHECK, check_run=run)
            is_idle = self._rollout.awaits_approval
            await self._api.pause(APPROVAL_POLL_SECONDS if is_idle else POLL_SECONDS)

    async def _refresh(self) -> None:
        """Read the rollout and show its progress, or raise ``Ended``."""
        prefix, wanted = self._rollout.prefix, self._rollout.id
        status = await self._retry(lambda: self._api.status(prefix))
        self._instances = status.instances
        current = [each for each in status.rollouts if (each.prefix, each.id) == (prefix, wanted)]
        if not current:
            message = "the rollout has ended; for its result, see 'kvstore rollout list'"
            raise KvError(Code.FAILED_PRECONDITION, message)
        self._rollout = current[0]
        if not self._rollout.in_progress:
            raise Ended
        if self._check is not None and self._clock() >= self._renew_at:
            await self._update(t.RolloutAction.DRIVE)
        if (progress := _progress(self._rollout)) != self._progress:
            self._progress = progress
            self._say(progress)


def approval_hint(rollout: t.Rollout) -> str:
    """Say how a rollout gets its approval."""
    prefix = shlex.quote(escape_bytes(rollout.prefix))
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
    names = some_of([canary.name for canary in rollout.canaries])
    label = f"step {rollout.step} of {len(rollout.steps)} ({rollout.steps[rollout.step - 1]})"
    return escape_text(f"{label}: {counted(len(rollout.canaries), 'instance')}: {names}")
