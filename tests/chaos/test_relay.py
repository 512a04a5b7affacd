"""The relay delivers all data in order under any network conditions."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import pytest

from tests.chaos.relay import HEALTHY, NetworkConditions, Path, Relay
from tests.e2e.cluster import HOST, free_ports

pytestmark = pytest.mark.e2e

HEAD: Final = b"GET /raft HTTP/1.1\r\nKvstore-From: a1\r\nKvstore-To: b2\r\n\r\n"
BULK: Final = random.Random(3).randbytes(300_000)
SECONDS: Final = 20.0


@asynccontextmanager
async def linked() -> AsyncIterator[tuple[Relay, asyncio.StreamReader, asyncio.StreamWriter]]:
    """Connect ``one`` to ``two``, an echo server, through a relay."""
    echoing: list[asyncio.StreamWriter] = []

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        echoing.append(writer)
        with suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)
                await writer.drain()
        writer.close()

    front, back = free_ports(2)
    relay = Relay(1)
    server = await asyncio.start_server(echo, HOST, back)
    await relay.name(0xA1, "one")
    await relay.open("two", (HOST, front), (HOST, back))
    reader, writer = await asyncio.open_connection(HOST, front)
    try:
        yield relay, reader, writer
    finally:
        writer.close()
        for one in echoing:
            one.close()
        for each in (server, *relay.servers):
            each.close()


@pytest.mark.parametrize(
    "conditions",
    [
        HEALTHY,
        NetworkConditions(late=0.2, delay_seconds=(0.2, 0.6)),
        NetworkConditions(delay_seconds=(0.01, 0.01)),
        NetworkConditions(bytes_per_second=3e6),
    ],
)
async def test_data_arrives_complete_and_in_order(conditions: NetworkConditions) -> None:
    async with linked() as (relay, reader, writer):
        relay.path("one", "two").set(conditions)
        writer.write(HEAD + BULK)
        responded = await asyncio.wait_for(reader.readexactly(len(HEAD + BULK)), SECONDS)
        assert responded == HEAD + BULK


@pytest.mark.parametrize(("source", "target"), [("one", "two"), ("two", "one")])
async def test_blocked_direction_holds_data_until_reopened(source: str, target: str) -> None:
    async with linked() as (relay, reader, writer):
        writer.write(HEAD)
        await asyncio.wait_for(reader.readexactly(len(HEAD)), SECONDS)
        await relay.set([(source, target)], NetworkConditions(blocked=True))
        writer.write(b"late")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reader.readexactly(4), 0.1)
        await relay.set([(source, target)], HEALTHY)
        assert await asyncio.wait_for(reader.readexactly(4), SECONDS) == b"late"


async def test_blocked_direction_prevents_connections() -> None:
    async with linked() as (relay, reader, writer):
        await relay.set([("one", "two")], NetworkConditions(blocked=True))
        writer.write(HEAD)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reader.readexactly(1), 0.1)
        await relay.set([("one", "two")], HEALTHY)
        assert await asyncio.wait_for(reader.readexactly(len(HEAD)), SECONDS) == HEAD


async def test_cut_connection_closes_on_both_sides() -> None:
    async with linked() as (relay, reader, writer):
        writer.write(HEAD)
        await asyncio.wait_for(reader.readexactly(len(HEAD)), SECONDS)
        assert await relay.cut([("two", "one")]) == 1
        with suppress(ConnectionError):
            assert await asyncio.wait_for(reader.read(), SECONDS) == b""


def test_lost_packets_are_delayed_without_reordering() -> None:
    path = Path(random.Random(7))
    path.set(NetworkConditions(late=0.5, delay_seconds=(0.0, 0.6)))
    arrivals = [0.0]
    for number in range(200):
        arrivals.append(path.due(number / 100, arrivals[-1], 100))
    assert arrivals == sorted(arrivals)
    assert max(at - number / 100 for number, at in enumerate(arrivals[1:])) > 0.2


async def test_affected_traffic_is_counted() -> None:
    async with linked() as (relay, reader, writer):
        writer.write(HEAD)
        await asyncio.wait_for(reader.readexactly(len(HEAD)), SECONDS)
        await relay.set([("one", "two")], NetworkConditions(blocked=True))
        # An idle path is not affected.
        assert await relay.felt([("one", "two")]) == 0
        writer.write(b"late")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reader.readexactly(4), 0.1)
        assert await relay.felt([("one", "two")]) == 1
        assert await relay.felt([("two", "one")]) == 0
        await relay.set([("one", "two")], HEALTHY)
        await asyncio.wait_for(reader.readexactly(4), SECONDS)
        # The count survives healing and resets at the next fault.
        assert await relay.felt([("one", "two")]) == 1
        await relay.set([("one", "two")], NetworkConditions(delay_seconds=(0.001, 0.001)))
        assert await relay.felt([("one", "two")]) == 0


@pytest.mark.parametrize(
    ("conditions", "counted"),
    [
        (HEALTHY, False),
        (NetworkConditions(late=1e-12, delay_seconds=(0.2, 0.6)), False),
        (NetworkConditions(delay_seconds=(0.01, 0.01)), True),
        (NetworkConditions(bytes_per_second=1e6), True),
    ],
)
def test_conditions_count_only_when_they_affect_traffic(
    conditions: NetworkConditions, *, counted: bool
) -> None:
    path = Path(random.Random(1))
    path.set(conditions)
    path.due(1.0, 0.0, 1000)
    assert bool(path.felt) == counted
