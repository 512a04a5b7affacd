"""External measurement of event loop stalls, using one cheap request per millisecond.

kvstore's own counter (``kvstore_loop_stalls_total``) records only stalls longer than two ticks (200
ms). The prober instead sends ``GET /version`` to both systems over one connection. That needs
neither the disk nor consensus, so any latency above a fraction of a millisecond is time spent
waiting for the event loop or a CPU.
"""

import socket
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from bench.figures import BenchError

PROBE_SECONDS: Final = 0.001
SCAN_SECONDS: Final = 0.02
"""Interval between scans of the snapshot directory."""
MARGIN_SECONDS: Final = 0.5
"""A snapshot counts as in progress for this long before and after each observed change."""
APART_SECONDS: Final = 2.0
"""A change this long after the previous one starts a new snapshot."""
RESPONSE_SECONDS_MAX: Final = 10.0


class Probe(NamedTuple):
    """The timing of one probe."""

    sent_at: float
    """Monotonic seconds."""
    took_seconds: float


class Window(NamedTuple):
    """An interval of monotonic time."""

    start: float
    end: float


class ProbeLog(NamedTuple):
    """The prober's observations."""

    probes: list[Probe]
    changes: list[float]
    """Monotonic times at which snapshot files changed."""


def watch(url: str, data_dir: Path, seconds: float, on_begin: Callable[[], object]) -> ProbeLog:
    """Probe a server and record when its snapshot files change.

    Args:
        url: The server.
        data_dir: Its data directory. Snapshots are named ``*.snap``, or ``*.snap.*`` while they are
            being written.
        seconds: How long to probe.
        on_begin: Called when a snapshot starts, or halfway through if none has started by then.

    Raises:
        BenchError: The server did not respond.
    """
    address = urlsplit(url)
    request = f"GET /version HTTP/1.1\r\nHost: {address.netloc}\r\n\r\n".encode()
    probes: list[Probe] = []
    changes: list[float] = []
    known = _snapshots(data_dir)
    begun = False
    start = scanned_at = time.monotonic()
    try:
        with socket.create_connection(
            (address.hostname or "", address.port or 80), RESPONSE_SECONDS_MAX
        ) as connection:
            while (now := time.monotonic()) < start + seconds:
                _probe(connection, request)
                probes.append(Probe(now, time.monotonic() - now))
                begins = not begun and now > start + seconds / 2
                if now - scanned_at >= SCAN_SECONDS:
                    scanned_at = now
                    files = _snapshots(data_dir)
                    if files != known:
                        known = files
                        begins = begins or not changes or now - changes[-1] >= APART_SECONDS
                        changes.append(now)
                if begins:
                    begun = True
                    on_begin()
                time.sleep(PROBE_SECONDS)
    except OSError as error:
        raise BenchError(f"{url} did not respond to a probe: {error}") from error
    return ProbeLog(probes, changes)


def windows(changes: Iterable[float], more: Iterable[Window]) -> list[Window]:
    """Merge the intervals around ``changes`` with the intervals in ``more``."""
    around = [Window(at - MARGIN_SECONDS, at + MARGIN_SECONDS) for at in changes]
    joined: list[Window] = []
    for window in sorted([*around, *more]):
        if joined and window.start <= joined[-1].end:
            joined[-1] = Window(joined[-1].start, max(joined[-1].end, window.end))
        else:
            joined.append(window)
    return joined


def split(calls: Iterable[tuple[float, float]], busy: Sequence[Window]) -> tuple[list[float], ...]:
    """Split the durations of (start, duration) pairs into those outside and inside ``busy``."""
    outside: list[float] = []
    inside: list[float] = []
    for start, duration in calls:
        overlaps = any(start < window.end and start + duration > window.start for window in busy)
        (inside if overlaps else outside).append(duration)
    return outside, inside


def _probe(connection: socket.socket, request: bytes) -> None:
    connection.sendall(request)
    response = b""
    # The body is one JSON object, and the headers contain no braces.
    while not response.rstrip().endswith(b"}"):
        data = connection.recv(65536)
        if not data:
            raise ConnectionError("the server closed the connection")
        response += data
    if not response.startswith(b"HTTP/1.1 200"):
        raise ConnectionError(f"unexpected response {response[:40]!r}")


def _snapshots(data_dir: Path) -> frozenset[tuple[str, int]]:
    """Return the names and sizes of the snapshot files."""
    files = set()
    for path in data_dir.rglob("*.snap*"):
        try:
            files.add((path.name, path.stat().st_size))
        except FileNotFoundError:
            continue  # Renamed during the scan.
    return frozenset(files)
