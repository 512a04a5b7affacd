"""A standard error stream that cannot block a long-running process.

It replaces ``sys.stderr``, so it also covers prints, warnings and tracebacks.
"""

import atexit
import io
import logging
import os
import signal
import sys
import threading
import time
from collections import deque
from typing import Any, Final

from kvstore.shared.runtime.json_log import write_lines
from kvstore.shared.runtime.portable import is_posix

log: Final = logging.getLogger("kvstore.line_log")

QUEUE_BYTES_MAX: Final = 1 << 20
WAIT_SECONDS_MAX: Final = 0.05
"""How long a caller waits for its line, which keeps it in order with the process's other output."""
WAIT_SHARE: Final = 0.05
"""The share of time that callers may spend waiting, so that a slow reader cannot slow them."""
REPORT_SECONDS: Final = 10.0
EXIT_SECONDS: Final = 5.0
"""How long an exiting process waits for the reader."""


class QueuedWriter(io.RawIOBase):
    """Writes to a descriptor from a thread.

    A full queue drops its oldest lines, so the last ones, which explain an exit, are kept.

    Attributes:
        dropped: The number of lines that overflowed the queue or could not be written.
    """

    name = "<stderr>"

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.reset()

    def reset(self) -> None:
        """Start afresh after a fork. The parent keeps the thread, and writes the queued lines."""
        self.dropped = self._reported = self._queued_bytes = 0
        self._queue: deque[bytes] = deque()
        self._changed = threading.Condition()
        self._is_idle = True
        self._has_thread = False
        self._next_report = self._waited_until = 0.0

    def writable(self) -> bool:
        """Return True."""
        return True

    def fileno(self) -> int:
        """Return the descriptor, which child processes inherit."""
        return self._descriptor

    def isatty(self) -> bool:
        """Return whether the descriptor is a terminal."""
        return os.isatty(self._descriptor)

    def write(self, buffer: Any, /) -> int:
        """Queue lines, and wait briefly for them unless the reader is already behind."""
        data = bytes(buffer)
        with self._changed:
            self._queue.append(data)
            self._queued_bytes += len(data)
            while self._queued_bytes > QUEUE_BYTES_MAX and len(self._queue) > 1:
                self.dropped += self._take().count(b"\n")
            was_idle, self._is_idle = self._is_idle, False
            if not self._has_thread:
                self._start()
            if was_idle:
                self._changed.notify_all()
                self._wait_briefly()
        return len(data)

    def drain(self, seconds: float) -> bool:
        """Wait until the queue has been written, and return whether it was."""
        with self._changed:
            return self._changed.wait_for(lambda: self._is_idle, seconds)

    def _wait_briefly(self) -> None:
        # A token bucket: each wait uses up the time that it takes to earn it.
        now = time.monotonic()
        since = max(self._waited_until, now - WAIT_SECONDS_MAX / WAIT_SHARE)
        self.drain((now - since) * WAIT_SHARE)
        self._waited_until = since + (time.monotonic() - now) / WAIT_SHARE

    def _take(self) -> bytes:
        data = self._queue.popleft()
        self._queued_bytes -= len(data)
        return data

    def _start(self) -> None:
        # The thread inherits the mask. It must not receive signals that the main thread defers.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            threading.Thread(target=self._run, name="stderr", daemon=True).start()
            self._has_thread = True
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _run(self) -> None:
        is_failing = False
        while True:
            with self._changed:
                if not self._queue:
                    self._is_idle = True
                    self._changed.notify_all()
                    self._changed.wait_for(lambda: self._queue)
                data = b"".join([self._take() for _ in range(len(self._queue))])
            try:
                # A full disk may have truncated the last line.
                write_lines(self._descriptor, b"\n" + data if is_failing else data)
            except OSError:
                is_failing = True
                with self._changed:
                    self.dropped += data.count(b"\n")
            else:
                is_failing = False
                self._report()

    def _report(self) -> None:
        count, now = self.dropped - self._reported, time.monotonic()
        if count and (not self._queue or now >= self._next_report):
            self._reported += count
            self._next_report = now + REPORT_SECONDS
            log.error("dropped %d log lines because standard error was stalled or full", count)


_writer: Final = QueuedWriter(2)


def queue_stderr() -> None:
    """Replace ``sys.stderr`` until the process exits, unless something else has redirected it."""
    original = sys.__stderr__
    if original is None or sys.stderr is not original or not is_posix():
        return
    sys.stderr = io.TextIOWrapper(_writer, original.encoding, original.errors, line_buffering=True)
    os.register_at_fork(after_in_child=_writer.reset)
    atexit.register(drain_stderr)


def drain_stderr() -> None:
    """Write the queued lines before the process exits, unless the reader stays stalled."""
    _writer.drain(EXIT_SECONDS)


def dropped_lines() -> int:
    """Return the number of lines that did not reach standard error."""
    return _writer.dropped
