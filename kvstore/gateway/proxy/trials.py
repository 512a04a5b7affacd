"""The schedule of a resting instance's trials, which the workers of a gateway share.

Each trial probably fails a caller's request, so the pauses grow as a rest lasts. The first ones are
short, so a rest that began by chance, as one in 100,000 runs may, costs almost no capacity.

An instance has two cells in shared memory, at a hash of its name and address: the number of its
trials, and the time of the last one. There is no lock. Two workers that race send one extra trial,
and two resting instances with the same hash share their trials.
"""

from hashlib import blake2b
from mmap import mmap
from typing import Final

from kvstore.gateway.shared_memory import TRIALS_BYTES
from kvstore.routes.services.instances import ServiceInstance, instance_id

PAUSES_SECONDS: Final = (0.05, 0.25, 1.0, 2.0, 4.0, 8.0, 16.0, 30.0)
"""The pauses before successive trials; the last one repeats."""


def pause_after(trials: int) -> float:
    """Return the pause that follows this many trials."""
    return PAUSES_SECONDS[min(trials, len(PAUSES_SECONDS) - 1)]


def private_memory() -> mmap:
    """Return the memory for a worker that shares its schedules with no other."""
    return mmap(-1, TRIALS_BYTES)


class TrialSchedule:
    """The trials of one instance.

    Args:
        memory: ``SharedBuffers.trials``.
        instance: The instance.
    """

    def __init__(self, memory: mmap, instance: ServiceInstance) -> None:
        cells = memoryview(memory).cast("d")
        digest = blake2b(repr(instance_id(instance)).encode(), digest_size=4).digest()
        start = 2 * int.from_bytes(digest) % len(cells)
        self._cells = cells[start : start + 2]

    @property
    def trials(self) -> int:
        """The number of trials in the current rest."""
        return int(self._cells[0])

    def take(self, now: float) -> bool:
        """Return whether a trial is due, and if so, begin the next pause."""
        trials, last_trial_at = self._cells
        if trials and now < last_trial_at + pause_after(int(trials)):
            return False
        self._cells[0], self._cells[1] = trials + 1, now
        return True

    def reset(self) -> None:
        """Start over, so that the other workers try the instance too."""
        self._cells[0] = 0.0
