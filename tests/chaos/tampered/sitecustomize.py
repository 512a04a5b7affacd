"""Startup hooks that give a member wrong clocks, a slow disk or faster scrubbing.

Python imports ``sitecustomize`` before any other code, so putting this directory on a member's path
injects faults without any support from the product.

``CHAOS_WALL_OFFSET``: seconds added to ``time.time``. ``CHAOS_MONOTONIC_AHEAD``: seconds added to
the monotonic clock (Linux only; needs permission to create namespaces). ``CHAOS_SLOW_DISK``: a file
that, while it exists, holds the delay of each sync in seconds (kernel async syncs are rejected, so
log syncs use a thread). ``CHAOS_SCRUB_PAUSE``: seconds between scrub passes.
``CHAOS_KEPT_HISTORY``: seconds of history that a compaction near the quota keeps.
``CHAOS_PLANTED``: a bug that the run must find.
"""

import contextlib
import ctypes
import errno
import os
import sys
import time
from collections.abc import Callable
from typing import Any

_CLONE_NEWTIME = 0x80

_offset = float(os.environ.get("CHAOS_WALL_OFFSET", "0"))
_ahead = os.environ.get("CHAOS_MONOTONIC_AHEAD", "")
_slow = os.environ.get("CHAOS_SLOW_DISK", "")
_scrub_pause = os.environ.get("CHAOS_SCRUB_PAUSE", "")

if _offset:
    _time, _time_ns = time.time, time.time_ns
    _offset_ns = int(_offset * 1e9)
    time.time = lambda: _time() + _offset
    time.time_ns = lambda: _time_ns() + _offset_ns


if _ahead:
    # time_namespaces(7): the new namespace applies to children; a single-threaded process may enter
    # it.
    _library = ctypes.CDLL(None)
    _failed = _library.unshare(_CLONE_NEWTIME)
    if not _failed:
        with open("/proc/self/timens_offsets", "w", encoding="ascii") as _offsets:
            _offsets.write(f"monotonic {_ahead} 0\nboottime {_ahead} 0\n")
        with open("/proc/self/ns/time_for_children", "rb") as _namespace:
            _failed = _library.setns(_namespace.fileno(), _CLONE_NEWTIME)
    if _failed:
        sys.exit("cannot create a time namespace")


def _slowed(sync: Callable[[int], None]) -> Callable[[int], None]:
    pause = time.sleep

    def slow(descriptor: int) -> None:
        with contextlib.suppress(OSError, ValueError), open(_slow, encoding="ascii") as file:
            pause(float(file.read()))
        sync(descriptor)

    return slow


if _slow:
    from wal.aio import SystemCalls

    def _rejecting(submit: Callable[..., None]) -> Callable[..., None]:
        def reject(*request: Any) -> None:
            if os.path.exists(_slow):
                raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
            submit(*request)

        return reject

    SystemCalls.submit_sync = _rejecting(SystemCalls.submit_sync)  # type: ignore[method-assign]
    SystemCalls.submit_write = _rejecting(SystemCalls.submit_write)  # type: ignore[method-assign]
    os.fdatasync = _slowed(os.fdatasync)  # type: ignore[assignment]
    os.fsync = _slowed(os.fsync)  # type: ignore[assignment]

if _scrub_pause:
    from kvstore.member.node.storage import scrub

    scrub.PAUSE_SECONDS = float(_scrub_pause)

if _kept_history := os.environ.get("CHAOS_KEPT_HISTORY"):
    from kvstore.member.node.maintenance import early_compaction

    early_compaction.KEEP_SECONDS = float(_kept_history)  # type: ignore[misc]

if os.environ.get("CHAOS_PLANTED") == "early-deadline":
    from kvstore.errors import ErrorKind, KvError
    from kvstore.member.rpc.backend import Backend
    from kvstore.member.rpc.context import CallContext

    def _early_deadline(
        self: Backend, caller: CallContext, deadline: float, error: KvError
    ) -> KvError:
        """Report the server's own timeout as DeadlineExceeded to every caller with a deadline."""
        if caller.timeout_seconds is not None and error == ErrorKind.TIMEOUT.error():
            return ErrorKind.DEADLINE_EXCEEDED.unknown_outcome()
        return error

    Backend.error_for = _early_deadline  # type: ignore[method-assign]
