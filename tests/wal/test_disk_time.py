"""The I/O thread times the disk, not the event loop that is late to notice."""

import queue
import threading
from collections.abc import Callable
from typing import Any

import pytest

from wal import io_thread
from wal.io_thread import OsLane


def test_only_the_time_inside_the_job_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0.0
    monkeypatch.setattr(io_thread, "monotonic", lambda: now)
    loop: queue.Queue[tuple[Callable[..., None], tuple[Any, ...]]] = queue.Queue()
    lane = OsLane("test", lambda callback, *arguments: loop.put((callback, arguments)))
    has_begun, may_end = threading.Event(), threading.Event()
    reported = []

    def job() -> None:
        has_begun.set()
        may_end.wait()

    lane.submit(job, lambda _: reported.append(lane.disk_seconds(now)))
    has_begun.wait()
    now = 2.0
    while_hanging = lane.disk_seconds(now)
    may_end.set()
    callback, arguments = loop.get()
    now = 9.0
    while_loop_is_busy = lane.disk_seconds(now)
    callback(*arguments)
    lane.close()

    assert (while_hanging, while_loop_is_busy, reported) == (2.0, 0.0, [2.0])
