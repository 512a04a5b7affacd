"""Rate limiting."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.gateway.proxy import rate_limit
from kvstore.gateway.proxy.rate_limit import SLOTS_PER_ROW, RateLimits, counted_by, rate_limit_error
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.table.policy import RateLimit
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.gateway.support import FakeInstance, echo_request, gateway

GAPS = st.lists(st.floats(0, 3, allow_nan=False), max_size=60)


@given(st.integers(1, 5), st.integers(1, 6), GAPS, st.integers(1, 3))
def test_no_interval_exceeds_the_burst_plus_the_rate(requests, burst, gaps, gateways):
    limits = RateLimits()
    limits.gateways = gateways
    limit = RateLimit(requests, 1.0, burst)
    now, passed = 1000.0, []
    for gap in gaps:
        now += gap
        wait = limits.take(("r", ""), limit, now)
        if wait:
            assert limits.take(("r", ""), limit, now + wait * 0.99)
        else:
            passed.append(now)
    for first, begin in enumerate(passed):
        for last in range(first, len(passed)):
            share = max(1, burst / gateways) + (passed[last] - begin) * requests / gateways
            assert last - first + 1 <= share + 1e-6


def test_steady_client_gets_the_full_rate():
    limits, limit = RateLimits(), RateLimit(10, 1.0, 10)
    assert sum(not limits.take(("r", ""), limit, 5 + at / 100) for at in range(1000)) == 109
    assert limits.take(("r", "other"), limit, 15) == 0
    # Changing the limit resets the counter.
    hourly = RateLimit(1, 3600.0, 1)
    assert [limits.take(("r", ""), hourly, 15) for _ in range(2)] == [0, 3600]
    assert limits.take(("r", ""), RateLimit(2, 3600.0, 1), 15) == 0


def test_clients_beyond_the_table_capacity_are_admitted(monkeypatch):
    monkeypatch.setattr(rate_limit, "ROWS", 8)
    limits, limit = RateLimits(), RateLimit(1, 1.0, 1)
    assert not any(limits.take(("r", str(at)), limit, 5) for at in range(16 * SLOTS_PER_ROW))


def test_counter_key_follows_the_by_field():
    head = RequestHead(b"GET", b"/", ((b"x-team", b"red"),))
    keys = [
        counted_by(RateLimit(1, 1.0, 1, by), head, consumer, b"10.0.0.1")
        for by, consumer in [
            ("", "ada"),
            ("consumer", "ada"),
            ("consumer", ""),
            ("address", "ada"),
            ("header:x-team", "ada"),
            ("header:x-other", "ada"),
        ]
    ]
    assert keys == ["", "ada", b"10.0.0.1", b"10.0.0.1", b"red", b""]
    assert rate_limit_error("r", 0.2).lines == b"Retry-After: 1\r\n"


async def test_limited_request_gets_retry_after():
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        limited = b"path: /web\nservice: web\nrate_limit: {requests: 1, per: 1m, by: address}"
        front.proxy.table = front.proxy.table.with_routes({"r": read_route("r", limited)})
        request = b"GET /web HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
        assert (await front.send(request)).startswith(b"HTTP/1.1 200")
        response = await front.send(request)
        assert response.startswith(b"HTTP/1.1 429")
        assert b"\r\nRetry-After: 60\r\n" in response
        assert len(fake.heads) == 1
