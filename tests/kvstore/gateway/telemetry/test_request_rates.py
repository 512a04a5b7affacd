"""Per-service request rates."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from kvstore.gateway.telemetry.request_rates import SERVICES_MAX, Rates


def test_rates_cover_the_last_window():
    rates = Rates()

    def measure(counts, now):
        return rates.measure(lambda: counts, now)

    assert measure({}, 100) == {}
    counts = {("web", False): 40, ("web", True): 10, ("api", False): 5}
    assert measure(counts, 104) == {}
    assert measure(counts, 110) == {"api": (0.5, 0), "web": (5, 1)}
    assert measure(counts | {("web", False): 340}, 169) == {"api": (0.5, 0), "web": (5, 1)}
    assert measure(counts | {("web", False): 340}, 170) == {"web": (5, 0)}
    assert measure(counts, 230) == {}


@given(st.lists(st.tuples(st.integers(1, 40), st.sampled_from([0, 0, 1, 7, 500])), max_size=60))
def test_rates_change_at_most_once_a_minute_and_settle_when_idle(steps):
    rates, now, counts, changes = Rates(), 0, {("web", False): 0}, []
    published = rates.measure(counts.copy, now)
    for seconds, requests in [*steps, (60, 0), (60, 0)]:
        now += seconds
        counts["web", False] += requests
        if (measured := rates.measure(counts.copy, now)) != published:
            published = measured
            changes.append(now)
    assert all(later - earlier >= 60 for earlier, later in pairwise(changes))
    assert published == {}


def test_only_the_busiest_services_are_reported():
    rates = Rates().measure(lambda: {(f"{at:03}", False): 10 * at for at in range(1000)}, 10)
    assert list(rates) == [f"{at:03}" for at in range(1000 - SERVICES_MAX, 1000)]
