"""A client program that runs in its own process."""

import asyncio
import contextlib
import os
import random
import signal
import sys
import traceback
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from kvstore import aconnect, connect
from tests.chaos.clients import planted
from tests.chaos.clients.observers import mirror, register, sample_freshness, watch
from tests.chaos.clients.workers import Work, Worker, add, do_once, lock, push, take, write
from tests.chaos.journal import Journal
from tests.support.async_adapter import AsyncAdapter

THREADS: Final = 64
"""Exceeds the number of workers, because each may block a thread with the sync client."""
WORKERS: Final = (write, write, write, add, push, take, take, do_once, lock, lock)
OBSERVERS: Final[Sequence[Work]] = (watch, watch, mirror, sample_freshness)


async def main(shell: str, directory: str, endpoints: str, seconds: str, seed: str) -> None:
    """Run the workers until SIGTERM, then the observers until they see the end marker.

    Args:
        shell: ``threads`` or ``asyncio``.
        directory: The directory for the journal.
        endpoints: The store's endpoints.
        seconds: The client timeout.
        seed: The random seed.
    """
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(THREADS))
    over, idle = asyncio.Event(), asyncio.Event()
    loop.add_signal_handler(signal.SIGTERM, over.set)
    name = f"{shell}{os.getpid()}"
    journal = Journal(directory, name)
    db: Any = aconnect(endpoints, timeout=float(seconds))
    if shell == "threads":
        db = AsyncAdapter(lambda: connect(endpoints, timeout=float(seconds)))

    def run(work: Work, number: int, until: asyncio.Event) -> Any:
        rng = random.Random(f"{seed} {number}")
        return work(Worker(db, journal, f"{name}.{number}", rng, until))

    try:
        async with asyncio.TaskGroup() as observers:
            for number, work in enumerate(OBSERVERS, start=10):
                observers.create_task(run(work, number, asyncio.Event()))
            async with asyncio.TaskGroup() as registration:
                registration.create_task(run(register, 20, idle))
                async with asyncio.TaskGroup() as workers:
                    for number, work in enumerate(WORKERS):
                        workers.create_task(run(work, number, over))
                idle.set()
    except BaseException:  # noqa: BLE001 - whatever it is, the client has no right to it
        traceback.print_exc()
        # A clean exit would wait for the remaining threads.
        os._exit(1)


if __name__ == "__main__":
    fault = planted.FAULTS.get(sys.argv[1])
    with fault.planted() if fault else contextlib.nullcontext():
        asyncio.run(main(*sys.argv[2:]))
