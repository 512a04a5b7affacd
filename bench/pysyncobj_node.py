"""A PySyncObj node with a replicated dict, an on-disk journal and a built-in load generator.

PySyncObj has no client port, so the load runs in the leader's process. The node reads one command
per line from standard input and replies with one line of JSON:

    status          report whether it is the leader, and its applied index
    load SECONDS    run closed-loop puts and report a ``bench.load.Run``

The node exits when its input is closed.
"""

from __future__ import annotations

import functools
import importlib
import itertools
import sys
import threading
import time
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from bench.load import Run
from bench.systems import KEYS, VALUE

IN_FLIGHT: Final = 64
STRIDE: Final = 7_919
"""Coprime with the number of keys, as in load.lua."""
END_SECONDS_MAX: Final = 30.0


class Status(msgspec.Struct, frozen=True, kw_only=True):
    """A node's role and progress."""

    leads: bool
    applied: int
    """The last log index applied to the dict."""


class Load:
    """A closed-loop load in which each completed put starts the next.

    ``store.set`` calls back on PySyncObj's thread, which sends the next put, so only the first puts
    cross threads.
    """

    def __init__(self, store: Any, seconds: float, success: object) -> None:
        self._store = store
        self._success = success
        self._numbers = itertools.count()
        self._end_s = time.monotonic() + seconds
        self._in_flight = IN_FLIGHT
        self._rejected = 0
        self._times_us: list[int] = []
        self._ended = threading.Event()

    def run(self) -> Run:
        """Run the load. Puts that time out count as ``broken``."""
        began_s = time.monotonic()
        for _ in range(IN_FLIGHT):
            self._put()
        self._ended.wait(self._end_s - began_s + END_SECONDS_MAX)
        times = sorted(self._times_us)
        return Run(
            requests=len(times) + self._rejected,
            duration_us=round((time.monotonic() - began_s) * 1e6),
            p50_us=times[len(times) // 2] if times else 0,
            p99_us=times[len(times) * 99 // 100] if times else 0,
            rejected=self._rejected,
            broken=self._in_flight,
        )

    def _put(self) -> None:
        key = f"key-{next(self._numbers) * STRIDE % KEYS:05d}"
        done = functools.partial(self._done, time.monotonic())
        self._store.set(key, VALUE, callback=done)

    def _done(self, began_s: float, result: object, error: object) -> None:
        """Record a put that was applied or rejected, and send the next one."""
        del result
        now_s = time.monotonic()
        if error == self._success:
            self._times_us.append(round((now_s - began_s) * 1e6))
        else:
            self._rejected += 1
        if now_s < self._end_s:
            self._put()
            return
        self._in_flight -= 1
        if not self._in_flight:
            self._ended.set()


@click.command()
@click.argument("addresses", nargs=-1, required=True)
@click.option("--journal", type=click.Path(path_type=Path), required=True)
@click.option("--unbatched", is_flag=True, help="Replicate each put immediately.")
def main(addresses: tuple[str, ...], journal: Path, *, unbatched: bool) -> None:
    """Run a node at the first of ADDRESSES (host:port); the others are its peers."""
    library: Any = importlib.import_module("pysyncobj")
    store: Any = importlib.import_module("pysyncobj.batteries").ReplDict()
    settings = library.SyncObjConf(
        journalFile=str(journal),
        # Without a dump file, the snapshot that replaces part of the journal exists only in memory:
        # it is compressed between two puts, and the dict is lost when the process exits.
        fullDumpFile=f"{journal}.dump",
        appendEntriesUseBatch=not unbatched,
    )
    node = library.SyncObj(addresses[0], list(addresses[1:]), settings, consumers=[store])
    for line in sys.stdin:
        command, _, seconds = line.strip().partition(" ")
        response: msgspec.Struct
        if command == "load":
            response = Load(store, float(seconds), library.FAIL_REASON.SUCCESS).run()
        else:
            leader = node.isReady() and str(node.getStatus()["leader"]) == addresses[0]
            response = Status(leads=leader, applied=node.raftLastApplied)
        print(msgspec.json.encode(response).decode(), flush=True)
    node.destroy()


if __name__ == "__main__":
    main()
