"""A startup hook that delays a member's kernel sync completions, simulating a slow disk.

Python imports ``sitecustomize`` before anything else. ``LATE_SYNCS_SECONDS`` sets the delay, during
which the member keeps running.
"""

import asyncio
import os

from wal import aio, io_thread

_seconds = float(os.environ["LATE_SYNCS_SECONDS"])
_on_signal = aio.KernelSync._on_signal


def _late(syncs: aio.KernelSync) -> None:
    syncs._readers.remove_reader(syncs._signal)

    def deliver() -> None:
        if syncs.is_busy:
            syncs._readers.add_reader(syncs._signal, syncs._on_signal)
            _on_signal(syncs)

    asyncio.get_running_loop().call_later(_seconds, deliver)


if _seconds:
    aio.KernelSync._on_signal = _late  # type: ignore[method-assign,assignment]
# Otherwise the member would hand slow syncs, and those after a pause, to the thread.
io_thread.IDLE_SECONDS = float("inf")  # type: ignore[misc]
io_thread.SLOW_SYNC_SECONDS = float("inf")  # type: ignore[misc]
