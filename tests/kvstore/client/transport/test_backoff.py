"""Long-running clients back off from busy members, and leave dead ones immediately."""

import itertools
from types import SimpleNamespace
from typing import Any

import pytest

from kvstore import types as t
from kvstore.client.settings.turns import POLL_SECONDS_MIN, Turns
from kvstore.client.transport import order
from kvstore.client.transport.retry import UnreachableError
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.tracker import ClusterTracker, ConnectionSettings
from kvstore.errors import Code, ErrorKind, KvError

URLS = ("http://127.0.0.1:1", "http://127.0.0.1:2")


class ScriptedTransport(Transport):
    """A transport on a manual clock, whose members are in the given states."""

    def __init__(self, *states: str) -> None:
        self.states = dict(zip(URLS, states, strict=True))
        self.pauses: list[float] = []
        super().__init__(URLS, 60, clock=lambda: sum(self.pauses), pause=self.pauses.append)
        settings = ConnectionSettings(URLS, None, None, None, is_random=False)
        source: Any = SimpleNamespace(settings=settings, reload=lambda: None)
        self.follow(ClusterTracker(source, lambda: 0.0))

    async def _attempt(self, endpoint: Any, path: str, *_: Any, **__: Any) -> bytes:
        state = self.states[endpoint.url]
        if state == "healthy" or path == "/concurrent":
            return b"{}"
        if state == "full":
            raise ErrorKind.TOO_MANY_REQUESTS.error()
        if state == "leaderless":
            raise ErrorKind.NO_LEADER.error()
        if state == "slow":
            await self.request("/concurrent", b"", safe=True, only=endpoint)
        cause = ConnectionRefusedError() if state == "dead" else TimeoutError()
        raise UnreachableError(Code.UNAVAILABLE, state) from cause


@pytest.mark.parametrize(
    ("state", "leaving"), [("slow", 2), ("full", 2), ("frozen", 8), ("dead", 8), ("leaderless", 8)]
)
def test_only_some_clients_leave_a_member_that_is_alive(monkeypatch, state, leaving):
    monkeypatch.setattr(order, "_random", itertools.cycle(n / 8 for n in range(8)).__next__)
    clients = [ScriptedTransport(state, "healthy") for _ in range(8)]
    for client in clients:
        assert client.call("/", b"", safe=True) == b"{}"
        assert client.pauses == []
    assert sum(client.preferred for client in clients) == leaving


@pytest.mark.parametrize(("state", "factor"), [("full", 4), ("frozen", 4), ("leaderless", 1)])
def test_pauses_grow_only_while_members_are_busy(monkeypatch, state, factor):
    monkeypatch.setattr(order, "_random", lambda: 0.5)
    client = ScriptedTransport(state, state)
    with pytest.raises(KvError):
        client.call("/", b"", safe=True)
    assert max(client.pauses) == factor * order.PAUSE_SECONDS_MAX
    assert sum(client.pauses) > 59, "a long pause does not end the call early"
    assert client.jitter(1) == factor
    client.states[URLS[0]] = "healthy"
    client.call("/", b"", safe=True)
    assert client.jitter(1) == 1


@pytest.mark.parametrize(
    ("latency", "pause_ms", "longest"), [(0.001, 0, POLL_SECONDS_MIN), (0.5, 0, 5), (0, 9000, 9)]
)
def test_requests_for_a_turn_slow_down_with_the_member(latency, pause_ms, longest):
    turns, report, times = Turns(), t.ConfigReportRequest(), [0.0]
    turns.attach(lambda: None, lambda: times[-1])
    turns.request()
    turns.fill(report)
    times.append(latency)
    pause = turns.accept(report, t.ConfigReportResponse(turn=t.TURN_WAITING, pause_ms=pause_ms))
    assert longest / 2 <= pause <= longest
