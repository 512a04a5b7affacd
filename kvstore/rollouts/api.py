"""The calls of the Rollouts service. All are idempotent."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Protocol

import kvstore.types as t
from kvstore.client import is_transient
from kvstore.client.lowlevel import Failover
from kvstore.client.settings.config_view import is_unsupported
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.base import Record
from kvstore.types.rows import Rpc

POLL_SECONDS: Final = 0.2
OUTAGE_SECONDS_MAX: Final = 300.0
TAKEOVER_SECONDS: Final = 3.0 * t.DRIVER_TTL_SECONDS
"""How long to wait for a killed driver's lease, which an election may have extended."""


class Rollouts(Protocol):
    """The calls and the clock that a driver uses, in a command or in the leader."""

    def clock(self) -> float:
        """Return the monotonic time in seconds."""

    async def pause(self, seconds: float) -> None:
        """Sleep."""

    async def status(self, prefix: bytes, keys: Sequence[bytes] = ()) -> t.RolloutStatusResponse:
        """List the instances and rollouts under a prefix, marking those that the keys affect."""

    async def update(self, request: t.RolloutUpdateRequest) -> t.Rollout:
        """Act on a rollout, and return it."""


async def through_outage[T](
    api: Rollouts, call: Callable[[], Awaitable[T]], say: Callable[[str], None]
) -> tuple[T, bool]:
    """Repeat a call while the cluster is unavailable. Return its result, and whether it was."""
    deadline, is_waiting = api.clock() + OUTAGE_SECONDS_MAX, False
    while True:
        try:
            return await call(), is_waiting
        except KvError as error:
            if not is_transient(error) or api.clock() >= deadline:
                raise
            if not is_waiting:
                say(f"waiting for the cluster: {error.message}")
            is_waiting = True
            await api.pause(POLL_SECONDS)


async def after_takeover[T](
    api: Rollouts, call: Callable[[], Awaitable[T]], say: Callable[[str], None]
) -> T:
    """Repeat a call until the lease of a killed command has expired."""
    left, is_waiting = TAKEOVER_SECONDS, False
    while True:
        began = api.clock()
        try:
            return await call()
        except KvError as error:
            if not ErrorKind.ROLLOUT_DRIVEN.matches(error) or left <= 0:
                raise
        if not is_waiting:
            say("waiting for the lease of the previous command to expire")
            is_waiting = True
        await api.pause(POLL_SECONDS)
        # A long call has waited through an outage, during which no lease could expire.
        left -= min(api.clock() - began, 1.0)


class RolloutApi:
    """Coroutines that work with either transport. Each raises ``KvError`` if its call fails."""

    def __init__(self, transport: Failover[Any]) -> None:
        self.transport = transport

    def clock(self) -> float:
        """Return the monotonic time in seconds."""
        return self.transport.clock()

    async def pause(self, seconds: float) -> None:
        """Sleep."""
        await self.transport.pause(seconds)

    async def status(self, prefix: bytes, keys: Sequence[bytes] = ()) -> t.RolloutStatusResponse:
        """List the instances and rollouts under a prefix, marking those that the keys affect."""
        request = t.RolloutStatusRequest(prefix, list(keys))
        return await self._call(calls.ROLLOUT_STATUS, request)

    async def review(self, prefix: bytes, *, reveal: bool = False) -> list[t.Rollout]:
        """List the rollouts under a prefix, with their old and new values."""
        request = t.RolloutStatusRequest(prefix, values=True, reveal=reveal)
        return (await self._call(calls.ROLLOUT_STATUS, request)).rollouts

    async def start(self, rollout: t.Rollout, *, dry_run: bool = False) -> t.RolloutStartResponse:
        """Check a rollout, and store it unless this is a dry run.

        It is sent as a write, so that it carries the message, and is not retried automatically.
        """
        return await self._call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout, dry_run))

    async def update(self, request: t.RolloutUpdateRequest) -> t.Rollout:
        """Act on a rollout, and return it."""
        response = await self._call(calls.ROLLOUT_UPDATE, request)
        assert response.rollout is not None, "response has no rollout"
        return response.rollout

    async def _call[RequestT: Record, ResponseT: Record](
        self, row: Rpc[RequestT, ResponseT], request: RequestT
    ) -> ResponseT:
        try:
            return await self.transport.invoke(row, request)
        except KvError as error:
            if not is_unsupported(error) or error.code is Code.FAILED_PRECONDITION:
                raise
            message = "this server has no instance reports or rollouts"
            raise KvError(Code.UNIMPLEMENTED, message) from error
