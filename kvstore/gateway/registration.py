"""A worker's status record, kept at ``gateway/members/<id>`` under a lease.

Draining instances and ``--wait`` commands wait on these records, so a record is updated soon after
a relevant change. Every write uses space until compaction, so traffic alone changes the rates
and latencies (``telemetry/request_rates.py``) and the faults at most once a minute. Only during a
rollout do the counts of its services change every second (``telemetry/instance_traffic.py``).
"""

import asyncio
import logging
import math
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.client import KvError
from kvstore.client.discovery.gateway_status import Gateway, gateways
from kvstore.client.lowlevel import jittered
from kvstore.client.recipes.ephemeral_key import AsyncEphemeralKey
from kvstore.types.prefixes import GATEWAYS_TEXT

if TYPE_CHECKING:
    from kvstore.client import AsyncStore

log = logging.getLogger("kvstore.gateway")

TTL_SECONDS: Final = 5
"""The longest that a draining instance waits for a killed gateway."""
PAUSE_SECONDS: Final = 0.1
"""The minimum interval between writes, and the poll interval while requests drain."""
POLL_SECONDS: Final = 1.0
"""The poll interval while nothing is waiting for this gateway."""
COUNT_SECONDS: Final = 5.0
"""The interval between counts of the running gateways."""
RETRY_SECONDS: Final = 1.0
FAULTS_SECONDS: Final = 60.0
"""How long after a write of new faults further ones wait, unless something else changes too."""


class WorkerRegistration:
    """Keeps a worker's status record up to date.

    Attributes:
        changed: Set this after a change that others may be waiting for.
        begun: Set after the first write attempt, successful or not.
    """

    def __init__(
        self,
        db: AsyncStore,
        name: str,
        describe: Callable[[], Gateway],
        on_gateways: Callable[[int], None],
    ) -> None:
        self._db = db
        self._key = GATEWAYS_TEXT + name
        self._describe = describe
        self._on_gateways = on_gateways
        self.changed = asyncio.Event()
        self.begun = asyncio.Event()

    async def run(self) -> None:
        """Maintain the record until canceled. The gateway keeps serving if the store is down."""
        warned = False
        while True:
            try:
                first = msgspec.json.encode(self._describe())
                async with AsyncEphemeralKey(
                    self._db.transport, self._key, first, TTL_SECONDS
                ) as key:
                    self.begun.set()
                    warned = False
                    await self._renew(key)
            except KvError as error:
                if not warned:
                    log.warning(
                        "cannot register; draining will not wait for this gateway: %s", error
                    )
                warned = True
                self.begun.set()
                await asyncio.sleep(jittered(RETRY_SECONDS))

    async def _renew(self, key: AsyncEphemeralKey) -> None:
        now = asyncio.get_running_loop().time
        written = msgspec.json.decode(key.value, type=Gateway)
        counted_at = faults_at = -math.inf
        while True:
            self.changed.clear()
            record = self._describe()
            only_faults = msgspec.structs.replace(record, faults=written.faults) == written
            if only_faults and now() < faults_at + FAULTS_SECONDS:
                record = written
            if record != written:
                # A failed write is retried, because the record still differs from the last one
                # written.
                with suppress(KvError):
                    await key.put(msgspec.json.encode(record))
                    if record.faults != written.faults:
                        faults_at = now()
                    written = record
            await asyncio.sleep(PAUSE_SECONDS)
            if record != written or record.requests:
                continue
            if now() >= counted_at + COUNT_SECONDS:
                counted_at = now()
                await self._count()
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await self.changed.wait()

    async def _count(self) -> None:
        with suppress(KvError):
            running, _ = await gateways(self._db.transport)
            self._on_gateways(max(1, len({each.gateway for each in running})))
