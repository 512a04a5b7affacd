"""The recent requests of services and instances, as gateways publish them and screens show them."""

from collections.abc import Iterable, Sequence
from itertools import zip_longest
from typing import Annotated, Final

import msgspec

from kvstore.types.prefixes import SERVICES_TEXT
from kvstore.types.traffic import LATENCY_BOUNDS_SECONDS

FAST_BUCKETS: Final = 10
"""The number of bounds below those of rollouts, which ignore differences under 25 ms."""
BOUNDS_SECONDS: Final = (
    *(LATENCY_BOUNDS_SECONDS[0] * 2 ** (index / 2) for index in range(-FAST_BUCKETS, 0)),
    *LATENCY_BOUNDS_SECONDS,
)
"""The upper bounds of the latency buckets, from 0.8 ms. One more takes all longer responses."""

type _Count = Annotated[int, msgspec.Meta(ge=0, le=2**48)]
type _Rate = Annotated[float, msgspec.Meta(ge=0, le=2**32)]


class TrafficWindow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The requests of one service or instance in one process's last window.

    Attributes:
        first_bucket: The index of the first of ``latencies``, so that no zeros precede them.
        latencies: The successful responses in each bucket of ``BOUNDS_SECONDS``.
    """

    seconds: Annotated[int, msgspec.Meta(ge=1, le=2**48)]
    requests: _Count
    failures: _Count
    first_bucket: Annotated[int, msgspec.Meta(ge=0, le=len(BOUNDS_SECONDS))] = 0
    latencies: Annotated[tuple[_Count, ...], msgspec.Meta(max_length=len(BOUNDS_SECONDS) + 1)] = ()


class TrafficReport(msgspec.Struct, frozen=True):
    """The fields of a gateway's status (``client/discovery/gateway_status.py``) about requests."""

    rates: dict[str, tuple[_Rate, _Rate]] = {}
    errors: dict[str, tuple[_Count, _Count, _Count, _Count]] = {}
    recent: dict[str, TrafficWindow] | None = None
    omits_recent: bool = False


class RecentTraffic(msgspec.Struct, frozen=True, gc=False):
    """The requests of a service or an instance through all gateways, in about a minute.

    Attributes:
        error_share: The share of the requests that failed, from 0 to 1.
        median_ms: An estimate from the successful responses, or None if there were none.
        p95_ms: The same for the 95th percentile.
        is_partial: Whether a gateway may have had requests that these figures lack.
    """

    requests_per_second: float
    error_share: float
    median_ms: float | None
    p95_ms: float | None
    is_partial: bool


def recent_traffic(
    processes: Iterable[TrafficReport], service: str, instance: str = ""
) -> RecentTraffic | None:
    """Sum the traffic of a service or of one of its instances. Return None if none is reported."""
    key = f"{SERVICES_TEXT}{service}/{instance}" if instance else service
    rate = failure_rate = 0.0
    histograms, is_partial = [], False
    for process in processes:
        if window := (process.recent or {}).get(key):
            rate += window.requests / window.seconds
            failure_rate += window.failures / window.seconds
            # Processes may have windows of different lengths.
            rates = [count / window.seconds for count in window.latencies]
            histograms.append([0.0] * window.first_bucket + rates)
        elif (process.recent is None or process.omits_recent) and service in process.rates:
            # A gateway of 0.14.0, or one that abridges its record, has only the service's rates.
            is_partial = True
            if not instance:
                rate += process.rates[service][0]
                failure_rate += process.rates[service][1]
        else:
            is_partial |= process.omits_recent
    if not rate:
        return None
    latencies = [sum(bucket) for bucket in zip_longest(*histograms, fillvalue=0.0)]
    return RecentTraffic(
        round(rate, 2),
        round(min(failure_rate / rate, 1.0), 4),
        _quantile_ms(latencies, 0.5),
        _quantile_ms(latencies, 0.95),
        is_partial,
    )


def _quantile_ms(latencies: Sequence[float], quantile: float) -> float | None:
    """Interpolate within a bucket, as Prometheus's ``histogram_quantile`` does."""
    rank = quantile * sum(latencies)
    if not rank:
        return None
    lows = (0.0, *BOUNDS_SECONDS)
    for count, low, high in zip(latencies, lows, BOUNDS_SECONDS, strict=False):
        if rank <= count:
            return round(1000 * (low + (high - low) * rank / count), 1)
        rank -= count
    return round(1000 * BOUNDS_SECONDS[-1], 1)
