"""The thread that accesses a cache file, so that a hung disk does not stop the program."""

import logging
import os
import threading
import time
from collections.abc import Callable
from typing import Final

from kvstore.client.transport.sync_bridge import forbids_threads, run_callback

log = logging.getLogger("kvstore.client")

WRITE_SECONDS: Final = 2.0
"""How long a write may delay the program."""
READ_SECONDS: Final = 10.0
"""The same for a read, without which the program may be unable to start."""


class CacheThread:
    """Runs one job at a time, and queues only the newest. The thread exists only while it works."""

    def __init__(self, path: str | os.PathLike[str] | None) -> None:
        self._path = path
        self.reset()

    def reset(self) -> None:
        """Forget all jobs, because their thread does not survive a fork."""
        self._idle = threading.Condition()
        self._queued: Callable[[], object] | None = None
        self._started_at: float | None = None
        """When the current job began, or None while there is none."""
        self._is_hung = False

    def submit(self, job: Callable[[], object]) -> None:
        """Start a job, or queue it in place of the queued one. Its errors are logged."""
        with self._idle:
            self._queued = job
            if self._started_at is not None:
                self._check(WRITE_SECONDS)
                return
            self._started_at = time.monotonic()
        if forbids_threads():
            self._work()
            return
        try:
            threading.Thread(target=self._work, name="kvstore-cache", daemon=True).start()
        except RuntimeError:
            # The interpreter is exiting, or the process may not have more threads.
            self._work()

    def wait(self, *, is_read: bool = False) -> None:
        """Block for a limited time until all jobs are done, unless the disk is known to hang."""
        seconds = READ_SECONDS if is_read else WRITE_SECONDS
        with self._idle:
            self._idle.wait_for(lambda: self._started_at is None or self._is_hung, seconds)
            self._check(seconds)

    def _check(self, seconds: float) -> None:
        if self._started_at is None or self._is_hung:
            return
        if time.monotonic() - self._started_at >= seconds:
            self._is_hung = True
            log.warning(
                "the disk of the cache file %s has not responded for %gs; until it does, "
                "a start without the cluster fails or uses older values",
                self._path,
                seconds,
            )

    def _work(self) -> None:
        while True:
            with self._idle:
                job, self._queued = self._queued, None
                if job is None:
                    self._started_at, self._is_hung = None, False
                    self._idle.notify_all()
                    return
            run_callback(job)
            with self._idle:
                self._started_at = time.monotonic()
