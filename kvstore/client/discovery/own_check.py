"""The health check that a registration runs on its own instance."""

import logging
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from kvstore.client.discovery.probe import Send, probe_of, run_probe
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.retry import is_transient, is_unknown_call
from kvstore.errors import KvError
from kvstore.types import HealthReportRequest, calls
from kvstore.types.health_check import HealthState
from kvstore.types.service_health import FAILING, PASSING
from kvstore.types.service_instance import ServiceInstance

log = logging.getLogger("kvstore.client")

RENEWAL_SECONDS: Final = 10.0
POLL_SECONDS: Final = 0.25


class OwnCheck:
    """Checks an instance, and publishes the result when it changes.

    Nothing is published before the first success, because this process may be unable to reach the
    address that it registers, as behind NAT.

    Args:
        lease: Returns the registration's lease, or 0 while it is lost.
        is_carried: Returns whether reports renew the result.
    """

    def __init__(
        self,
        transport: Failover[Any],
        key: str,
        instance: ServiceInstance,
        send: Send,
        lease: Callable[[], int],
        is_carried: Callable[[], bool],
    ) -> None:
        self._transport = transport
        self._key = key
        self._instance = instance
        self._send = send
        self._lease = lease
        self._is_carried = is_carried
        self._renew_at = -math.inf
        self._state = HealthState()
        self._published: HealthReportRequest | None = None
        self._rejection: KvError | None = None
        # The jobs are separate, so that an unavailable store does not delay the checks.
        self._stops = transport.start(self._check), transport.start(self._report)

    def stop(self) -> None:
        """Stop checking. The last result expires."""
        for stop in self._stops:
            stop()

    async def publish(self, lease: int) -> None:
        """Publish the result, if there is one, for the registration with this lease.

        Raises:
            KvError: The store is unavailable.
        """
        if self._state.is_new:
            return
        request = self._request(lease)
        try:
            await self._transport.invoke(calls.HEALTH_REPORT, request)
        except KvError as error:
            if is_transient(error):
                raise
            # etcd does not know ReportHealth.
            if not is_unknown_call(error) and error != self._rejection:
                log.warning("cannot publish the health of %s: %s", self._key, error)
            self._rejection = error
        self._published = request
        self._renew_at = self._transport.clock() + RENEWAL_SECONDS

    def due_result(self, lease: int) -> str:
        """Return the published result if a report should renew it now, or an empty string."""
        if self._transport.clock() < self._renew_at or self._published != self._request(lease):
            return ""
        return PASSING if self._state.is_healthy else FAILING

    def on_renewal(self, *, is_renewed: bool) -> None:
        """Note that a report has renewed the result, or else publish it again."""
        self._renew_at = self._transport.clock() + RENEWAL_SECONDS if is_renewed else -math.inf

    def _request(self, lease: int) -> HealthReportRequest:
        return HealthReportRequest(self._key.encode(), lease, not self._state.is_healthy)

    async def _check(self, rest: Rest) -> None:
        clock, state, probe = self._transport.clock, self._state, probe_of(self._instance)
        due = clock()
        while await rest(max(due - clock(), 0)):
            began, was_new = clock(), state.is_new
            try:
                fault = (await run_probe(probe, self._send)).fault
            except OSError as error:
                log.warning("cannot check %s: %s; raise the open file limit", self._key, error)
            else:
                if state.record(is_healthy=not fault) and not was_new:
                    change = f"is failing: {fault}" if fault else "passes its health check again"
                    log.warning("%s %s", self._key, change)
            due = began + state.interval(self._instance.check)

    async def _report(self, rest: Rest) -> None:
        while await rest(POLL_SECONDS):
            lease = self._lease()
            due = self._renew_at + (RENEWAL_SECONDS if self._is_carried() else 0)
            if lease and (
                self._published != self._request(lease) or self._transport.clock() >= due
            ):
                # The registration itself reports an outage.
                with suppress(KvError):
                    await self.publish(lease)
