"""Many instances of ``kvstore run --file --service --health`` in one process.

Every request comes from the product's asyncio client. Only the supervisor's loop and the supervised
program are replaced, and ``tests/bench/test_run_fleet.py`` compares the calls with a real process.
Each line of input gets one line of JSON with the counters. The line ``reset`` first clears the
longest waits.

The instances share a core and a limit on handshakes, so the generator itself can cost one its
registration. The counters show that: a *gap* is a whole TTL in which an instance sent no renewal,
and it is *queued* if the instance's wait for that limit made it so long.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import gc
import json
import logging
import ssl
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar
from unittest import mock

import uvloop

from kvstore.client import AsyncStore
from kvstore.client.recipes import registry
from kvstore.client.recipes.config_feed import BaseConfigFeed
from kvstore.client.recipes.probe import ProbeResult
from kvstore.client.recipes.turns import Turns
from kvstore.client.transport.aio import AsyncConnection, AsyncEndpoint, AsyncTransport
from kvstore.client.transport.dials import CONNECT_SECONDS
from kvstore.client.transport.json_codec import path_of
from kvstore.client.transport.token import credentials
from kvstore.client.transport.tracker import ClusterTracker, ConnectionSettings
from kvstore.errors import KvError
from kvstore.tools.programs.registration import DRAIN_SECONDS
from kvstore.types import calls

UPTIME_SECONDS: Final = 5.0
"""The default of ``--min-uptime``."""
POLL_SECONDS: Final = 0.25
STARTS_PER_SECOND: Final = 60
STARTING_MAX: Final = 16
"""Few instances connect together, so that a slow machine only prolongs the start."""
HANDSHAKES_MAX: Final = 16
"""Real instances have their own cores. Here, more TLS handshakes would time each other out."""
TLS_GROUP: Final = "prime256v1"
"""P-256. Some systems prefer P-384, whose handshakes cost four to six times as much."""
RENEWAL_PATHS: Final = (path_of(calls.CONFIG_REPORT), path_of(calls.LEASE_KEEP_ALIVE))

T = TypeVar("T")
counters: Final = Counter[str]()


class RenewalGaps:
    """Counts the gaps between one instance's renewals, as they were sent."""

    def __init__(self, ttl: int) -> None:
        self._ttl = ttl
        self._sent_at: float | None = None
        self._queued_seconds = 0.0
        """The wait for the limit on handshakes since then."""

    def on_queued(self, seconds: float) -> None:
        """Record a connection's wait for the limit on handshakes."""
        self._queued_seconds += seconds
        _record_longest("queue ms", seconds)

    def on_sent(self, now: float) -> None:
        """Record that a renewal was written to an open connection."""
        if self._sent_at is not None and (gap := now - self._sent_at) >= self._ttl:
            counters["gaps"] += 1
            counters["queued gaps"] += gap - self._queued_seconds < self._ttl
        self._sent_at, self._queued_seconds = now, 0.0


class CountedConnection(AsyncConnection):
    """Counts requests and WebSocket frames."""

    gaps: RenewalGaps

    async def send(self, path: str, body: bytes, headers: dict[str, str]) -> None:
        counters["messages"] += 1
        if path in RENEWAL_PATHS:
            self.gaps.on_sent(time.monotonic())
        await super().send(path, body, headers)

    def post(self, data: bytes) -> None:
        counters["messages"] += 1
        super().post(data)


@dataclass
class FixedSettings:
    settings: ConnectionSettings

    def reload(self) -> None:
        """Do nothing, because there are no files."""


class HostTransport(AsyncTransport):
    """Connects from a loopback address of its own, because members schedule clients by address."""

    def __init__(
        self,
        number: int,
        urls: Sequence[str],
        context: ssl.SSLContext | None,
        token: str,
        *,
        handshakes: asyncio.Semaphore,
        ttl: int,
    ) -> None:
        super().__init__(urls, 10.0, tls=context)
        self._handshakes = handshakes
        self._gaps = RenewalGaps(ttl)
        self.host = f"127.77.{number // 250}.{1 + number % 250}"
        login = credentials("", "", token, "")
        settings = ConnectionSettings(tuple(urls), context, context, login, is_random=True)
        self.follow(ClusterTracker(FixedSettings(settings)))

    async def reconnect(self, endpoint: AsyncEndpoint, seconds: float) -> AsyncConnection:
        began = time.monotonic()
        try:
            await self._handshakes.acquire()
        finally:
            self._gaps.on_queued(time.monotonic() - began)
        try:
            async with asyncio.timeout(min(seconds, CONNECT_SECONDS)):
                streams = await asyncio.open_connection(
                    endpoint.host, endpoint.port, ssl=endpoint.context, local_addr=(self.host, 0)
                )
        except TimeoutError:
            counters["connect timeouts"] += 1
            raise
        finally:
            self._handshakes.release()
        counters["connections"] += 1
        connection = CountedConnection(*streams, f"{endpoint.host}:{endpoint.port}")
        connection.ip = endpoint.ip = endpoint.host
        connection.gaps = self._gaps
        return connection


