"""The expiry horizon trails the clock while renewals may be waiting, but only for a while."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.store.lease.horizon import ExpiryHorizon


def times(*ticks: tuple[float, int, int]) -> list[float]:
    """Return the horizon after each tick, given as a time, an applied and a commit index."""
    horizon = ExpiryHorizon(lag_seconds=7.0)
    result = []
    for tick in ticks:
        horizon.tick(*tick)
        result.append(horizon.time)
    return result


def test_blocked_time_counts_only_at_the_following_tick() -> None:
    assert times((1, 0, 0), (2, 0, 0), (30, 0, 0), (31, 0, 0)) == [0, 1, 2, 30]


def test_successive_short_entries_do_not_stop_the_horizon() -> None:
    assert times((1, 4, 5), (2, 5, 6), (3, 6, 7)) == [0, 1, 2]


def test_slow_entry_stops_the_horizon_for_twice_its_duration() -> None:
    during = [(now, 4, 5) for now in range(2, 33)]
    after = [(now, 5, 5) for now in range(33, 63)]
    assert times((1, 4, 4), *during, *after) == [0, *[1] * 8, *[2] * 52, 61]


def test_backlog_of_short_entries_stops_the_horizon() -> None:
    assert times((1, 0, 0), *[(now, now, 100) for now in range(2, 30)])[-1] == 2


def test_second_stall_does_not_shorten_the_first() -> None:
    first = [(now, 4, 5) for now in range(2, 33)]
    second = [(now, 5, 6) for now in range(33, 36)]
    assert times((1, 4, 4), *first, *second, (50, 6, 6))[-1] == 2


@given(st.lists(st.integers(1, 20), min_size=1, max_size=30))
def test_continuous_stalls_cannot_prevent_expiry(durations: list[int]) -> None:
    indexes = [index for index, seconds in enumerate(durations) for _ in range(seconds)]
    ticks = [(now, index, index + 1) for now, index in enumerate(indexes, 1)]
    lags = [now - time for now, time in enumerate(times(*ticks), 1)]
    assert max(lags) <= max(2 * max(durations), 7) + 1


@given(st.lists(st.floats(0, 60), min_size=1))
def test_horizon_waits_for_unread_input_but_at_most_15_seconds(delays: list[float]) -> None:
    horizon = ExpiryHorizon(lag_seconds=7.0)
    horizon.tick(99.0, 0, 0)
    for now, delay in enumerate(delays, 100):
        before = horizon.time
        horizon.tick(now, 0, 0, read_until=now - delay)
        assert now - 15 <= horizon.time <= max(before, now - min(delay, 15))
