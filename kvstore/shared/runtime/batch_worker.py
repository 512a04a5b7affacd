"""A background thread that processes items in batches from a bounded queue."""

import logging
from abc import ABC, abstractmethod
from collections import deque
from threading import Event, Thread
from typing import Final

_log: Final = logging.getLogger("kvstore.batches")


class BatchWorker[Item](ABC):
    """A batching worker thread. Create it after forking, because threads do not survive a fork.

    Args:
        name: The thread's name.
        waiting_max: The queue limit. Further items are dropped and counted.
        batch_max: The maximum batch size.
        batch_seconds: How long the first item of a batch waits for others.
    """

    def __init__(
        self, name: str, *, waiting_max: int, batch_max: int, batch_seconds: float
    ) -> None:
        # Each thread increments only its own counter, so no lock is needed.
        self._overflowed = 0
        self._lost = 0
        self._in_flight = 0
        self._waiting: deque[Item] = deque()
        self._waiting_max = waiting_max
        self._batch_max = batch_max
        self._batch_seconds = batch_seconds
        self._has_items = Event()
        self._closing = Event()
        # Without `daemon`, a hung collector would keep the process from exiting.
        self._thread = Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    @property
    def dropped(self) -> int:
        """The number of items that were dropped or lost."""
        return self._overflowed + self._lost

    def add(self, item: Item) -> None:
        """Queue an item, or drop it if the queue is full. Never blocks."""
        waiting = self._waiting
        if len(waiting) >= self._waiting_max:
            self._overflowed += 1
            self._on_overflow()
            return
        waiting.append(item)
        if len(waiting) == 1:
            self._has_items.set()

    def close(self, seconds: float) -> None:
        """Flush the queue for at most ``seconds``, and drop the rest. Blocks."""
        self._closing.set()
        self._has_items.set()
        self._thread.join(seconds)
        self._overflowed += len(self._waiting) + self._in_flight

    def _on_overflow(self) -> None:  # noqa: B027 - optional
        """React to a dropped item, on the thread that added it."""

    @abstractmethod
    def _handle(self, batch: list[Item]) -> int:
        """Process a batch on the worker thread, and return the number of items lost."""

    @abstractmethod
    def _release(self) -> None:
        """Release the thread's resources before it exits."""

    def _pause(self, seconds: float) -> bool:
        """Sleep on the worker thread. Return False immediately if the worker is closing."""
        return not self._closing.wait(seconds)

    def _run(self) -> None:
        waiting = self._waiting
        while True:
            # Clear before checking the queue, so that a later item sets the event again.
            self._has_items.clear()
            if not waiting:
                if self._closing.is_set():
                    break
                self._has_items.wait()
            if len(waiting) < self._batch_max:
                self._pause(self._batch_seconds)
            batch = [waiting.popleft() for _ in range(min(len(waiting), self._batch_max))]
            self._in_flight = len(batch)
            try:
                self._lost += self._handle(batch) if batch else 0
            except Exception:  # noqa: BLE001
                # A bug loses one batch instead of stopping the thread.
                _log.exception("%s: dropped a batch of %d items", self._thread.name, len(batch))
                self._lost += len(batch)
            self._in_flight = 0
        self._release()
