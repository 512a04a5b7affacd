"""A run waits for a busy disk, but only up to a limit."""

from typing import TYPE_CHECKING

from bench import disk

if TYPE_CHECKING:
    pass


def waits(*probes: float) -> list[float]:
    """Return how long each wait slept, given these probe results. The last result repeats."""
    left = list(probes)
    slept: list[float] = []
    calm = disk.DiskWaiter(lambda: left.pop(0) if len(left) > 1 else left[0], 10, slept.append)
    calm.wait()
    return slept


def test_waits_for_a_slow_disk() -> None:
    assert waits(1.0, 5.0, 3.0, 1.5) == [disk.POLL_SECONDS] * 2


def test_single_wait_is_bounded() -> None:
    assert sum(waits(1.0, 5.0)) == disk.WAIT_SECONDS_MAX


def test_total_wait_is_bounded() -> None:
    slept: list[float] = []
    probes = iter([1.0])
    calm = disk.DiskWaiter(lambda: next(probes, 5.0), 3, slept.append)
    for _ in range(100):
        calm.wait()
    assert sum(slept) == 3 * disk.ROUND_SECONDS_MAX
