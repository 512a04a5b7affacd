"""The threads that run validation, so that it never stalls the event loop.

Every step first gets a few milliseconds on one thread. A step that needs longer starts over on a
second thread, so slow values delay only other slow values. Both serve clients round-robin.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvstore.errors import ErrorKind
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded

if TYPE_CHECKING:
    from wal.interfaces import Lane

type Step[T] = Callable[[TimeLimit], T]
"""Work without side effects, which can therefore start over."""

QUICK_SECONDS: Final = 0.01
SLOW_SECONDS: Final = 2.0
"""The CPU time limit for one value."""

QUICK_WAITING_MAX: Final = 4096
SLOW_WAITING_MAX: Final = 256
"""The number of requests that one client may have waiting for each thread."""


class _FairQueue:
    """A thread that takes one job from each client in turn."""

    def __init__(self, new_lane: Callable[[], Lane], running_max: int, waiting_max: int) -> None:
        self._new_lane = new_lane
        self._lane: Lane | None = None
        self._free = running_max
        self._waiting_max = waiting_max
        self._waiting: dict[Hashable, deque[tuple[Callable[[], Any], asyncio.Future[Any]]]] = {}

    async def run[T](self, client: Hashable, job: Callable[[], T]) -> T:
        """Run a job. Cancellation drops it if it has not started."""
        queue = self._waiting.setdefault(client, deque())
        if len(queue) >= self._waiting_max:
            error = ErrorKind.TOO_MANY_REQUESTS.error()
            error.hint = "too many values are waiting for validation; retry later"
            raise error
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        queue.append((job, future))
        self._start_next()
        return await future

    def _start_next(self) -> None:
        while self._free and self._waiting:
            client = next(iter(self._waiting))
            queue = self._waiting.pop(client)
            job, future = queue.popleft()
            if queue:
                self._waiting[client] = queue
            if not future.done():
                self._free -= 1
                if self._lane is None:
                    self._lane = self._new_lane()
                self._lane.submit(job, partial(self._on_done, future))

    def _on_done(self, future: asyncio.Future[Any], result: Any) -> None:
        self._free += 1
        if not future.done():
            settle = future.set_exception if isinstance(result, Exception) else future.set_result
            settle(result)
        self._start_next()


class Workers:
    """The validation threads of a member, which start on first use.

    Args:
        new_lane: Starts a thread with the given name.
        clock: Returns monotonic seconds.
    """

    def __init__(self, new_lane: Callable[[str], Lane], clock: Callable[[], float]) -> None:
        self._clock = clock
        # A few jobs wait in the thread's own queue, so that it need not wait for the event loop.
        self._quick = _FairQueue(partial(new_lane, "validation"), 4, QUICK_WAITING_MAX)
        self._slow = _FairQueue(partial(new_lane, "slow-validation"), 1, SLOW_WAITING_MAX)

    async def advance[T](
        self, client: Hashable, steps: Sequence[Step[T]], seconds: float = SLOW_SECONDS
    ) -> list[T]:
        """Run at least the first of some steps, and return the results of those that ran.

        Args:
            client: Identifies the client that the work counts against.
            steps: The steps.
            seconds: The CPU time limit for one step.

        Raises:
            TimeLimitExceeded: The first step exceeded the limit.
            KvError: The client has too many requests waiting.
        """
        results = await self._quick.run(client, partial(self._run_quickly, steps))
        return results or [
            await self._slow.run(client, lambda: steps[0](TimeLimit(seconds, self._clock)))
        ]

    def _run_quickly[T](self, steps: Sequence[Step[T]]) -> list[T]:
        limit = TimeLimit(QUICK_SECONDS, self._clock)
        results: list[T] = []
        with suppress(TimeLimitExceeded):
            for step in steps:
                limit.tick()
                results.append(step(limit))
        return results
