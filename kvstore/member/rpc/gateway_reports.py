"""The health of registered instances, which a member reads from the gateways' status records.

Callers need no permission on those records, and learn only about the instances that they ask for.
"""

from collections.abc import Iterable
from typing import Annotated, Final, TypeAlias
from zlib import crc32

import msgspec

from kvstore import types as t
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store

GATEWAYS: Final = b"gateway/members/"
SERVICES: Final = "services/"

_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=2**48)]
_Rate: TypeAlias = Annotated[float, msgspec.Meta(ge=0, le=2**32)]
_Latencies: TypeAlias = Annotated[
    list[_Count], msgspec.Meta(max_length=len(t.LATENCY_BOUNDS_SECONDS) + 1)
]
_Traffic: TypeAlias = tuple[_Count, _Count, _Count, _Latencies]


class _Status(msgspec.Struct):
    """The fields of a gateway's status (``client/recipes/gateway_status.py``) about instances."""

    revisions: dict[str, int] = {}
    aside: frozenset[str] = frozenset()
    unhealthy: frozenset[str] = frozenset()
    starting: frozenset[str] = frozenset()
    errors: dict[str, tuple[_Count, _Count, _Count, _Count]] = {}
    rates: dict[str, tuple[_Rate, float]] = {}
    counts_errors: bool = False
    traffic: dict[str, tuple[_Traffic, _Traffic]] = {}
    sticky: frozenset[str] = frozenset()
    counts_traffic: bool = False
    stale: str = ""

    def state_of(self, key: str, revision: int) -> str:
        if key in self.unhealthy:
            return t.HEALTH_FAILING
        if key in self.aside:
            return t.HEALTH_EJECTED if self.counts_errors else t.HEALTH_FAILING
        is_known = key not in self.starting and self.revisions.get(SERVICES, 0) >= revision
        return t.HEALTH_PASSING if is_known else t.HEALTH_STARTING


_decode: Final = msgspec.json.Decoder(_Status).decode
_WORST_FIRST: Final = (t.HEALTH_FAILING, t.HEALTH_EJECTED, t.HEALTH_STARTING, t.HEALTH_PASSING)


class GatewayReports:
    """The latest status of each gateway process that follows the store."""

    def __init__(self) -> None:
        self._parsed: dict[tuple[bytes, int], _Status | None] = {}
        self._gateways: dict[bytes, list[_Status]] = {}
        """The processes by the name of their gateway."""
        self._source = 0

    def update(self, records: Iterable[t.KeyValue]) -> None:
        """Take the current records under ``GATEWAYS``. Only changed ones are parsed."""
        known, self._parsed, self._gateways = self._parsed, {}, {}
        self._source = 0
        for record in records:
            version = record.key, record.mod_revision
            try:
                status = known[version] if version in known else _decode(record.value)
            except (ValueError, RecursionError):
                status = None
            self._parsed[version] = status
            # A record without a lease is a copy, which no gateway updates.
            if status is not None and record.lease and not status.stale:
                name = record.key.removeprefix(GATEWAYS).partition(b"/")[0]
                self._gateways.setdefault(name, []).append(status)
                self._source = crc32(record.key, self._source)

    def _state_of(self, key: str, created: int) -> str:
        """Return the worst state that half of the gateways see.

        A failed check needs a majority, because one of two gateways may be cut off.
        """
        ranks = sorted(
            min(_WORST_FIRST.index(each.state_of(key, created)) for each in workers)
            for workers in self._gateways.values()
        )
        if 2 * (failing := ranks.count(0)) <= len(ranks):
            del ranks[:failing]
        return _WORST_FIRST[ranks[(len(ranks) - 1) // 2]] if ranks else ""

    def health_of(self, store: Store, key: str) -> t.InstanceHealth | None:
        """Return the gateways' view of an instance, or None if it is not registered."""
        record = store.get(key.encode())
        if record is None:
            return None
        state = self._state_of(key, record.create_revision)
        processes = [each for group in self._gateways.values() for each in group]
        counting = [each for each in processes if each.counts_errors]
        counts = [each.errors[key] for each in counting if key in each.errors]
        service = key.split("/")[1]
        start = f"{SERVICES}{service}/".encode()
        rate = sum(each.rates[service][0] for each in counting if service in each.rates)
        per_hour = round(3600 * rate / max(store.count_keys(start, prefix_end(start)), 1))
        health = t.InstanceHealth(state, bool(counting), per_hour)
        for requests, failures, earlier_requests, earlier_failures in counts:
            health.requests += requests
            health.failures += failures
            health.earlier_requests += earlier_requests
            health.earlier_failures += earlier_failures
        if processes and all(each.counts_traffic for each in processes):
            pairs = [each.traffic[key] for each in processes if key in each.traffic]
            health.traffic = _total(during for during, _ in pairs)
            health.earlier_traffic = _total(before for _, before in pairs)
            health.source = self._source
            health.is_sticky = any(service in each.sticky for each in processes)
        return health


def _total(counts: Iterable[_Traffic]) -> t.Traffic:
    traffic = (t.Traffic(*each) for each in counts)
    return sum((each for each in traffic if each.is_valid), t.Traffic())
