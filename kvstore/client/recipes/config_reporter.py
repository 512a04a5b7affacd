"""The background work that keeps an instance's report stored."""

from __future__ import annotations

import contextlib
from typing import Any, Final

import kvstore.types as t
from kvstore.client.lease import PAUSE_SECONDS, RENEWALS_PER_TTL
from kvstore.client.recipes.config_view import is_unsupported
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.retry import is_transient
from kvstore.client.watch.status import log
from kvstore.errors import KvError
from kvstore.types import calls

REMOVE_SECONDS: Final = 2.0
"""How long an exiting instance tries to remove its report, which expires anyway."""


class ReportSender:
    """Sends an instance's latest report, repeats it to renew its lease, and removes it on exit.

    The member owns the lease and grants a new one if needed, so an outage needs no recovery here.
    """

    def __init__(self, transport: Failover[Any], reporter: t.Reporter, ttl: int) -> None:
        self._transport = transport
        self._reporter = reporter
        self._ttl = ttl
        self._report = t.ConfigReportRequest(reporter, ttl=ttl)
        self._wakeup = transport.signal()
        self._finished = transport.signal()
        self._closed = False
        self._logged: KvError | None = None
        self._stop = transport.start(self._run)

    def update(self, revision: int, rollout: str, error: str) -> None:
        """Replace the report, without waiting for it to be sent."""
        report = t.ConfigReportRequest(self._reporter, revision, rollout, error, self._ttl)
        if report != self._report:
            self._report = report
            self._wakeup.set()

    async def close(self) -> None:
        """Stop reporting, and wait briefly until the report is removed."""
        self._closed = True
        self._wakeup.set()
        try:
            await self._finished.wait(REMOVE_SECONDS)
        finally:
            self._stop()

    async def _run(self, rest: Rest) -> None:
        del rest
        try:
            while not self._closed:
                await self._wakeup.wait(await self._send())
            # Removing it here, rather than in ``close``, orders it after the last report.
            with contextlib.suppress(KvError):
                removal = t.ConfigReportRequest(self._reporter, remove=True)
                await self._request(removal, REMOVE_SECONDS)
        finally:
            self._finished.set()

    async def _send(self) -> float:
        """Send the report, and return the seconds until it must be sent again."""
        interval = self._ttl / RENEWALS_PER_TTL
        try:
            # A frozen member must leave time to try the others before the lease expires.
            await self._request(self._report, self._ttl / 2)
        except KvError as error:
            if is_transient(error):
                return min(PAUSE_SECONDS, interval)
            if error != self._logged and not is_unsupported(error):
                log.warning("instance %s cannot report: %s", self._reporter.name, error)
            self._logged = error
        else:
            self._logged = None
        return interval

    async def _request(self, report: t.ConfigReportRequest, seconds: float) -> None:
        await self._transport.invoke(calls.CONFIG_REPORT, report, seconds=seconds)
