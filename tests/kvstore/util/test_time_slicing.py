"""The share of an event loop iteration that sliced work gets."""

from collections.abc import Callable

import pytest

from kvstore.util.time_slicing import SLICES_PER_ITERATION_MAX, RoundRobin


@pytest.mark.parametrize(
    ("share", "iteration_seconds", "expected"),
    [(0.25, 0.01, 1), (0.25, 0.0625, 31), (0.25, 60, SLICES_PER_ITERATION_MAX), (0, 60, 1)],
)
def test_only_a_long_iteration_earns_more_slices(
    share: float, iteration_seconds: float, expected: int
) -> None:
    scheduled: list[Callable[[], None]] = []
    now, slices = 0.0, 0
    scheduler = RoundRobin(scheduled.append, lambda: now, share=share)

    def work() -> None:
        nonlocal slices
        slices += 1
        scheduler.call_soon(work)

    scheduler.call_soon(work)
    now += iteration_seconds
    scheduled.pop()()
    assert slices == expected
    scheduled.pop()()
    assert slices == expected + 1
