"""A stopping member sends its clients away at a pace, and serves those that remain."""

import asyncio
import contextlib
import itertools
import os
import signal
from collections.abc import AsyncIterator

import hpack
import pytest

from kvstore import types as t
from kvstore.member.daemon import GRACE_SECONDS
from kvstore.member.server import send_away
from kvstore.member.server.send_away import CLIENTS_PER_SECOND, FEW_CLIENTS, SECONDS_MAX
from kvstore.member.shutdown import leave, stop_on_signals
from kvstore.shared.http.h2 import frames
from kvstore.types import calls
from tests.kvstore.member.server.stampede import Channel, served
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.readiness import failed_checks
from tests.support.scenario import scenario
from tests.support.virtual_loop import run_virtual

WATCH = t.WatchRequest(create_request=t.WatchCreateRequest(b"bell"))
CLIENTS = 40
RATE = 10
FEW = 4
"""With these in place of the real limits, the clients leave over 3.6 s."""


@pytest.fixture(autouse=True)
def _slow_pace(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if "count" not in request.fixturenames:
        monkeypatch.setattr(send_away, "CLIENTS_PER_SECOND", RATE)
        monkeypatch.setattr(send_away, "FEW_CLIENTS", FEW)


class Member:
    """A member with its client port open."""

    def __init__(self, host: Host, server) -> None:
        self.host = host
        self._server = server
        self.hurry = asyncio.Event()

    def leave(self) -> asyncio.Task[None]:
        work = leave(self.host.node, self._server, self.hurry)
        return asyncio.create_task(self.host.running.finish(work))

    async def watchers(self, count: int) -> list[tuple[Channel, int]]:
        channels = [await Channel.connect(self.host) for _ in range(count)]
        watchers = [(each, each.open(calls.WATCH, WATCH, lambda _: None)) for each in channels]
        await asyncio.sleep(0.5)
        return watchers

    async def http_client(self) -> HttpClient:
        loop = asyncio.get_running_loop()
        return (await loop.create_connection(HttpClient, f"client{self.host.number}", 2379))[1]


class HttpClient(asyncio.Protocol):
    def __init__(self) -> None:
        self.received = b""
        self.is_closed = False

    def connection_made(self, transport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self.received += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_closed = True

    def send(self, data: bytes) -> None:
        self._transport.write(data)

    def get(self, target: bytes) -> None:
        self.received = b""
        self._transport.write(b"GET %b HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n" % target)


@contextlib.asynccontextmanager
async def members(cluster: Cluster) -> AsyncIterator[list[Member]]:
    """Yield the members, the leader first."""
    leader = await cluster.wait_leader()
    async with served(cluster) as servers:
        each = [Member(host, server) for host, server in zip(cluster.hosts, servers, strict=True)]
        yield sorted(each, key=lambda member: member.host is not leader)


def remaining(watchers: list[tuple[Channel, int]]) -> list[Channel]:
    return [channel for channel, stream_id in watchers if channel.is_open(stream_id)]


@scenario()
async def test_leader_fails_readiness_and_hands_over_and_then_serves_fewer_clients(cluster):
    async with members(cluster) as (member, *_):
        watchers = await member.watchers(CLIENTS)
        leaving = member.leave()
        await asyncio.sleep(2.0)

        assert await failed_checks(member.host) == {"shutdown": "this member is stopping"}
        assert await failed_checks(member.host, "serializable_read") == {}
        assert await cluster.wait_leader() is not member.host
        with pytest.raises(ConnectionRefusedError):
            await Channel.connect(member.host)
        assert 18 <= len(remaining(watchers)) <= 22
        last = remaining(watchers)[-1]
        assert await last.call(calls.PUT, t.PutRequest(b"key", b"value"))
        assert last.is_open(last.open(calls.WATCH, WATCH, lambda _: None))
        await leaving
        await asyncio.sleep(0.1)
        assert len(remaining(watchers)) == FEW


@scenario()
async def test_readiness_fails_without_waiting_for_a_leader_when_all_members_stop(cluster):
    leader = await cluster.wait_leader()
    member = next(host for host in cluster.hosts if host is not leader)
    member.node.view.is_stopping = True
    for host in cluster.hosts:
        if host is not member:
            await host.stop()
    async with asyncio.timeout(0.1):
        assert await failed_checks(member) == {"shutdown": "this member is stopping"}


@scenario()
async def test_long_polls_and_event_streams_end_gradually_and_close_their_connections(cluster):
    config = b"/v1/config?prefix=shop/&wait=60s&revision=1"
    targets = [
        b"/v1/kv/key?wait=60s&revision=1",
        b"/v1/kv/key?watch",
        config,
        config + b"&format=json",
    ]
    async with members(cluster) as (_, member, _):
        clients = [await member.http_client() for _ in range(CLIENTS)]
        for client, target in zip(clients, itertools.cycle(targets)):
            client.get(target)
        await asyncio.sleep(0.5)
        leaving = member.leave()
        await asyncio.sleep(2.0)

        ended = [client for client in clients if b"server stopped" in client.received]
        assert 18 <= len(ended) <= 22
        assert ended == [client for client in clients if client.is_closed]
        await leaving
        assert {client.received[9:12] for client in clients if client.is_closed} == {b"200", b"503"}


@scenario()
async def test_stop_under_http2_long_polls_fits_in_the_units_timeout(cluster):
    async with members(cluster) as (member, *_):
        channels = [await Channel.connect(member.host) for _ in range(int(RATE * SECONDS_MAX))]
        target = "/v1/config?prefix=shop/&format=json&wait=5m&revision=1"
        fields = {":method": "GET", ":scheme": "http", ":authority": "127.0.0.1", ":path": target}
        flags = frames.END_HEADERS | frames.END_STREAM
        poll = frames.frame(frames.HEADERS, flags, 1, hpack.Encoder().encode(fields.items()))
        for channel in channels:
            channel.transport.write(poll)
        await asyncio.sleep(1.0)
        assert member._server.counters.streams_open == len(channels)
        # These clients ignore GOAWAY, which is the worst case.
        async with asyncio.timeout(SECONDS_MAX + GRACE_SECONDS + 1):
            await member.leave()
            await member.host.running.finish(member._server.stop(GRACE_SECONDS))
        assert not member._server.counters.streams_open


@scenario()
async def test_idle_http_client_gets_one_more_response_instead_of_a_closed_connection(cluster):
    async with members(cluster) as (_, member, _):
        clients = [await member.http_client() for _ in range(CLIENTS)]
        await asyncio.sleep(0.5)
        leaving = member.leave()
        await asyncio.sleep(2.0)
        assert not any(client.is_closed for client in clients)

        for client in clients:
            client.get(b"/v1/kv/missing")
        await asyncio.sleep(0.1)
        assert all(client.received.startswith(b"HTTP/1.1 404") for client in clients)
        staying = [client for client in clients if b"Connection: close" not in client.received]
        assert 18 <= len(staying) <= 22
        staying[0].get(b"/health")
        await leaving
        assert b'{"health":"false","reason":"STOPPING"}' in staying[0].received


@scenario()
async def test_client_with_a_call_in_flight_stays_until_its_turn(cluster):
    async with members(cluster) as (_, member, _):
        clients = [await member.http_client() for _ in range(CLIENTS)]
        for client in clients:
            client.send(b"POST /v3/lease/keepalive HTTP/1.1\r\nHost: 127.0.0.1\r\n")
            client.send(b'Content-Length: 8\r\n\r\n{"ID":1')
        await asyncio.sleep(0.5)
        leaving = member.leave()
        await asyncio.sleep(2.0)
        for client in clients:
            client.send(b"}")
        await leaving
        assert all(client.received.startswith(b"HTTP/1.1 200") for client in clients)
        assert 18 <= sum(client.is_closed for client in clients) <= 22


async def has_left_quickly(member: Member) -> bool:
    leaving = member.leave()
    await asyncio.sleep(0.5)
    has_left = leaving.done()
    await leaving
    return has_left


@scenario()
async def test_few_clients_do_not_delay_the_stop(cluster):
    async with members(cluster) as (_, member, _):
        await member.watchers(FEW)
        assert await has_left_quickly(member)


@scenario(size=1)
async def test_only_member_stops_immediately(cluster):
    async with members(cluster) as (member,):
        await member.watchers(CLIENTS)
        assert await has_left_quickly(member)


@scenario()
async def test_stop_is_quick_once_the_others_are_dead_or_stopping_too(cluster):
    async with members(cluster) as (first, second, third):
        await third.watchers(CLIENTS)
        second.host.kill()
        leaving = third.leave()
        await asyncio.sleep(1.0)
        assert not leaving.done()
        await first.leave()
        await asyncio.sleep(0.5)
        assert leaving.done()


@scenario()
async def test_one_remaining_member_is_enough_to_go_to(cluster):
    async with members(cluster) as (_, other, member):
        await member.watchers(CLIENTS)
        await other.leave()
        assert not await has_left_quickly(member)


@scenario()
async def test_hurry_ends_the_departure(cluster):
    async with members(cluster) as (_, member, _):
        await member.watchers(CLIENTS)
        member.host.cluster.loop.call_later(0.25, member.host.run, member.hurry.set)
        assert await has_left_quickly(member)


async def test_second_signal_asks_to_hurry():
    loop, stop, hurry = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()
    stop_on_signals(loop, stop, hurry)
    try:
        os.kill(os.getpid(), signal.SIGTERM)
        await stop.wait()
        assert not hurry.is_set()
        os.kill(os.getpid(), signal.SIGINT)
        await hurry.wait()
    finally:
        loop.remove_signal_handler(signal.SIGTERM)
        loop.remove_signal_handler(signal.SIGINT)


@pytest.mark.parametrize(
    ("count", "has_tls"),
    [
        *itertools.product([0, FEW_CLIENTS, FEW_CLIENTS + 1, 3_000, 100_000], [False, True]),
        (900, True),
    ],
)
def test_any_number_of_clients_leaves_within_the_limit(count, has_tls):
    async def run(loop):
        began, times = loop.time(), []

        def record():
            times.append(loop.time() - began)

        loop.clock_cost_seconds = 0.0
        await send_away.send_away_gradually([record] * count, has_tls=has_tls)
        paced = max(0, count - FEW_CLIENTS)
        assert len(times) == paced
        rate = send_away.TLS_CLIENTS_PER_SECOND if has_tls else CLIENTS_PER_SECOND
        seconds = min(paced / rate, SECONDS_MAX)
        assert loop.time() - began == pytest.approx(seconds, abs=0.06)
        assert sum(at < seconds / 2 for at in times) == pytest.approx(paced / 2, rel=0.02, abs=1)

    run_virtual(run, 60.0)
