"""The part of attending a rollout that a driver and a follower share."""

from __future__ import annotations

import abc
import contextlib
import math
import secrets
from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeVar

import kvstore.types as t
from kvstore.errors import KvError
from kvstore.tools.rollout.api import POLL_SECONDS, Rollouts, through_outage
from kvstore.tools.rollout.canaries import RollBack, is_between_workers, running
from kvstore.tools.rollout.check import Check

T = TypeVar("T")

RECOVERY_SECONDS: Final = 15.0
"""How long after an outage or election a canary may still be reconnecting."""


class Ended(Exception):
    """The rollout is no longer in progress."""


class Session(abc.ABC):
    """Acts on one rollout until it ends, and runs its check.

    Args:
        api: The cluster.
        rollout: The stored rollout.
        check: The health check, if this session runs one.
        say: Receives a line of progress.
    """

    def __init__(
        self, api: Rollouts, rollout: t.Rollout, check: Check | None, say: Callable[[str], None]
    ) -> None:
        self._api, self._rollout, self._check, self._say = api, rollout, check, say
        self._clock = api.clock
        self._token = secrets.token_hex(8)
        self._renew_at = self._recovering_until = -math.inf
        self._instances: list[t.InstanceReport] = []

    async def drive(self) -> t.Rollout:
        """Stay with the rollout to its end, and return its final record.

        Raises:
            KvError: Another command holds it, or the cluster is unavailable. It is not ended.
        """
        with contextlib.suppress(Ended):
            try:
                await self._run()
            except RollBack as failure:
                fields = {"reason": failure.reason, "rejection": failure.rejection}
                await self._update(t.RolloutAction.ROLL_BACK, **fields)
            finally:
                if self._check is not None:
                    self._check.stop()
        return self._rollout

    async def pause(self) -> None:
        """Let another command resume without waiting for this one's lease to expire."""
        with contextlib.suppress(KvError):
            await self._api.update(self._request(t.RolloutAction.PAUSE))

    @abc.abstractmethod
    async def _run(self) -> None:
        """Work until the rollout ends, or raise ``RollBack``."""

    async def _await_check(
        self, check: Check, observe: Callable[[], Awaitable[object]], *, has_timeout: bool = True
    ) -> None:
        """Run the check once while observing the rollout, and raise ``RollBack`` if it fails."""
        timeout = self._rollout.timeout_ms / 1000
        deadline = self._clock() + timeout
        while is_between_workers(self._rollout, self._instances) and self._clock() < deadline:
            await self._api.pause(POLL_SECONDS / 2)
            await observe()
        deadline = self._clock() + timeout
        check.start(running(self._rollout, self._instances))
        while (failure := check.poll()) is None:
            if has_timeout and self._clock() >= deadline:
                raise RollBack(f"the check did not finish within {timeout:g}s")
            await self._api.pause(POLL_SECONDS / 2)
            await observe()
        if failure:
            raise RollBack(f"the check {failure}")

    def _request(self, action: t.RolloutAction, **fields: Any) -> t.RolloutUpdateRequest:
        rollout = self._rollout
        return t.RolloutUpdateRequest(rollout.prefix, rollout.id, action, self._token, **fields)

    async def _update(self, action: t.RolloutAction, **fields: Any) -> None:
        """Act on the rollout, and raise ``Ended`` if it is then no longer in progress."""
        sent, request = self._clock(), self._request(action, **fields)
        self._rollout = await self._retry(lambda: self._api.update(request))
        if not self._rollout.in_progress:
            raise Ended
        if action is t.RolloutAction.DRIVE:
            self._renew_at = sent + t.DRIVER_TTL_SECONDS / 4

    async def _retry(self, call: Callable[[], Awaitable[T]]) -> T:
        """Repeat a call through an outage, which then counts against no canary."""
        result, was_unavailable = await through_outage(self._api, call, self._say)
        if was_unavailable:
            self._recovering_until = self._clock() + RECOVERY_SECONDS
        return result
