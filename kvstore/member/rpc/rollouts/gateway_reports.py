"""The traffic of registered instances, which a member reads from the gateways' status records.

Callers need no permission on those records, and learn only about the instances that they ask for.
"""

from collections.abc import Iterable
from itertools import zip_longest
from typing import Annotated, Final
from zlib import crc32

import msgspec

from kvstore import types as t
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.types.prefixes import SERVICES_TEXT

type _Count = Annotated[int, msgspec.Meta(ge=0, le=2**48)]
type _Rate = Annotated[float, msgspec.Meta(ge=0, le=2**32)]
type _Latencies = Annotated[
    list[_Count], msgspec.Meta(max_length=len(t.LATENCY_BOUNDS_SECONDS) + 1)
]
type _Traffic = tuple[_Count, _Count, _Count, _Latencies]
type _Windows = Annotated[list[tuple[_Count, _Count]], msgspec.Meta(max_length=16)]


class _Status(msgspec.Struct):
    """The fields of a gateway's status (``client/discovery/gateway_status.py``) about traffic."""

    errors: dict[str, tuple[_Count, _Count, _Count, _Count]] = {}
    rates: dict[str, tuple[_Rate, float]] = {}
    traffic: dict[str, tuple[_Traffic, _Traffic]] = {}
    sticky: frozenset[str] = frozenset()
    counts_traffic: bool = False
    last_traffic: dict[str, _Windows] = {}
    stale: str = ""


_decode: Final = msgspec.json.Decoder(_Status).decode


class GatewayReports:
    """The latest status of each gateway process that follows the store."""

    def __init__(self) -> None:
        self._parsed: dict[tuple[bytes, int], _Status | None] = {}
        self._processes: list[_Status] = []
        self._source = 0

    def update(self, records: Iterable[t.KeyValue]) -> None:
        """Take the current records under ``GATEWAYS``. Only changed ones are parsed."""
        known, self._parsed, self._processes = self._parsed, {}, []
        self._source = 0
        for record in records:
            version = record.key, record.mod_revision
            try:
                status = known[version] if version in known else _decode(record.value)
            except ValueError, RecursionError:
                status = None
            self._parsed[version] = status
            # A record without a lease is a copy, which no gateway updates.
            if status is not None and record.lease and not status.stale:
                self._processes.append(status)
                self._source = crc32(record.key, self._source)

    def health_of(self, store: Store, key: str, state: str) -> t.InstanceHealth:
        """Return the health of a registered instance, given its state."""
        processes = self._processes
        counts = [each.errors[key] for each in processes if key in each.errors]
        service = key.split("/")[1]
        start = f"{SERVICES_TEXT}{service}/".encode()
        rate = sum(each.rates[service][0] for each in processes if service in each.rates)
        per_hour = round(3600 * rate / max(store.count_keys(start, prefix_end(start)), 1))
        health = t.InstanceHealth(state, bool(processes), per_hour, source=self._source)
        for requests, failures, earlier_requests, earlier_failures in counts:
            health.requests += requests
            health.failures += failures
            health.earlier_requests += earlier_requests
            health.earlier_failures += earlier_failures
        if processes and all(each.counts_traffic for each in processes):
            pairs = [each.traffic[key] for each in processes if key in each.traffic]
            health.traffic = _total(during for during, _ in pairs)
            health.earlier_traffic = _total(before for _, before in pairs)
            health.is_sticky = any(service in each.sticky for each in processes)
        windows = [each.last_traffic.get(key, []) for each in processes]
        health.last_traffic = list(map(_total, zip_longest(*windows, fillvalue=(0, 0))))
        return health


def _total(counts: Iterable[_Traffic | tuple[int, int]]) -> t.Traffic:
    traffic = (t.Traffic(*each) for each in counts)
    return sum((each for each in traffic if each.is_valid), t.Traffic())
