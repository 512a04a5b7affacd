"""The requests and errors that the running gateways report, for the summaries of services."""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.types.recent_traffic import TrafficReport
from kvstore.util.error_counts import HEALTHY_COUNT, ErrorCount, total

FAILURES_MIN: Final = 20
"""Fewer failed requests do not change a service's verdict, whatever their share."""

_decode: Final = msgspec.json.Decoder(TrafficReport).decode


class GatewayTraffic:
    """Parses each version of a gateway's record once. Lookups never need these fields."""

    def __init__(self) -> None:
        self._parsed: dict[tuple[bytes, int], TrafficReport | None] = {}

    def read(self, records: Iterable[t.KeyValue]) -> list[TrafficReport]:
        """Return the reports in the current records."""
        known, self._parsed = self._parsed, {}
        for record in records:
            version = record.key, record.mod_revision
            self._parsed[version] = known[version] if version in known else _report_in(record)
        return [each for each in self._parsed.values() if each is not None]


def _report_in(record: t.KeyValue) -> TrafficReport | None:
    try:
        return _decode(record.value) if record.lease else None
    except ValueError, RecursionError:
        return None


def instance_errors(processes: Sequence[TrafficReport]) -> dict[bytes, ErrorCount]:
    """Sum the counts of each instance of the services that some gateway sees failing."""
    counts: dict[bytes, ErrorCount] = {}
    for process in processes:
        for name, (requests, failures, _, _) in process.errors.items():
            key, count = name.encode(), ErrorCount(requests, min(failures, requests))
            counts[key] = total((counts.get(key, ErrorCount()), count))
    return counts


def failed_requests(instances: Iterable[ErrorCount]) -> tuple[int, ErrorCount] | None:
    """Return the number of a service's clearly failing instances and their counts, or None.

    Each of them has a share of failures that chance does not explain, and together they have at
    least ``FAILURES_MIN``.
    """
    failing = [each for each in instances if each.is_clearly_above(HEALTHY_COUNT)]
    count = total(failing)
    return (len(failing), count) if count.failures >= FAILURES_MIN else None
