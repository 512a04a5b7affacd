"""Checks that a route change takes effect within a bound, or that the gateway reports stale.

One thread keeps changing a route, and one per gateway samples the version in effect. Version N
sends requests to the service ``probe-N``. It has no instances, so the gateway's 503 names it.
"""

import contextlib
import http.client
import itertools
import re
import threading
import time
from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

import msgspec

from kvstore import connect
from kvstore.client import KvError
from tests.chaos.gateways.backend import HOST
from tests.chaos.gateways.outcomes import Outage

BOUND_SECONDS: Final = 14.0
"""The 10 seconds that failover may take, plus an election and the delay of the metrics."""
WRITE_GAP_SECONDS: Final = 5.0
"""The store counts as available while acknowledged writes are at most this far apart."""
CONFIRM_SECONDS: Final = (1.0, 5.0)
"""A violation must recur in this interval: a sample can race with a gateway that catches up."""
INTERVAL_SECONDS: Final = 0.25
TIMEOUT_SECONDS: Final = 1.0
QUORUM: Final = "quorum"
"""The name of an outage in which no member can be the leader."""
ROUTE: Final = "gateway/routes/probe"


class Write(msgspec.Struct, frozen=True):
    """A version of the route, and when the store acknowledged it."""

    version: int
    at: float


class Sample(msgspec.Struct, frozen=True):
    """The version that a gateway routed by, and whether its metrics reported it as stale."""

    gateway: str
    at: float
    version: int
    is_stale: bool


def write_until(over: threading.Event, urls: Sequence[str]) -> list[Write]:
    """Keep changing the route through any member that works."""
    writes = []
    versions = itertools.count(1)
    for url in itertools.cycle(urls):
        with contextlib.suppress(KvError), connect(url, timeout=TIMEOUT_SECONDS) as db:
            while not over.wait(INTERVAL_SECONDS):
                version, item = next(versions), db.get(ROUTE)
                # Without the condition, a write that timed out could replace a later one.
                document = f"path: /probe\nservice: probe-{version}"
                db.put(ROUTE, document, if_revision=item.revision if item else 0)
                writes.append(Write(version, time.monotonic()))
        if over.is_set():
            break
    return writes


def sample_until(over: threading.Event, gateway: str, port: int, metrics_port: int) -> list[Sample]:
    """Keep sampling a gateway whenever it is up."""
    samples = []
    while not over.wait(INTERVAL_SECONDS):
        with contextlib.suppress(OSError, http.client.HTTPException):
            at, stale = time.monotonic(), is_stale(metrics_port)
            match = re.search(r"probe-(\d+)", _get(port, "/probe"))
            samples.append(Sample(gateway, at, int(match[1]) if match else 0, stale))
    return samples


def is_stale(metrics_port: int) -> bool:
    """Return whether a gateway reports that it is not following the store."""
    return "\nkvstore_gateway_store_connected 0" in _get(metrics_port, "/metrics")


def _get(port: int, path: str) -> str:
    with contextlib.closing(http.client.HTTPConnection(HOST, port, TIMEOUT_SECONDS)) as connection:
        connection.request("GET", path)
        return connection.getresponse().read().decode()


def check_freshness(
    writes: Sequence[Write], samples: Sequence[Sample], outages: Sequence[Outage]
) -> None:
    """Assert that no gateway stayed outdated silently, or although it could have failed over."""
    assert writes, "the route was never written"
    assert any(sample.version for sample in samples), "no gateway ever used the route"
    violations = [
        (sample, reason) for sample in samples if (reason := _violation(sample, writes, outages))
    ]
    least, most = CONFIRM_SECONDS
    for sample, reason in violations:
        assert not any(
            other.gateway == sample.gateway and least <= other.at - sample.at <= most
            for other, _ in violations
        ), f"{reason}: {sample}"


def _violation(sample: Sample, writes: Sequence[Write], outages: Sequence[Outage]) -> str:
    """Describe the guarantee that a sample violates; empty if there is none."""
    since = sample.at - BOUND_SECONDS
    if not sample.is_stale and any(
        outage.name == QUORUM and outage.began <= since and sample.at <= outage.ended
        for outage in outages
    ):
        return "not reported as stale without a leader"
    due, written = (bisect_right(writes, at, key=lambda it: it.at) for at in (since, sample.at))
    if not due or sample.version >= writes[due - 1].version:
        return ""
    if not sample.is_stale:
        return f"version {writes[due - 1].version} is overdue, and not reported as stale"
    times = [since, *(write.at for write in writes[due:written]), sample.at]
    was_available = all(b - a <= WRITE_GAP_SECONDS for a, b in itertools.pairwise(times))
    was_down = any(it.name == sample.gateway and it.overlaps(since, sample.at) for it in outages)
    return "did not fail over to an available member" if was_available and not was_down else ""
