"""Leases that renew automatically and report when they may have expired."""

import contextlib
import inspect
import math
from collections.abc import Awaitable, Callable
from typing import Any, Final

import kvstore.types as t
from kvstore.client.rpc.lease import keep_alive
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.sync_bridge import AsyncScope, BlockingScope, run_callback
from kvstore.client.watch.status import FollowStatus
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import calls
lazy from kvstore.client.watch.wait import wait_event, wait_quorum

TTL_SECONDS: Final = 10
RENEWALS_PER_TTL: Final = 3
"""Allows two renewals to fail before the lease expires."""
RESERVE: Final = 0.1
"""The fraction of the TTL that remains when a lease counts as lost, giving its holder time
to stop.
"""
PAUSE_SECONDS: Final = 0.5


class LeaseLostError(KvError):
    """A lease was not renewed in time, so another client may now hold what it protected."""

    def __init__(self, what: str) -> None:
        super().__init__(Code.ABORTED, f"{what} may be lost: its lease was not renewed in time")


def check_ttl(ttl: int) -> None:
    """Raise ``ValueError`` unless a TTL is a positive number of whole seconds."""
    if type(ttl) is not int or ttl < 1:
        raise ValueError(f"ttl must be a positive integer number of seconds, got {ttl!r}")


class BaseLease:
    """The base class of leases and of the recipes built on them.

    The server starts the TTL when a renewal arrives, and the client starts it when the renewal is
    sent. The client therefore always considers the lease lost before the server expires it.

    Attributes:
        id: The lease ID.
        ttl: The TTL that the server granted, in seconds.
    """

    def __init__(
        self, transport: Failover[Any], ttl: int, on_lost: Callable[[], object] | None = None
    ) -> None:
        check_ttl(ttl)
        if inspect.iscoroutinefunction(on_lost):
            raise TypeError("on_lost must be a regular function, not a coroutine function")
        self._transport = transport
        self._on_lost = on_lost
        self._stop: Callable[[], None] | None = None
        self._expires_at = self._renew_at = -math.inf
        self._forks = transport.forks
        self._waiting: FollowStatus | None = None
        """Set while waiting to enter the block."""
        self.id = 0
        self.ttl = ttl

    @property
    def lost(self) -> bool:
        """Whether the lease may have expired. Also true outside the block and after a fork."""
        same_process = self._forks == self._transport.forks
        return self._stop is None or not same_process or self._transport.clock() >= self._expires_at

    def check(self) -> None:
        """Raise ``LeaseLostError`` if the lease may have expired."""
        if self.lost:
            raise LeaseLostError(self._name)

    def checked_id(self) -> int:
        """Return the lease ID, for attaching a key to it.

        Raises:
            LeaseLostError: The lease may have expired.
        """
        self.check()
        return self.id

    @property
    def _name(self) -> str:
        return f"lease {self.id:x}"

    async def _begin(self) -> None:
        if self._stop is not None:
            raise RuntimeError(
                f"{self._name} is already in use; create a new object for each block"
            )
        self._forks = self._transport.forks
        self._interruption = self._transport.interruption()
        self.id = 0
        try:
            await self._establish()
        except BaseException:
            # Remove any keys that were written before the failure.
            await self._revoke()
            raise
        self._stop = self._transport.start(self._keep)

    async def _end(self, error: BaseException | None) -> None:
        was_lost = self.lost
        self._stop_keeping()
        interrupted = self._interruption.caused(error)
        await self._revoke()
        if interrupted or (was_lost and error is None):
            raise LeaseLostError(self._name) from error

    def _stop_keeping(self) -> None:
        if self._stop is not None:
            self._stop()
            self._stop = None

    async def _establish(self) -> None:
        """Grant a lease. If a grant is late or its outcome unknown, that lease expires unused."""
        sent, granted = await self._grant()
        if self._transport.clock() - sent >= granted.TTL / 2:
            # The grant may have waited for an election, which used up most of its TTL.
            sent, granted = await self._grant()
        self.id = granted.ID
        self._renewed(sent, granted.TTL)

    async def _grant(self) -> tuple[float, t.LeaseGrantResponse]:
        """Request a lease, and return the send time and the response."""
        sent = self._transport.clock()
        request = t.LeaseGrantRequest(TTL=self.ttl)
        # A lease that was granted twice has no keys, and expires.
        return sent, await self._transport.invoke(calls.LEASE_GRANT, request, idempotent=True)

    async def _revoke(self) -> None:
        if not self.id or self._forks != self._transport.forks:
            return
        request = t.LeaseRevokeRequest(ID=self.id)
        # The lease expires after its TTL anyway, so there is no point in trying for longer.
        seconds = min(self.ttl, self._transport.timeout_seconds)
        with contextlib.suppress(KvError):
            await self._transport.invoke(
                calls.LEASE_REVOKE, request, idempotent=True, seconds=seconds
            )

    def _renewed(self, sent: float, ttl: int) -> None:
        self.ttl = ttl
        self._expires_at = sent + ttl * (1 - RESERVE)
        self._renew_at = sent + ttl / RENEWALS_PER_TTL

    async def _wait_until(
        self, attempt: Callable[[], Awaitable[bool]], key: bytes, deadline: float | None
    ) -> None:
        """Repeat an idempotent attempt until it succeeds while the lease holds.

        A waiter holds nothing yet, so only the server decides whether its lease has expired. Leases
        do not expire without a leader, so the waiter keeps its place during an outage.

        Args:
            attempt: Returns True once the block may be entered.
            key: A key that the user may read.
            deadline: When to stop waiting for a quorum, or None to wait indefinitely.
        """
        status = self._waiting = FollowStatus(f"the waiter for {self._name}")
        try:
            while self._expires_at != -math.inf:
                try:
                    if await attempt():
                        if self.lost:
                            sent = self._transport.clock()
                            self._renewed(sent, await self._renew(self.ttl / RENEWALS_PER_TTL))
                        status.report(None)
                        break
                except KvError as error:
                    if error == ErrorKind.LEASE_NOT_FOUND.error():
                        raise LeaseLostError(self._name) from error
                    await wait_quorum(self._transport, error, key, deadline, status)
        finally:
            self._waiting = None
        self.check()

    async def _wait_event(self, request: t.WatchCreateRequest, deadline: float | None) -> None:
        """Wait for an event, for at most one TTL so that the caller rechecks the lease."""
        until = self._transport.clock() + self.ttl
        if deadline is not None:
            until = min(until, deadline)
        await wait_event(self._transport, request, until, self._waiting)

    async def _keep(self, rest: Rest) -> None:
        """Renew the lease until the block exits."""
        if await self._renew_until_lost(rest):
            self._interruption.fire()
            self._report_loss()

    def _report_loss(self) -> None:
        self._expires_at = -math.inf
        if self._on_lost is not None:
            run_callback(self._on_lost)

    async def _renew_until_lost(self, rest: Rest) -> bool:
        """Renew the lease repeatedly. Return True if it was lost, False if the block exited."""
        clock = self._transport.clock
        while await rest(max((due := self._next_renewal()) - clock(), 0)):
            sent = clock()
            if self._next_renewal() > max(due, sent):
                continue  # A report has renewed the lease, or is about to.
            seconds = self._expires_at - sent
            if seconds <= 0 and self._waiting is None:
                return True
            try:
                self._renewed(sent, await self._renew(seconds if seconds > 0 else self.ttl / 2))
            except KvError as error:
                if error == ErrorKind.LEASE_NOT_FOUND.error():
                    # The block may have exited and revoked the lease during this renewal.
                    return await rest(0)
                pause = self._transport.jitter(min(PAUSE_SECONDS, self.ttl / 10), self.ttl / 10)
                self._renew_at = clock() + pause
        return False

    def _next_renewal(self) -> float:
        if self._waiting is not None and self._transport.clock() >= self._expires_at:
            return self._renew_at
        return min(self._renew_at, self._expires_at)

    async def _renew(self, seconds: float) -> int:
        """Renew the lease once and return its new TTL."""
        return (await keep_alive(self._transport, self.id, seconds)).TTL


class Lease(BaseLease, BlockingScope):
    """A lease that is granted on entering the ``with`` block and revoked on exit.

    A background thread renews it. If it may have expired, ``lost`` becomes true and leaving the
    block raises ``LeaseLostError``. Create one with ``Store.lease``.
    """


class AsyncLease(BaseLease, AsyncScope):
    """The asyncio ``Lease``. Losing it cancels the block and raises ``LeaseLostError``."""
