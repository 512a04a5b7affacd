"""Drives a stored rollout through its steps, and then commits it or rolls it back.

The driver keeps nothing that it cannot read back from the store, except timers. A new driver
therefore repeats the current step from its beginning.
"""

from __future__ import annotations

import math
import os.path
from collections import defaultdict
from collections.abc import Callable
from typing import Final

import kvstore.types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.tools.common.quoting import escape_text, some_of
from kvstore.tools.rollout.api import POLL_SECONDS, Rollouts, after_takeover
from kvstore.tools.rollout.canaries import (
    Memory,
    RollBack,
    Standing,
    judge,
    remember,
    running,
    without,
)
from kvstore.tools.rollout.check import Check
from kvstore.tools.rollout.health import unjudged
from kvstore.tools.rollout.session import RECOVERY_SECONDS, Session
from kvstore.tools.rollout.steps import choose, newcomers, replacements

CHECK_INTERVAL_SECONDS: Final = 10.0
WARM_UP_SECONDS_MIN: Final = 15.0
"""How long a canary may take to pass its first health check, if the bake time is shorter."""
LATE_ROUNDS_MAX: Final = 3
"""How often a rollout goes back for services that appeared after its first step."""


class _Replaced(Exception):
    """An instance has taken the place of a canary, so the step must begin again."""