async def supervise(
    transport: HostTransport, service: str, ttl: int, starting: asyncio.Semaphore
) -> None:
    """Act as the supervisor of a program that starts instantly, and accepts every change."""
    turns = Turns(service)
    feed = BaseConfigFeed(
        transport,
        ["config/base/", f"config/{service}/"],
        instance=transport.host,
        turns=turns,
        format_name="json",
        may_be_worker=False,
    )

    async def register() -> registry.AsyncRegistration:
        store, address = AsyncStore(transport), f"{transport.host}:1"
        scope = store.register(service, address, ttl=ttl, health="/", on_lost=_count_late)
        return await scope.__aenter__()

    async with starting:
        await _retry(transport, feed.open)
    registration = None
    while view := await feed.next():
        version = view.layers[0][b"version"].decode()
        counters[f"version {version}"] += 1
        if registration is not None:
            while not turns.request():  # noqa: ASYNC110 - the supervisor polls too
                await asyncio.sleep(POLL_SECONDS)
            await _leave(registration)
        turns.take()
        registration = await _retry(transport, register)
        await asyncio.sleep(UPTIME_SECONDS)
        await feed.applied(view)
        turns.release()
        feed.describe(registration.key.partition("/")[2])
        counters[f"runs {version}"] += 1


def _count_late() -> None:
    counters["late"] += 1


async def _leave(registration: registry.AsyncRegistration) -> None:
    if not registration.lost:
        with contextlib.suppress(KvError):
            await registration.leave(DRAIN_SECONDS)
    await registration.__aexit__(None, None, None)


async def _retry(transport: HostTransport, attempt: Callable[[], Awaitable[T]]) -> T:
    while True:
        with contextlib.suppress(KvError):
            return await attempt()
        await asyncio.sleep(transport.jitter(1))


async def _passing(_: object) -> ProbeResult:
    return ProbeResult(200)


async def _measure_lag() -> None:
    while True:
        due = time.monotonic() + POLL_SECONDS
        await asyncio.sleep(POLL_SECONDS)
        _record_longest("lag ms", time.monotonic() - due)


def _record_longest(name: str, seconds: float) -> None:
    counters[name] = max(counters[name], int(1000 * seconds))


def _print_counters() -> None:
    line = sys.stdin.readline()
    if not line:
        sys.exit()
    if line.strip() == "reset":
        counters["lag ms"] = counters["queue ms"] = 0
    print(json.dumps(counters), flush=True)


async def main(options: argparse.Namespace, tokens: Sequence[str]) -> None:
    """Start the instances at a steady rate, and run until the input ends."""
    context = ssl.create_default_context(cafile=options.ca) if options.ca else None
    if context is not None:
        context.set_ecdh_curve(TLS_GROUP)
    starting = asyncio.Semaphore(STARTING_MAX)
    handshakes = asyncio.Semaphore(options.handshakes)
    asyncio.get_running_loop().add_reader(sys.stdin, _print_counters)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(_measure_lag())
        for number in range(options.instances):
            service = number % len(tokens)
            transport = HostTransport(
                number,
                options.urls,
                context,
                tokens[service],
                handshakes=handshakes,
                ttl=options.ttl,
            )
            tasks.create_task(supervise(transport, f"s{service}", options.ttl, starting))
            await asyncio.sleep(1 / STARTS_PER_SECOND)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("urls", nargs="+")
    parser.add_argument("--instances", type=int, default=1)
    parser.add_argument("--ttl", type=int, default=10)
    parser.add_argument("--handshakes", type=int, default=HANDSHAKES_MAX)
    parser.add_argument("--ca")
    parser.add_argument("--tokens", type=Path, help="a file with one token for each service")
    given = parser.parse_args()
    logging.disable(logging.WARNING)
    # A full collection would pause all instances together.
    gc.disable()
    with mock.patch.object(registry, "send_async", _passing):
        uvloop.run(main(given, given.tokens.read_text().split() if given.tokens else [""]))
