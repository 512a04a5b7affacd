"""The I/O thread, which runs disk jobs in order while the event loop continues.

The hot path, writing and syncing a batch, bypasses the thread where AIO is available
(``wal/aio.py``).
"""

import errno
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from time import monotonic
from typing import Any, Final

from wal.aio import DirectWriter, KernelSync
from wal.interfaces import File, Job, OsFile, write_and_sync

INLINE_WRITE_BYTES_MAX: Final = 256 << 10
"""The largest write copied on the event loop, which takes tens of microseconds."""
SLOW_WRITE_SECONDS: Final = 0.01
SLOW_SYNC_SECONDS: Final = 0.1
"""Slower submissions or syncs mark the disk as slow. The thread is then used until it recovers.

The thresholds are high because a few milliseconds of delay may come from the GIL or a busy loop.
The thread would do worse then, since it needs the GIL twice per sync.
"""
IDLE_SECONDS: Final = 0.01
"""The first batch after a longer pause uses the thread, in case the disk has stopped meanwhile."""


class OsLane:
    """A worker thread with a job queue, and optional AIO for writes and syncs.

    ``new_kernel_sync`` is called once, before the first ``write_and_sync``, and raises ``OSError``
    or ``NotImplementedError`` if AIO is unavailable.
    """

    __slots__ = (
        "_call_soon_threadsafe",
        "_closing",
        "_deferred",
        "_direct",
        "_is_slow",
        "_job_began",
        "_jobs",
        "_kernel_sync",
        "_new_kernel_sync",
        "_reported_seconds",
        "_synced_at",
        "_thread",
        "_unreported",
    )

    def __init__(
        self,
        name: str,
        call_soon_threadsafe: Callable[..., object],
        new_kernel_sync: Callable[[], KernelSync] | None = None,
    ) -> None:
        self._call_soon_threadsafe = call_soon_threadsafe
        self._new_kernel_sync = new_kernel_sync
        self._kernel_sync: KernelSync | None = None
        self._direct: DirectWriter | None = None
        self._deferred: list[Job] = []
        self._unreported = 0
        self._job_began: float | None = None
        """When the thread began the job that it is running."""
        self._reported_seconds: float | None = None
        """How long the job took whose ``done`` is being called, if it ran on the thread."""
        self._is_slow = False
        self._synced_at = monotonic()
        self._closing = False
        self._jobs: SimpleQueue[Job | None] = SimpleQueue()
        # A daemon thread cannot block exit after an error. Acknowledged data is already synced.
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit[T](self, job: Callable[[], T], done: Callable[[T | BaseException], None]) -> None:
        """Queue ``job``. ``done`` is called on the loop with its result or exception."""
        self._unreported += 1
        if self._kernel_sync is not None and self._kernel_sync.is_busy:
            self._deferred.append((job, done))
        else:
            self._jobs.put((job, done))

    def write_and_sync(
        self,
        file: File,
        parts: Sequence[bytes],
        offset: int,
        done: Callable[[BaseException | None], None],
    ) -> None:
        """Write and sync with direct AIO, a buffered write plus an AIO sync, or the thread.

        A buffered write runs on the loop and can block on a page read, the journal or another
        program's dirty pages. (RWF_NOWAIT would detect this, but ext4 and tmpfs reject it for these
        files.) The loop is therefore used only if the disk was fast a moment ago and no job is in
        flight. A disk that hangs stalls the loop only if it does so between back-to-back batches.
        """
        kernel_sync = self._available_kernel_sync()
        if (
            kernel_sync is None
            or not isinstance(file, OsFile)
            or sum(map(len, parts)) > INLINE_WRITE_BYTES_MAX
            or monotonic() - self._synced_at > IDLE_SECONDS
        ):
            self.submit(partial(self._write_and_sync, file, parts, offset), done)
            return
        started = monotonic()
        if not self._start_direct(file, parts, offset, started, done):
            try:
                file.write(parts, offset)
            except OSError as error:
                self._call_soon_threadsafe(done, error)
                return
            try:
                kernel_sync.start(file.descriptor, partial(self._on_synced, started, done))
            except OSError as error:
                if error.errno != errno.EAGAIN:
                    # The kernel (before 4.18) or file system lacks AIO syncs; stop trying.
                    self._kernel_sync = self._direct = None
                    kernel_sync.close()
                self.submit(file.sync, done)
        self._is_slow = monotonic() - started > SLOW_WRITE_SECONDS

    def _start_direct(
        self,
        file: OsFile,
        parts: Sequence[bytes],
        offset: int,
        started: float,
        done: Callable[[BaseException | None], None],
    ) -> bool:
        """Try to start a direct write, and return whether it started."""
        direct = self._direct
        if direct is None:
            return False

        def on_written(error: OSError | None) -> None:
            if error is None or error.errno != errno.EINVAL:
                self._on_synced(started, done, error)
                return
            # The disk has larger blocks, so nothing was written. Disable direct writes.
            self._direct = None
            self.submit(partial(self._write_and_sync, file, parts, offset), done)
            self._run_deferred()

        try:
            return direct.start(file, parts, offset, on_written)
        except OSError as error:
            if error.errno != errno.EAGAIN:
                # The kernel does not support these requests; stop trying.
                self._direct = None
            return False

    def disk_seconds(self, elapsed_seconds: float) -> float:
        """See ``Lane``. AIO does not time its requests, but a late one switches to the thread."""
        kernel_sync, began = self._kernel_sync, self._job_began
        if self._reported_seconds is not None:
            return min(elapsed_seconds, self._reported_seconds)
        if kernel_sync is not None and kernel_sync.is_busy:
            return 0.0 if kernel_sync.is_finished else elapsed_seconds
        if self._unreported:
            return 0.0 if began is None else min(elapsed_seconds, monotonic() - began)
        return elapsed_seconds

    def close(self) -> None:
        """Wait for all submitted jobs, then stop the thread."""
        self._closing = True
        self._new_kernel_sync = None
        if self._kernel_sync is not None:
            self._kernel_sync.close()
            self._kernel_sync = None
        self._direct = None
        self._jobs.put(None)
        self._thread.join()

    def _available_kernel_sync(self) -> KernelSync | None:
        """Return the AIO executor if it can be used now."""
        new, self._new_kernel_sync = self._new_kernel_sync, None
        if new is not None:
            with suppress(OSError, NotImplementedError):
                self._kernel_sync = new()
                self._direct = DirectWriter(self._kernel_sync, INLINE_WRITE_BYTES_MAX)
        kernel_sync = self._kernel_sync
        if kernel_sync is None or kernel_sync.is_busy or self._unreported or self._is_slow:
            return None
        return kernel_sync

    def _on_synced(
        self,
        started: float,
        done: Callable[[BaseException | None], None],
        error: OSError | None,
    ) -> None:
        self._synced_at = monotonic()
        self._is_slow = self._is_slow or self._synced_at - started > SLOW_SYNC_SECONDS
        # Do this before ``done`` can submit more jobs.
        self._run_deferred()
        if self._closing:
            with suppress(RuntimeError):
                self._call_soon_threadsafe(done, error)
        else:
            done(error)

    def _run_deferred(self) -> None:
        """Submit the jobs that were queued during an AIO request to the thread."""
        deferred, self._deferred = self._deferred, []
        for item in deferred:
            self._jobs.put(item)

    def _write_and_sync(self, file: File, parts: Sequence[bytes], offset: int) -> None:
        """Run on the thread."""
        started = monotonic()
        write_and_sync(file, parts, offset)
        self._synced_at = monotonic()
        self._is_slow = self._synced_at - started > SLOW_SYNC_SECONDS

    def _report(self, done: Callable[[Any], None], result: object, seconds: float) -> None:
        self._unreported -= 1
        self._reported_seconds = seconds
        try:
            done(result)
        finally:
            self._reported_seconds = None

    def _run(self) -> None:
        get = self._jobs.get
        while (item := get()) is not None:
            job, done = item
            result: object
            self._job_began = began = monotonic()
            try:
                result = job()
            except BaseException as error:  # noqa: BLE001
                # Pass the exception to the loop, which decides how to handle it.
                result = error
            self._job_began = None
            # The loop may already be closed.
            with suppress(RuntimeError):
                self._call_soon_threadsafe(self._report, done, result, monotonic() - began)
            # Free the job's buffers now instead of when the next job arrives.
            del item, job, done, result
