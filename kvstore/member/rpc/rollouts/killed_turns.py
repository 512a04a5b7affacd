"""The turns of killed instances, which still count against the values that they were trying.

A service manager's back-off can outlast a killed instance's report, and with it the ``down/`` keys
of ``turns.py``. So each turn also has these keys, under the lease of its timer::

    __kvstore/turns/<pool>/trying/<id>       the key of the instance's place
    __kvstore/turns/places/<host>/<name>     the ID of the process that took a turn there last

The turn counts while its timer exists and its place has its ID. A process that returns takes over
the place with its first turn. That is its start, unless it started during an outage, so it must not
wait for the turn in that place.
"""

import hashlib
from typing import Final

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.rpc.records.rollouts import ROLLOUTS, encode, ranges_of
from kvstore.member.rpc.rollouts.transactions import delete, put
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.mvcc.keyrange import prefix_end

TURNS: Final = t.SYSTEM_PREFIX + b"turns/"
TIMERS: Final = TURNS + b"timers/"
PLACES: Final = TURNS + b"places/"


class KilledTurns:
    """Records the turns in progress, and finds those that have outlasted their reports."""

    def __init__(self, access: SystemAccess) -> None:
        self._access = access

    async def begin(
        self, report: t.InstanceReport, pools: list[bytes], lease: int
    ) -> list[t.RequestOp]:
        """Return the operations that record a new turn."""
        place, name = _place(report), report.id.encode()
        operations = [put(pool + b"trying/" + name, place, lease) for pool in pools]
        operations.append(put(place, name, lease))
        if (inherited := await self._inherited_place(report)) != place:
            operations.append(delete(inherited))
        return operations

    async def _inherited_place(self, report: t.InstanceReport) -> bytes:
        """Return the place that an instance takes over with its next turn."""
        place = _place(report)
        if report.applied_revision or self._access.store.get(place) is not None:
            return place
        # The default name includes the process ID, which changes unless it is a container's.
        host = _host(report)
        earlier = await self._access.read(t.RangeRequest(host, prefix_end(host), limit=1))
        return earlier.kvs[0].key if earlier.kvs else place

    def end(self, report: t.InstanceReport, pools: list[bytes]) -> list[t.RequestOp]:
        """Return the operations that end an instance's last turn, or that of its predecessor."""
        if report.turn == t.TURN_DOWN:
            return []
        store, name = self._access.store, report.id.encode()
        keys = [pool + b"trying/" + name for pool in pools]
        has_started = report.revision and not report.error
        if (place := store.get(_place(report))) and (place.value == name or has_started):
            keys.append(place.key)
        return [delete(key) for key in keys if store.get(key) is not None]

    async def count(self, report: t.InstanceReport, pools: list[bytes]) -> dict[bytes, int]:
        """Count the instances of each pool that were killed with the values that this one wants."""
        if all(self._size(pool + b"trying/") <= self._size(pool + b"down/") for pool in pools):
            return {}
        # A turn from before the instance's last result was for values that it has left behind.
        turns = {pool: await self._turns(pool, since=report.revision) for pool in pools}
        began_at = {name: revision for each in turns.values() for name, revision in each.items()}
        alike = await self._with_same_values(report, began_at)
        if (place := self._access.store.get(await self._inherited_place(report))) is not None:
            alike.discard(place.value)
        # This follows the last await, so that the caller sees the same ``down/`` keys.
        store = self._access.store
        return {
            pool: sum(name in alike and store.get(pool + b"down/" + name) is None for name in names)
            for pool, names in turns.items()
        }

    async def _turns(self, pool: bytes, since: int) -> dict[bytes, int]:
        """Return the revision at which each unfinished turn began, by its instance's ID."""
        store, prefix = self._access.store, pool + b"trying/"
        request = t.RangeRequest(prefix, prefix_end(prefix), min_mod_revision=since)
        turns = {}
        for record in (await self._access.read(request)).kvs:
            name, place = record.key.removeprefix(prefix), store.get(record.value)
            if place is not None and place.value == name and store.get(TIMERS + name) is not None:
                turns[name] = record.mod_revision
        return turns

    async def _with_same_values(
        self, report: t.InstanceReport, began_at: dict[bytes, int]
    ) -> set[bytes]:
        """Return the IDs that were given the same stable values and candidates as an instance."""
        alike = set(began_at)
        for stored in await self._access.rollouts(ROLLOUTS, report.prefixes):
            canaries = {each.id.encode() for each in stored.rollout.canaries}
            alike = alike & canaries if report.id.encode() in canaries else alike - canaries
        for revision in sorted(began_at[name] for name in alike):
            if not await self._has_changed(report.prefixes, revision):
                return {name for name in alike if began_at[name] >= revision}
        return set()

    async def _has_changed(self, prefixes: list[bytes], revision: int) -> bool:
        """Return whether a key may have been written or deleted after a revision."""
        read = self._access.read
        for start, end in (each for prefix in prefixes for each in ranges_of(prefix)):
            now = await read(t.RangeRequest(start, end, keys_only=True))
            if any(each.mod_revision > revision for each in now.kvs):
                return True
            try:
                then = await read(t.RangeRequest(start, end, revision=revision, count_only=True))
            except KvError as error:
                if error.code is not Code.OUT_OF_RANGE:
                    raise
                return True  # The revision was compacted, and a fix must not wait.
            if then.count != now.count:
                return True
        return False

    def _size(self, prefix: bytes) -> int:
        return self._access.store.count_keys(prefix, prefix_end(prefix))


def key_part(name: object) -> bytes:
    """Return a short hash that stands for a name in a key."""
    return hashlib.blake2b(encode(name), digest_size=8).hexdigest().encode()


def _host(report: t.InstanceReport) -> bytes:
    return PLACES + key_part([report.user, report.prefixes, report.program, report.address]) + b"/"


def _place(report: t.InstanceReport) -> bytes:
    return _host(report) + key_part(report.name)
