"""The I/O that a rollout's driver and its follower share."""

import abc
import contextlib
import math
import secrets
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Protocol

import kvstore.types as t
from kvstore.errors import KvError
from kvstore.rollouts import messages
from kvstore.rollouts.api import Rollouts, after_takeover, through_outage
from kvstore.rollouts.machine.effects import Observation, RollBack, StartCheck
from kvstore.rollouts.machine.findings import verdict_of
from kvstore.types.unreadable_files import unreadable_warnings
from kvstore.util.quoting import escape_text

EXPLAIN_SECONDS: Final = 5.0
"""The least time between two lines about canaries that are not ready yet."""


class Check(Protocol):
    """A health check, of which at most one run is in progress."""

    def start(self, canaries: Sequence[t.InstanceReport]) -> None:
        """Start a run, which checks these instances."""

    def poll(self) -> str | None:
        """Return None while it runs, an empty string if it passed, or how it failed."""

    def stop(self) -> None:
        """End the run, if there is one."""


class Session(abc.ABC):
    """Acts on one rollout until it ends, and runs its check.

    Args:
        api: The cluster.
        rollout: The stored rollout.
        check: The health check, if this session runs one.
        say: Receives a line of progress.
        warn: Receives the warning that canaries were not judged by traffic, or cannot read files.
        is_forewarned: Whether the user already knows that no canary will be judged by traffic.
    """

    def __init__(
        self,
        api: Rollouts,
        rollout: t.Rollout,
        check: Check | None,
        say: Callable[[str], None],
        warn: Callable[[str], None],
        *,
        is_forewarned: bool = False,
    ) -> None:
        self._api, self._rollout, self._check = api, rollout, check
        self._say, self._warn = say, warn
        self._is_forewarned = is_forewarned
        self._token = secrets.token_hex(8)
        self._renew_at = self._explain_at = -math.inf
        self._unjudged = self._awaited_check = ""
        self._cluster_was_unavailable = self._is_checking = False
        self._unreadable: set[str] = set()
        """The warnings about unreadable files that were shown, without their instances."""

    async def drive(self) -> t.Rollout:
        """Stay with the rollout to its end, and return its final record.

        Raises:
            KvError: Another command holds it, or the cluster is unavailable. It is not ended.
        """
        self._note_unjudged(self._rollout.unjudged)
        try:
            await self._run()
        finally:
            self._stop_check()
        return self._rollout

    async def pause(self) -> None:
        """Let another command resume without waiting for this one's lease to expire."""
        with contextlib.suppress(KvError):
            await self._api.update(self._request(t.RolloutAction.PAUSE))

    @abc.abstractmethod
    async def _run(self) -> None:
        """Work until the rollout ends."""

    async def _take_over(self) -> None:
        await after_takeover(self._api, lambda: self._update(t.RolloutAction.DRIVE), self._say)

    def _observation(self, status: t.RolloutStatusResponse) -> Observation:
        result = None
        if self._check is not None and self._is_checking:
            result = self._check.poll()
        cluster_was_unavailable, self._cluster_was_unavailable = (
            self._cluster_was_unavailable,
            False,
        )
        return Observation(self._rollout, status, result, cluster_was_unavailable)

    def _start_check(self, effect: StartCheck) -> None:
        assert self._check is not None, "this session has no check"
        self._check.start(effect.canaries)
        self._is_checking = True

    def _stop_check(self) -> None:
        self._is_checking = False
        if self._check is not None:
            self._check.stop()

    def _note_unjudged(self, warning: str) -> None:
        if warning and not self._unjudged:
            self._unjudged = warning
            if not self._is_forewarned:
                self._warn(warning)

    def _note_unreadable(self, status: t.RolloutStatusResponse) -> None:
        """Warn about the files that the programs of canaries cannot read, once for each problem."""
        new = [
            each
            for each in status.instances
            if each.file_access and each.file_access.unreadable and each.has(self._rollout.id)
            if each.file_access.warning() not in self._unreadable
        ]
        self._unreadable.update(each.file_access.warning() for each in new if each.file_access)
        for warning in unreadable_warnings(new):
            self._warn(warning)

    def _explain_wait(self, status: t.RolloutStatusResponse) -> None:
        """Show the failing check. It is not stored, because canaries confirm every update."""
        if (now := self._api.clock()) < self._explain_at:
            return
        check = messages.awaited_check(self._rollout, status.instances)
        if check and check != self._awaited_check:
            self._awaited_check, self._explain_at = check, now + EXPLAIN_SECONDS
            self._say(escape_text(f"{messages.step_label(self._rollout)}: waiting; {check}"))

    async def _roll_back(self, effect: RollBack) -> None:
        await self._update(
            t.RolloutAction.ROLL_BACK,
            reason=messages.rollback_reason(effect),
            rejection=messages.quoted_report(effect),
            verdict=verdict_of(effect.findings).value,
        )

    def _request(self, action: t.RolloutAction, **fields: Any) -> t.RolloutUpdateRequest:
        rollout = self._rollout
        return t.RolloutUpdateRequest(rollout.prefix, rollout.id, action, self._token, **fields)

    async def _update(self, action: t.RolloutAction, **fields: Any) -> None:
        sent, request = self._api.clock(), self._request(action, **fields)
        self._rollout = await self._retry(lambda: self._api.update(request))
        if action is t.RolloutAction.DRIVE:
            self._renew_at = sent + t.DRIVER_TTL_SECONDS / 4

    async def _retry[T](self, call: Callable[[], Awaitable[T]]) -> T:
        result, was_unavailable = await through_outage(self._api, call, self._say)
        self._cluster_was_unavailable |= was_unavailable
        return result
