"""Helpers shared by the benchmark parts: starting systems, and presenting results."""

import contextlib
import datetime
import http.client
import json
import resource
import shutil
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from bench.figures import BenchError, Goal, Section, Table
from bench.machine import machine
from bench.processes import kill_own
from bench.systems import System
from kvstore.version import KVSTORE_VERSION

POLL_SECONDS: Final = 0.2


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


def seconds_until(holds: Callable[[], bool], seconds_max: float) -> float | None:
    """Return how long it took for a condition to hold, or None if it did not in time."""
    began = time.monotonic()
    while time.monotonic() - began < seconds_max:
        if holds():
            return time.monotonic() - began
        time.sleep(POLL_SECONDS)
    return None


def section(
    part: str,
    title: str,
    text: str,
    versions: Iterable[str],
    tables: list[Table],
    goals: list[Goal],
) -> Section:
    """Return a section for this release, day and machine. ``versions`` are of all its systems."""
    return Section(
        part=part,
        title=title,
        text=text,
        release=KVSTORE_VERSION,
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        machine=machine(),
        peers=[each for each in dict.fromkeys(versions) if each != f"kvstore {KVSTORE_VERSION}"],
        tables=tables,
        goals=goals,
    )
