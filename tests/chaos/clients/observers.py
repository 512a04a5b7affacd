"""Read-only workloads: watches, mirrors and lists."""

import asyncio
import contextlib
import time
from typing import Any, Final

from kvstore.client import KvError
from tests.chaos.clients.records import Sample, State, Watched
from tests.chaos.clients.workers import KEYS, TTL_SECONDS, Worker, repeated
from tests.support.async_adapter import bare

END: Final = f"{KEYS}~end"
"""Written after all workers have stopped, so an observer that sees it has seen every change."""
SERVICE: Final = "chaos"
LEAVE_SHARE: Final = 0.003
STATE_SECONDS: Final = 1.5
LOOK_SECONDS: Final = 0.005
SAMPLE_SECONDS: Final = 0.25


async def watch(worker: Worker) -> None:
    """Record every change, resuming after the last one whenever the watch is closed or fails."""
    prefix = worker.rng.choice(("", KEYS))
    after: int | None = None
    has_ended = False
    while not has_ended:
        # Creating the watch may time out.
        with contextlib.suppress(KvError):
            async with worker.db.watch(prefix, after=after) as changes:
                seen = Watched(worker.name, prefix, changes.position if after is None else after)
                try:
                    async for change in changes:
                        value = change.item and change.item.text
                        seen.changes.append((change.key, change.revision, value))
                        has_ended = change.key == END
                        if has_ended or worker.rng.random() < LEAVE_SHARE:
                            break
                finally:
                    after = seen.position = changes.position
                    worker.journal.write(seen)


async def mirror(worker: Worker) -> None:
    """Record a mirror's state until the run ends, and occasionally list the same keys."""
    has_ended = False
    while not has_ended:
        with contextlib.suppress(KvError):
            async with worker.db.mirror(KEYS) as view:
                while not has_ended:
                    has_ended = await _sample_mirror(worker, bare(view))
                    await _list(worker)
                    await worker.rest(STATE_SECONDS)


async def sample_freshness(worker: Worker) -> None:
    """Record a mirror's revision and status at short intervals, until the end."""
    while True:
        with contextlib.suppress(KvError):
            async with worker.db.mirror(KEYS) as entered:
                view = bare(entered)
                while END not in view:
                    at, has_error = time.monotonic(), view.error is not None
                    worker.journal.write(Sample(worker.name, at, view.revision, has_error))
                    await asyncio.sleep(SAMPLE_SECONDS)
                return
        await worker.rest()


async def _sample_mirror(worker: Worker, view: Any) -> bool:
    """Record a mirror's state, unless it changed between reading its revision and its items.

    Returns:
        Whether the end marker was seen.
    """
    revision, items = view.revision, dict(view)
    await asyncio.sleep(LOOK_SECONDS)
    if view.revision != revision:
        return False
    _record_state(worker, revision, items)
    return END in items


async def _list(worker: Worker) -> None:
    with contextlib.suppress(KvError):
        pages = worker.db.items(KEYS)
        items = {item.key: item async for item in pages}
        _record_state(worker, bare(pages).revision, items)


def _record_state(worker: Worker, revision: int, items: dict[str, Any]) -> None:
    contents = {key: (item.revision, item.text) for key, item in items.items()}
    worker.journal.write(State(worker.name, KEYS, revision, contents))


@repeated
async def register(worker: Worker) -> None:
    """Stay registered as a service instance until the program finishes its work."""
    with contextlib.suppress(KvError):
        async with worker.db.register(
            SERVICE, "127.0.0.1:1", instance=worker.name, ttl=TTL_SECONDS
        ):
            await worker.over.wait()
