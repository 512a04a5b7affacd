"""Per-service request rates."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from kvstore.gateway.telemetry.instance_traffic import InstanceTraffic
from kvstore.gateway.telemetry.request_rates import RECENT_INSTANCES_MAX, SERVICES_MAX, Rates
from kvstore.types import Traffic
from kvstore.types.recent_traffic import TrafficReport, recent_traffic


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


def test_each_request_is_in_one_window_with_its_latency():
    traffic, totals = InstanceTraffic(), {("web", False): 0}
    rates = Rates(traffic.take_window)

    def send(name, count, seconds):
        totals["web", False] += count
        for _ in range(count):
            traffic.count("web", name, has_failed=False, is_rejected=False)
            traffic.count_latency("web", name, seconds)

    def shown(name):
        return recent_traffic([TrafficReport(recent=rates.recent)], "web", name)

    for now in (60, 120):
        send("fast", 540, 0.003)
        traffic.update([], now - 1)
        send("slow", 60, 0.3)
        rates.measure(totals.copy, now)
        web, fast, slow = map(shown, ("", "fast", "slow"))
        assert [each.requests_per_second for each in (web, fast, slow)] == [10, 9, 1]
        assert 2 < web.median_ms < 4
        assert 280 < web.p95_ms <= 400
        assert fast.p95_ms < 4
        assert 280 < slow.median_ms <= 400
    rates.measure(totals.copy, 180)
    assert rates.recent == {}


def test_failing_and_slow_instances_of_a_large_fleet_are_reported():
    fleet = {str(at): Traffic(9, latencies=[9]) for at in range(RECENT_INSTANCES_MAX)}
    fleet |= {"slow": Traffic(9, latencies=[0, 0, 9]), "failing": Traffic(9, 9)}
    rates = Rates(lambda: {"web": fleet})
    rates.measure(dict, 60)
    assert len(rates.recent) == RECENT_INSTANCES_MAX
    assert {"services/web/slow", "services/web/failing"} <= rates.recent.keys()
    assert rates.omits_recent
