"""A worker's status record, kept at ``gateway/members/<id>`` under a lease.

Draining instances and ``--wait`` commands wait on these records, so a record is updated soon after
a relevant change. Every write uses space until compaction, so traffic alone changes the rates
and latencies (``telemetry/request_rates.py``) and the faults at most once a minute. Only during a
rollout do the counts of its services change every second (``telemetry/instance_traffic.py``).

Each write repeats the whole record, and a deployment causes many. The latencies of a large fleet
are most of its size, so they have a budget. Beyond it, only those of the worst instances remain.
"""

import asyncio
import logging
import math
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.client import KvError
from kvstore.client.discovery.gateway_status import Gateway, gateways
from kvstore.client.lowlevel import jittered
from kvstore.client.recipes.ephemeral_key import AsyncEphemeralKey
from kvstore.types.prefixes import GATEWAYS_TEXT, SERVICES_TEXT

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
RECENT_PER_SECOND: Final = 50
"""The budget for writing entries of ``Gateway.recent``. One has about 70 bytes."""
RECENT_BURST_SECONDS: Final = 300.0
"""A burst of writes may spend the budget of this many seconds."""
ABRIDGED_INSTANCES_MAX: Final = 20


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
        self._spent_until = -math.inf
        """The time up to which the budget for ``Gateway.recent`` is spent."""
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
        is_abridged = False
        while True:
            self.changed.clear()
            record = self._describe()
            only_faults = msgspec.structs.replace(record, faults=written.faults) == written
            if only_faults and now() < faults_at + FAULTS_SECONDS:
                record = written
            is_whole = (record != written or is_abridged) and self._spend(record, now())
            if record != written or is_whole:
                # A failed write is retried, because the record still differs from the last one
                # written.
                with suppress(KvError):
                    await key.put(msgspec.json.encode(record if is_whole else _abridged(record)))
                    if record.faults != written.faults:
                        faults_at = now()
                    written, is_abridged = record, not is_whole
            await asyncio.sleep(PAUSE_SECONDS)
            if record != written or record.requests:
                continue
            if now() >= counted_at + COUNT_SECONDS:
                counted_at = now()
                await self._count()
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await self.changed.wait()

    def _spend(self, record: Gateway, now: float) -> bool:
        """Charge a record's recent traffic to the budget, or return False if it does not fit."""
        until = max(self._spent_until, now) + len(record.recent or ()) / RECENT_PER_SECOND
        if until > now + RECENT_BURST_SECONDS:
            return False
        self._spent_until = until
        return True

    async def _count(self) -> None:
        with suppress(KvError):
            running, _ = await gateways(self._db.transport)
            self._on_gateways(max(1, len({each.gateway for each in running})))


def _abridged(record: Gateway) -> Gateway:
    """Keep the recent traffic of only the worst instances. The services still have ``rates``."""
    instances = (it for it in (record.recent or {}).items() if it[0].startswith(SERVICES_TEXT))
    recent = dict(islice(instances, ABRIDGED_INSTANCES_MAX))
    return msgspec.structs.replace(record, recent=recent, omits_recent=True)
