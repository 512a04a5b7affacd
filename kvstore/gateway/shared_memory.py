"""Single-writer shared memory through which a gateway's workers exchange state.

Neither side blocks. The writer fills the inactive half and then makes it active::

    byte 0   the active half: 0 or 1
    half     length (4 bytes, little-endian), CRC-32 of the data (4 bytes), data

A reader sees a torn half only if it is slower than two writes, and the checksum detects that.
"""

from mmap import mmap
from typing import Final
from zlib import crc32

COUNTS_BYTES_MAX: Final = 16 * 1024 * 1024
"""Pages are allocated on first write, so unused capacity is free."""
HEALTH_BYTES_MAX: Final = 64 * 1024 * 1024
FALLBACKS_BYTES_MAX: Final = 16 * 1024 * 1024
REQUESTS_ROW_BYTES: Final = 256 * 1024
"""One worker's counters for ``max_requests``."""
TRIALS_BYTES: Final = 4 * 1024 * 1024
_HEAD_BYTES: Final = 8


class SharedBuffer:
    """A double buffer in anonymous shared memory. Create it before forking."""

    def __init__(self, size_bytes: int) -> None:
        self._size = size_bytes
        self._memory = mmap(-1, 1 + 2 * (_HEAD_BYTES + size_bytes))

    def write(self, data: bytes) -> bool:
        """Replace the contents. Return False and change nothing if the data is too large."""
        if len(data) > self._size:
            return False
        half = 1 - self._memory[0]
        start = self._start(half)
        head = len(data).to_bytes(4, "little") + crc32(data).to_bytes(4, "little")
        self._memory[start : start + _HEAD_BYTES + len(data)] = head + data
        self._memory[0] = half
        return True

    def read(self) -> bytes:
        """Return the latest contents, or empty bytes if there are none or the read was torn."""
        start = self._start(self._memory[0])
        length = int.from_bytes(self._memory[start : start + 4], "little")
        data = self._memory[start + _HEAD_BYTES : start + _HEAD_BYTES + length]
        is_whole = crc32(data) == int.from_bytes(self._memory[start + 4 : start + 8], "little")
        return data if is_whole else b""

    def _start(self, half: int) -> int:
        return 1 + half * (_HEAD_BYTES + self._size)


class SharedBuffers:
    """All shared buffers of a gateway.

    Attributes:
        counts: Each worker's metrics.
        fallbacks: Each worker's last valid versions of invalid documents.
        health: The results of the health checks.
        requests: The memory for ``RequestCounts``.
        trials: The memory for each ``TrialSchedule``.
    """

    def __init__(self, workers: int) -> None:
        self.counts = tuple(SharedBuffer(COUNTS_BYTES_MAX) for _ in range(workers))
        self.fallbacks = tuple(SharedBuffer(FALLBACKS_BYTES_MAX) for _ in range(workers))
        self.health = SharedBuffer(HEALTH_BYTES_MAX)
        self.requests = mmap(-1, workers * REQUESTS_ROW_BYTES)
        self.trials = mmap(-1, TRIALS_BYTES)
