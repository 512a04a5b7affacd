"""The members' verdicts on the services whose requests fail here, for an alert.

The alert needs a gateway's metrics, because anyone may scrape a member's, so those name no service.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final

from kvstore.client import KvError
from kvstore.client.lowlevel import Failover
from kvstore.types import ServiceHealthRequest, calls
from kvstore.types.prefixes import SERVICES

POLL_SECONDS: Final = 15.0


class FailingServices:
    """Asks the cluster for its verdicts, but only while this worker reports errors.

    Args:
        reported: Returns the keys of the instances whose errors this worker publishes.
    """

    def __init__(self, reported: Callable[[], Iterable[str]]) -> None:
        self._reported = reported
        self._changes: dict[str, int] = {}

    def last_changes(self) -> dict[str, int]:
        """Return the revision of each failing service's last change, or 0 if it is unknown."""
        suspects = self._suspects()
        return {name: revision for name, revision in self._changes.items() if name in suspects}

    async def follow(self, transport: Failover[Any]) -> None:
        """Poll until canceled. While the store is unavailable, the last verdicts stand."""
        request = ServiceHealthRequest(SERVICES)
        while True:
            await asyncio.sleep(POLL_SECONDS)
            if not self._suspects():
                self._changes = {}
                continue
            with suppress(KvError):
                services = (await transport.invoke(calls.SERVICE_HEALTH, request)).services
                self._changes = {it.service: it.last_change for it in services if it.fails_requests}

    def _suspects(self) -> set[str]:
        return {key.split("/")[1] for key in self._reported()}
