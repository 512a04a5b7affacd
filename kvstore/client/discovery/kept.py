"""The state machine of an instance whose key is gone, but which may still receive traffic.

The gateway, the agent and ``render`` each notice a missing instance in their own way, and use it
only while its service has no other usable one. This machine decides whether it may be used::

    UNCHECKED ──its check passes──▶ PASSING ──its check gets an error response──▶ FAILING
        │                              │                                            │
        └──────────────────────────────┴──▶ ENDED ◀─────────────────────────────────┘
                      its time is up, somebody removed it, or its check gets no response

An instance that its reader saw passing starts as ``PASSING``, which leaves no gap in the traffic.
``FAILING`` differs from ``ENDED`` only in that the program still runs, so it must still count as
failing if it registers again.
"""

import asyncio
import enum
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.client.discovery.probe import Probe, ProbeResult, probe_of, run_probe, send_async
from kvstore.client.transport.base import Failover
from kvstore.client.transport.retry import is_transient
from kvstore.errors import KvError
from kvstore.types import calls
from kvstore.types.health_check import TCP, HealthState
from kvstore.types.service_instance import ServiceInstance, stored_address

PROBE_SECONDS: Final = 1.0
TIME_IS_UP: Final = "it has not registered again"
REMOVED: Final = "it was drained, deregistered, replaced or revoked"

type TlsContexts = Callable[[Probe], Awaitable[ssl.SSLContext]]


class KeptState(enum.Enum):
    """The states in the module's diagram."""

    UNCHECKED = enum.auto()
    PASSING = enum.auto()
    FAILING = enum.auto()
    ENDED = enum.auto()


class KeptInstance:
    """One instance that may be kept. Only ``run_checks`` does I/O or reads a clock.

    Attributes:
        item: Its last registration.
        instance: The same, parsed.
        deadline: When its time is up.
        reason: Why it is ``FAILING`` or ``ENDED``.
        has_expired: Whether its key is known to have expired. It may have been removed since.
    """

    def __init__(
        self, item: t.KeyValue, instance: ServiceInstance, state: KeptState, deadline: float
    ) -> None:
        self.item = item
        self.instance = instance
        self.deadline = deadline
        self.reason = ""
        self.has_expired = False
        self._state = state
        self._health = HealthState()

    @property
    def missing(self) -> t.MissingInstance:
        """The instance, for an ``ExpiriesRequest``."""
        return t.MissingInstance(self.item.key, self.instance.address)

    def state(self, now: float) -> KeptState:
        """Return its state. It may receive traffic only while it is ``PASSING``."""
        return KeptState.ENDED if now >= self.deadline else self._state

    def on_departure(self, *, has_expired: bool) -> None:
        """Take the reason why its key is gone."""
        if has_expired:
            self.has_expired = True
        else:
            self.end(REMOVED)

    def on_check(self, result: ProbeResult) -> None:
        """Take the result of a check. Without a registered check, one failure is final."""
        if self._state not in _LIVE:
            return
        self._health.record(is_healthy=not result.fault)
        if not result.fault:
            self._state = KeptState.PASSING
        elif not (self.instance.health and self._health.is_healthy):
            # Without a response, the program has stopped, and its successor may be healthy.
            self._state = KeptState.FAILING if result.status else KeptState.ENDED
            self.reason = result.fault

    def end(self, reason: str) -> None:
        """Stop keeping the instance."""
        self._state, self.reason = KeptState.ENDED, reason

    async def run_checks(
        self, on_checked: Callable[[], None] | None = None, tls: TlsContexts | None = None
    ) -> None:
        """Check the instance until it fails or ends. The deadline is on the loop's clock.

        Args:
            on_checked: Called after each attempt.
            tls: Returns the context that verifies its certificate. By default, none does.
        """
        probe = probe_of(replace(self.instance, health=self.instance.health or TCP))
        try:
            async with asyncio.timeout_at(self.deadline):
                if probe.tls_name and tls is not None:
                    probe = probe._replace(tls=await tls(probe))
                while self._state in _LIVE:
                    # Running out of file descriptors is neither a pass nor the instance's fault.
                    with suppress(OSError):
                        self.on_check(await run_probe(probe, send_async))
                    if on_checked is not None:
                        on_checked()
                    if self._state in _LIVE:
                        await asyncio.sleep(min(PROBE_SECONDS, self.instance.check.interval))
        except TimeoutError:
            self.end(TIME_IS_UP)


_LIVE: Final = (KeptState.UNCHECKED, KeptState.PASSING)


class DepartureReport:
    """A member's account of why instances are gone."""

    def __init__(self, response: t.ExpiriesResponse) -> None:
        self.response = response
        self._removed = set(response.removed)
        self._expired = {it.key: stored_address(it.key, it.value) for it in response.expired}

    def has_expired(self, missing: t.MissingInstance) -> bool | None:
        """Return whether an instance merely expired, or None if the member does not know."""
        if missing.key in self._removed:
            return False
        if missing.key in self._expired:
            # With another address, it was replaced, and its successor expired.
            return self._expired[missing.key] == missing.address
        return None


async def ask_departures(
    transport: Failover[Any], request: t.ExpiriesRequest, seconds: float | None = None
) -> DepartureReport | None:
    """Ask a member why instances are gone.

    Returns:
        None if the caller may not read them, or the store is etcd.

    Raises:
        KvError: The store is unavailable.
    """
    try:
        return DepartureReport(await transport.invoke(calls.EXPIRIES, request, seconds=seconds))
    except KvError as error:
        if is_transient(error):
            raise
        return None
