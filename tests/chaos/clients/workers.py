"""Client workloads. Each worker is a task that makes one call at a time."""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Final

from kvstore import op
from kvstore.client import ConflictError, KvError, NoTaskError, UnknownOutcomeError
from kvstore.errors import Code
from tests.chaos.clients.records import Call
from tests.chaos.journal import Journal

TTL_SECONDS: Final = 2
KEYS: Final = "keys/"
KEY_COUNT: Final = 12
COUNTERS: Final = ("counter/a", "counter/b")
QUEUE: Final = "queue"
LOCKS: Final = ("lock/a", "lock/b")
PAUSE_SECONDS: Final = 0.2
PUSH_SECONDS: Final = 1.5
ONCE_SECONDS: Final = 0.7
"""The interval, in seconds, at which all programs attempt the next run-once job."""
WAIT_SECONDS: Final = 2 * TTL_SECONDS + 1
"""Long enough for a killed program's claims to expire."""
FAILURE_SHARE: Final = 0.1
"""The probability that a task fails."""


class Worker:
    """One worker of a program.

    Args:
        db: The client; the sync client is wrapped in ``AsyncAdapter``.
        journal: The program's journal.
        name: Unique across all workers and programs.
        rng: The random number generator.
        over: Set to stop the worker.
    """

    def __init__(
        self, db: Any, journal: Journal, name: str, rng: random.Random, over: asyncio.Event
    ) -> None:
        self.db = db
        self.journal = journal
        self.name = name
        self.rng = rng
        self.over = over
        self.known: dict[str, int] = {}
        """The last known revision of each key."""

    async def rest(self, seconds: float = PAUSE_SECONDS) -> None:
        """Sleep for a random fraction of ``seconds``."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.over.wait(), self.rng.uniform(0, seconds))

    @contextlib.contextmanager
    def call(self, what: str, *keys: str, fence: int = 0) -> Iterator[Call]:
        """Record the outcome of the client call made in the ``with`` block."""
        name = f"{self.name}.{self.journal.number()}"
        call = Call(name, what, list(keys), time.monotonic(), fence=fence)
        self.journal.write(call)
        try:
            yield call
            call.outcome = "done"
        except ConflictError as error:
            call.outcome, call.error = "conflict", str(error)
            call.result = error.item and error.item.revision
        except UnknownOutcomeError as error:
            call.outcome, call.error = "unknown", str(error)
        except KvError as error:
            call.outcome, call.error = "rejected", f"{type(error).__name__}: {error}"
        call.ended = time.monotonic()
        self.journal.write(call)

    def holds(self, call: Call, lock: Any) -> bool:
        """Return whether the client still reports the lock as held, and record it."""
        at = time.monotonic()
        if lock.lost:
            return False
        call.held.append(at)
        self.journal.write(call)
        return True

    async def put(self, key: str, if_revision: int | None) -> int:
        """Write a key and return its last known revision."""
        with self.call("put", key) as call:
            call.result = await self.db.put(key, call.name, if_revision=if_revision)
        return call.result or 0

    async def put_if(self, condition: Any, *keys: str, fence: int = 0) -> int:
        """Write several keys atomically and return the revision, or 0."""
        with self.call("put", *keys, fence=fence) as call:
            puts = [op.put(key, call.name) for key in keys]
            done = await self.db.txn(when=[condition], then=puts)
            if not done:
                raise ConflictError(keys[0].encode(), 0, None)
            call.result = done.revision
        return call.result or 0


type Work = Callable[[Worker], Coroutine[Any, Any, None]]


def repeated(work: Work) -> Work:
    """Repeat a workload step until the worker is stopped."""

    async def repeat(worker: Worker) -> None:
        while not worker.over.is_set():
            await work(worker)
            await worker.rest()

    return repeat


@repeated
async def write(worker: Worker) -> None:
    """Write or read a shared key, or delete one of the worker's own keys."""
    key = f"{KEYS}{worker.rng.randrange(KEY_COUNT):02}"
    known = worker.known.get(key, 0)
    match worker.rng.choice(("put", "put", "txn", "get", "get", "delete")):
        case "put":
            worker.known[key] = await worker.put(key, worker.rng.choice((None, known)))
        case "txn":
            other = f"{KEYS}{worker.name}"
            worker.known[key] = await worker.put_if(op.at_revision(key, known), key, other)
        case "get":
            with worker.call("get", key) as call:
                item = await worker.db.get(key)
                call.result = item and (item.revision, item.text)
            worker.known[key] = call.result[0] if call.result else 0
        case "delete":
            own = f"{KEYS}{worker.name}.{worker.journal.number()}"
            if written := await worker.put(own, 0):
                wanted = worker.rng.choice((None, written, written - 1))
                with worker.call("delete", own) as call:
                    call.result = await worker.db.delete(own, if_revision=wanted)


@repeated
async def add(worker: Worker) -> None:
    """Increment a shared counter."""
    key = worker.rng.choice(COUNTERS)
    with worker.call("add", key) as call:
        call.result = await worker.db.add(key)


@repeated
async def push(worker: Worker) -> None:
    """Push a task. There are two consumers per producer, so the queue does not grow."""
    with worker.call("push") as call:
        await worker.db.push(QUEUE, call.name)
    await worker.rest(PUSH_SECONDS)


async def take(worker: Worker) -> None:
    """Process tasks, failing some, until the worker is stopped and the queue is empty."""
    is_left = True
    while is_left:
        is_last = worker.over.is_set()
        with worker.call("take") as call:
            try:
                async with worker.db.take(QUEUE, ttl=TTL_SECONDS, timeout=WAIT_SECONDS) as task:
                    call.keys = [task.item.key]
                    worker.holds(call, task)
                    await worker.rest()
                    # The task is complete if the claim is still held after the work.
                    if worker.rng.random() < FAILURE_SHARE or not worker.holds(call, task):
                        raise KvError(Code.ABORTED, "simulated task failure")
            except NoTaskError:
                is_left = not is_last


@repeated
async def do_once(worker: Worker) -> None:
    """Attempt a run-once job at the same time as all other programs."""
    name = f"once/{int(time.monotonic() / ONCE_SECONDS)}"
    with worker.call("once", name) as call:

        async def work(lock: Any) -> None:
            call.fence = lock.fence
            worker.holds(call, lock)
            await worker.rest()
            worker.holds(call, lock)

        call.result = await worker.db.once(name, work, ttl=TTL_SECONDS)
    await worker.rest(2 * ONCE_SECONDS)


@repeated
async def lock(worker: Worker) -> None:
    """Acquire a lock and write a key that it guards."""
    name = worker.rng.choice(LOCKS)
    limit = worker.rng.choice((None, 0.5, 5.0))
    with worker.call("lock", name) as call:
        async with worker.db.lock(name, ttl=TTL_SECONDS, timeout=limit) as held:
            call.fence = held.fence
            for _ in range(worker.rng.randint(1, 12)):
                is_held = worker.holds(call, held)
                await worker.rest()
                # A write that was in flight when the lock was lost still arrives.
                await worker.put_if(held.held(), f"guarded/{name}", fence=held.fence)
                if not is_held:
                    break
