"""The supervisor that forks worker processes and restarts them when they exit."""

import gc
import logging
import os
import signal
import threading
import time
import warnings
from collections.abc import Callable
from typing import Final, NoReturn

from kvstore.shared.runtime.queued_stderr import drain_stderr

log = logging.getLogger("kvstore.workers")

RESTART_SECONDS: Final = 1.0
"""The delay before restarting a worker that exits immediately."""
_STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


class Supervisor:
    """Runs worker processes. They exit with the supervisor, even if it is killed.

    Args:
        count: The number of workers.
        work: Runs a worker until SIGTERM. Takes the worker's index and returns its exit code.
        close: Closes the listening sockets on shutdown, so that clients do not wait on a port that
            no process serves.
    """

    def __init__(self, count: int, work: Callable[[int], int], close: Callable[[], None]) -> None:
        self._close = close
        self._count = count
        self._work = work
        self._workers: dict[int, int] = {}
        """Worker indexes by process ID."""
        self._is_stopping = False
        # The kernel closes the write end when this process exits, which wakes the readers.
        self._parent_ended, self._kept_open = os.pipe()

    def run(self) -> int:
        """Supervise the workers until SIGTERM or SIGINT, then wait for them to exit."""
        # A collection in a worker writes to every object that is not frozen, which copies its page.
        gc.collect()
        gc.freeze()
        for each in _STOP_SIGNALS:
            signal.signal(each, self._stop)
        for number in range(self._count):
            self._start(number)
        while self._workers:
            began = time.monotonic()
            ended, status = os.wait()
            if ended not in self._workers:
                continue  # Inherited from a script that started it, and then ran `exec kvstore`.
            number = self._workers.pop(ended)
            if not self._is_stopping:
                log.error("worker %d exited unexpectedly with status %d", ended, status)
                time.sleep(max(0.0, began + RESTART_SECONDS - time.monotonic()))
                self._start(number)
        return 0

    def _start(self, number: int) -> None:
        # Block signals until the new process is recorded, so that it is stopped with the others.
        signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)
        if not self._is_stopping:
            # Python warns of other threads. The only one writes the log, and is safe to fork.
            with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
                worker = os.fork()
            if not worker:
                self._run_worker(number)
            self._workers[worker] = number
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)

    def _run_worker(self, number: int) -> NoReturn:
        status = 1
        try:
            os.close(self._kept_open)
            for each in _STOP_SIGNALS:
                signal.signal(each, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
            threading.Thread(target=self._exit_with_parent, daemon=True).start()
            status = self._work(number)
        except Exception:
            log.exception("worker failed")
        finally:
            drain_stderr()
            # Not ``sys.exit``: the child must not run the parent's cleanup handlers.
            os._exit(status)

    def _exit_with_parent(self) -> None:
        """Stop when the parent exits; an orphan would hold the port and prevent a restart."""
        os.read(self._parent_ended, 1)
        os.kill(os.getpid(), signal.SIGTERM)

    def _stop(self, *_: object) -> None:
        self._is_stopping = True
        for worker in self._workers:
            os.kill(worker, signal.SIGTERM)
        self._close()