class Driver(Session):
    """Advances a rollout, in a command or in the leader. A rollout has one driver at a time."""

    def __init__(
        self, api: Rollouts, rollout: t.Rollout, check: Check | None, say: Callable[[str], None]
    ) -> None:
        super().__init__(api, rollout, check, say)
        self._keys = [change.key for change in rollout.changes]
        self._term = 0
        self._scope = scope_of(rollout)
        self._memory = Memory()
        self._warming: dict[str, float] = {}
        """Since when each canary has been waiting to pass its health check."""
        self._unjudged = ""
        if rollout.by_leader and rollout.step:
            # A leader continues a rollout after an election.
            self._recovering_until = self._clock() + RECOVERY_SECONDS

    async def _run(self) -> None:
        await after_takeover(self._api, lambda: self._update(t.RolloutAction.DRIVE), self._say)
        await self._run_steps()
        try:
            await self._update(t.RolloutAction.COMMIT, unjudged=self._unjudged)
        except KvError as error:
            if error.code is not Code.INVALID_ARGUMENT:
                raise
            raise RollBack(f"the final transaction was rejected: {error.message}") from error

    async def _run_steps(self) -> None:
        steps, first = self._rollout.steps, max(self._rollout.step, 1)
        if steps == [t.NO_STEPS]:
            return
        late_rounds, step, is_resumed = LATE_ROUNDS_MAX, first, True
        while True:
            status = await self._status(self._keys)
            self._memory = remember(self._memory, self._rollout, status)
            listed = {each.id for each in (*status.instances, *status.exits)}
            if is_resumed and any(each.id not in listed for each in self._rollout.canaries):
                # Its lease may have expired in an outage that ended just before this driver began.
                self._recovering_until = self._clock() + RECOVERY_SECONDS
            late = newcomers(self._rollout, status) if self._rollout.canaries else []
            if late and late_rounds:
                late_rounds -= 1
                await self._add(self._rollout.step, late, status)
            elif step > len(steps):
                return
            else:
                added = choose(self._rollout, step, status)
                if added or is_resumed:
                    await self._add(step, added, status)
                step, is_resumed = step + 1, False

    async def _add(self, step: int, added: list[t.Canary], status: t.RolloutStatusResponse) -> None:
        """Run a step with more canaries."""
        steps, canaries = self._rollout.steps, [*self._rollout.canaries, *added]
        if not canaries:
            raise RollBack("no instance that the change affects is left")
        total = max(sum(each.affected for each in status.instances), len(canaries))
        label = f"step {step} of {len(steps)} ({steps[step - 1]})"
        names = f": {some_of([canary.name for canary in added])}" if added else ""
        self._say(escape_text(f"{label}: {len(canaries)} of {total} instances{names}"))
        await self._write_step(step, canaries, self._rollout.exited)
        while not await self._run_step(label):
            self._say(f"{label}: starting again with the replacement")

    async def _run_step(self, label: str) -> bool:
        """Confirm and bake the current step. Return False if a canary was replaced."""
        try:
            await self._confirm()
            if self._rollout.bake_ms or self._check is not None:
                self._say(f"{label}: confirmed; baking for {self._rollout.bake_ms / 1000:g}s")
                await self._bake()
                # A lease outlives its instance, so only a new report proves that it is alive.
                rollout = self._rollout
                await self._write_step(rollout.step, rollout.canaries, rollout.exited)
                await self._confirm()
            if not self._rollout.no_health and not self._unjudged:
                self._unjudged = unjudged(self._rollout, running(self._rollout, self._instances))
            if self._rollout.exited:
                # An instance may have started since there was none to take a place.
                await self._replace([])
        except _Replaced:
            if self._check is not None:
                self._check.stop()
            return False
        return True

    async def _write_step(self, step: int, canaries: list[t.Canary], exited: list[str]) -> None:
        fields = {"canaries": canaries, "exited": exited, "unjudged": self._unjudged}
        await self._update(t.RolloutAction.STEP, step=step, **fields)

    async def _confirm(self) -> None:
        """Wait until every canary has reported on the record's revision, and is healthy.

        While canaries restart in turns, the check runs whenever one more has the candidates.
        """
        timeout = self._rollout.timeout_ms / 1000
        spent: defaultdict[str, float] = defaultdict(float)
        now = self._clock()
        checked, check_at = (
            len(running(self._rollout, self._instances)),
            now + CHECK_INTERVAL_SECONDS,
        )
        while True:
            standing = await self._standing()
            if not (standing.lagging or standing.excused or standing.warming):
                return
            before, now = now, self._clock()
            for canary in standing.lagging:
                spent[canary.id] += now - before
            late = [canary.name for canary in standing.lagging if spent[canary.id] >= timeout]
            if late and now >= self._recovering_until:
                raise RollBack(f"{some_of(late)} did not confirm the change within {timeout:g}s")
            count = len(running(self._rollout, self._instances))
            is_due = count > checked or (count and now >= check_at)
            if is_due and self._may_check_now(standing):
                await self._run_check()
                now = self._clock()
                checked, check_at = count, now + CHECK_INTERVAL_SECONDS
            await self._api.pause(POLL_SECONDS)

    def _may_check_now(self, standing: Standing) -> bool:
        """Return whether the step is still restarting canaries, and the check can skip those."""
        behind = {canary.id for canary in (*standing.lagging, *standing.excused)}
        is_restarting = any(each.turn and each.id in behind for each in self._instances)
        # A command of version 0.3.0 would pass the restarting canaries to its check too.
        is_able = self._rollout.checks_restarts or not self._rollout.by_leader
        return is_restarting and is_able and not standing.warming

    async def _bake(self) -> None:
        """Watch the canaries for the bake time. The last check starts after that time."""
        end = self._clock() + self._rollout.bake_ms / 1000
        recovered = -math.inf
        while True:
            now = self._clock()
            await self._run_check()
            overdue = self._clock() - now - self._rollout.timeout_ms / 1000
            if self._rollout.by_leader and overdue > t.DRIVER_TTL_SECONDS:
                # No command was attached, so the check did not cover that time.
                end = self._clock() + self._rollout.bake_ms / 1000
            if now >= end:
                return
            until = min(self._clock() + CHECK_INTERVAL_SECONDS, end)
            while (left := until - self._clock()) > 0:
                await self._api.pause(min(left, POLL_SECONDS * 2))
                await self._standing()
            if recovered != self._recovering_until and self._is_judged():
                # Gateways could not report during the outage, and must register again.
                recovered = self._recovering_until
                end = max(end, recovered)

    def _is_judged(self) -> bool:
        return not self._rollout.no_health and any(each.registration for each in self._instances)

    async def _run_check(self) -> None:
        if self._check is not None:
            await self._status([])
            # The leader waits for the attached command, which enforces the timeout itself.
            has_timeout = not self._rollout.by_leader
            await self._await_check(self._check, self._standing, has_timeout=has_timeout)

    async def _standing(self) -> Standing:
        """Judge the canaries. Raise ``RollBack`` if one failed, or ``_Replaced``."""
        while True:
            status = await self._status([])
            is_recovering = self._clock() < self._recovering_until
            self._memory, standing = judge(
                self._memory, self._rollout, status, is_recovering=is_recovering
            )
            self._check_warming(standing, is_recovering=is_recovering)
            if not standing.exited:
                return standing
            self._say(escape_text(f"{some_of([each.name for each in standing.exited])} exited"))
            await self._replace(standing.exited)

    def _check_warming(self, standing: Standing, *, is_recovering: bool) -> None:
        """Raise ``RollBack`` if a canary has taken too long to pass its first health check."""
        now, rollout = self._clock(), self._rollout
        ids = [each.canary.id for each in standing.warming]
        self._warming = {each: self._warming.get(each, now) for each in ids}
        seconds = min(max(rollout.bake_ms / 1000, WARM_UP_SECONDS_MIN), rollout.timeout_ms / 1000)
        for each in standing.warming:
            if now - self._warming[each.canary.id] >= seconds and not is_recovering:
                raise RollBack(each.reason)

    async def _replace(self, exited: list[t.Canary]) -> None:
        """Drop canaries that made a planned exit. Raise ``_Replaced`` if others take any place."""
        rollout = without(self._memory, self._rollout, exited)
        added = replacements(rollout, exited, await self._status(self._keys))
        if not rollout.canaries and not added:
            names = some_of([each.name for each in exited])
            raise RollBack(f"{names} exited, and no instance that the change affects is left")
        if exited or added:
            await self._write_step(rollout.step, [*rollout.canaries, *added], rollout.exited)
        if added:
            raise _Replaced

    async def _status(self, keys: list[bytes]) -> t.RolloutStatusResponse:
        """List the instances, after checking that this command still drives the rollout."""
        rollout = self._rollout
        status = await self._retry(lambda: self._api.status(self._scope, keys))
        self._instances = status.instances
        term = status.header.raft_term if status.header is not None else 0
        if self._term and term != self._term:
            self._recovering_until = self._clock() + RECOVERY_SECONDS
        self._term = term
        is_same = any(
            (each.id, each.revision) == (rollout.id, rollout.revision) for each in status.rollouts
        )
        if not is_same or self._clock() >= self._renew_at:
            await self._update(t.RolloutAction.DRIVE)
            if self._rollout.canaries != rollout.canaries:
                # Another command advanced it while this one was frozen or cut off.
                raise ErrorKind.ROLLOUT_DRIVEN.error()
        return status


def scope_of(rollout: t.Rollout) -> bytes:
    """Return the prefix to list. A rollout's own may cover many unaffected services."""
    return os.path.commonprefix([each.key for each in rollout.changes]) or rollout.prefix  # noqa: RUF071
