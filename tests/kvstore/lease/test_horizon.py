"""The expiry horizon trails the clock while renewals may be waiting, but only for a while."""

from kvstore.lease.horizon import ExpiryHorizon


def times(*ticks: tuple[float, int]) -> list[float]:
    horizon = ExpiryHorizon(lag_seconds_max=7.0)
    result = []
    for now, applying_index in ticks:
        horizon.tick(now, applying_index)
        result.append(horizon.time)
    return result


def test_blocked_time_counts_only_at_the_following_tick() -> None:
    assert times((1, 0), (2, 0), (30, 0), (31, 0)) == [0, 1, 2, 30]


def test_successive_short_entries_do_not_stop_the_horizon() -> None:
    assert times((1, 5), (2, 6), (3, 7)) == [0, 1, 2]


def test_slow_entry_stops_the_horizon_until_shortly_after_it() -> None:
    assert times((1, 0), (2, 5), (3, 5), (4, 5), (4.25, 0), (4.5, 0)) == [0, 1, 1, 1, 1, 4.25]


def test_lag_is_bounded() -> None:
    assert times(*[(now, 5) for now in range(1, 22)])[-1] == 20 - 7
