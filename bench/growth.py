"""Helpers shared by the benchmark parts: starting systems, and statistics."""

import contextlib
import http.client
import json
import resource
import shutil
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Any, Final
from urllib.parse import urlsplit

from bench.figures import BenchError, Figure, Goal, Section, Table
from bench.machine import machine, measured_on
from bench.processes import kill_own
from bench.systems import System, etcd, ours

FIRST_PORT: Final = 15_000
PORTS_APART: Final = 500
"""Port offset between the kvstore and etcd clusters."""
RETRY_SECONDS: Final = 0.005


def both(
    first_port: int = FIRST_PORT,
    *,
    nodes: int = 1,
    extra: Sequence[str] = (),
    apart: int = PORTS_APART,
) -> list[System]:
    """Return kvstore and etcd, both with the same flags."""
    return [
        ours(first_port, nodes=nodes, extra=extra),
        etcd(first_port + apart, nodes=nodes, extra=extra),
    ]


@contextlib.contextmanager
def running(system: System, base_dir: Path) -> Iterator[System]:
    """Start a system with no data; on exit, kill it and delete its data.

    Raises:
        BenchError: The system did not start.
    """
    try:
        system.start(base_dir)
        yield system
    finally:
        # On a graceful stop, the leader tries to transfer leadership to nodes that are also
        # stopping, which takes etcd seven seconds.
        for pid in system.pids:
            kill_own(pid)
        system.stop()
        shutil.rmtree(base_dir / system.name, ignore_errors=True)


def post(url: str, path: str, body: bytes, seconds: float) -> dict[str, Any]:
    """Send one request over a new connection and return the decoded response.

    Raises:
        OSError: The connection failed or timed out.
        BenchError: The server returned an error.
    """
    address = urlsplit(url)
    connection = http.client.HTTPConnection(address.netloc, timeout=seconds)
    try:
        connection.request("POST", path, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
    except http.client.HTTPException as error:
        raise ConnectionError(f"{url} closed the connection: {error!r}") from error
    finally:
        connection.close()
    if response.status != 200:
        raise BenchError(f"{url}{path}: {response.status} {text[:200].decode(errors='replace')}")
    decoded: dict[str, Any] = json.loads(text)
    return decoded


def post_until_ok(
    system: System, path: str, body: bytes, seconds_max: float = 120.0
) -> dict[str, Any]:
    """Retry a request to a single node until it succeeds.

    Raises:
        BenchError: The node exited or did not respond in time.
    """
    deadline = time.monotonic() + seconds_max
    while time.monotonic() < deadline:
        try:
            return post(system.urls[0], path, body, seconds_max)
        except OSError, BenchError:
            system.check_alive()
            time.sleep(RETRY_SECONDS)
    raise BenchError(f"{system.name} did not respond within {seconds_max:.0f} s")


def raise_file_limit(needed: int) -> None:
    """Raise the open file limit of this process and its children to ``needed``.

    Raises:
        BenchError: The hard limit is too low.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft >= needed:
        return
    if hard != resource.RLIM_INFINITY and hard < needed:
        raise BenchError(f"{needed} open files are needed, {hard} allowed: raise `ulimit -Hn`")
    resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))


def percentile(values: Sequence[float], share: float) -> float:
    """Return the sample at quantile ``share`` (0 to 1), without interpolation.

    Raises:
        BenchError: There are no values.
    """
    if not values:
        raise BenchError("nothing was measured, so there is no percentile")
    ordered = sorted(values)
    return ordered[min(int(len(ordered) * share), len(ordered) - 1)]


def typical_percentile(values: Sequence[float], share: float, portion: int) -> float:
    """Return the median of the percentiles of consecutive batches.

    Occasional 50 ms disk stalls, which affect both systems, dominate the overall percentile but not
    this one.

    Args:
        values: Samples in the order in which they were measured.
        share: The quantile, from 0 to 1.
        portion: The batch size. An incomplete last batch is ignored.

    Raises:
        BenchError: There are no values.
    """
    starts = range(0, max(len(values) - portion + 1, 1), portion)
    return median(percentile(values[start : start + portion], share) for start in starts)


def growth_of_last_third(x: Sequence[float], y: Sequence[float]) -> float:
    """Return the growth of ``y`` over the last third of ``x``, relative to its mean there.

    Uses a least-squares fit, so that one high sample at the end does not count as growth.

    Raises:
        BenchError: There are fewer than two samples in the last third.
    """
    start = x[0] + (x[-1] - x[0]) * 2 / 3 if x else 0.0
    points = [(a, b) for a, b in zip(x, y, strict=True) if a >= start]
    if len(points) < 2 or points[0][0] == points[-1][0]:
        raise BenchError("too few samples to fit a slope; run for longer")
    x_mean = sum(a for a, _ in points) / len(points)
    y_mean = sum(b for _, b in points) / len(points)
    slope = sum((a - x_mean) * (b - y_mean) for a, b in points) / sum(
        (a - x_mean) ** 2 for a, _ in points
    )
    return slope * (points[-1][0] - points[0][0]) / y_mean


def times(ours_value: float, theirs: float | None) -> str:
    """Format a value relative to etcd's, if etcd was measured."""
    return f"{ours_value / theirs:.2f} times etcd's" if theirs else "no etcd to compare with"


def goal_of_ratio(
    what: str, wanted: str, ours_value: float, theirs: float | None, most: float
) -> Goal:
    """Return a goal of at most ``most`` times etcd's value. Without etcd, it is not met."""
    met = theirs is not None and ours_value <= most * theirs
    return Goal(what=what, wanted=wanted, result=times(ours_value, theirs), met=met)


def section(
    part: str,
    title: str,
    text: str,
    systems: Sequence[System],
    tables: list[Table],
    figures: list[Figure],
    goals: list[Goal],
) -> Section:
    """Return a section with today's date, the system versions and the machine description."""
    return Section(
        part=part,
        title=title,
        text=text,
        measured_on=measured_on(system.version for system in systems),
        machine=machine(),
        tables=tables,
        figures=figures,
        goals=goals,
    )
