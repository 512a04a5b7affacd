"""The resolver, and the clients that connect through it."""

import asyncio
import contextlib
import os
import socket
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from kvstore import resolver
from kvstore.client.discovery.probe import Probe, run_probe, send_async
from kvstore.client.transport.aio import AsyncTransport
from kvstore.client.transport.sync import Transport
from kvstore.errors import KvError
from kvstore.resolver import REFRESH_SECONDS, RESOLVER, DnsUnavailableError, SlowLookupError
from kvstore.shared.http.blocking_client import BlockingHttpConnection
from kvstore.shared.http.client import Pool
from kvstore.shared.http.exchange import exchange
from kvstore.shared.http.head_parser import HeadCache
from kvstore.shared.http.write_coalescing import Batching
from kvstore.shared.issuers.jwks_fetch import fetch_keys

ONE, TWO, CLOSED = "127.0.0.1", "127.0.0.2", "127.0.0.3"


def test_addresses_survive_an_outage_but_not_a_removal(names):
    names.set("db.test", ONE)
    names.set("db.test")
    assert RESOLVER.resolve("db.test", 1, 60) == [ONE]
    del names.records["db.test"]
    names.refresh("db.test")
    with pytest.raises(socket.gaierror, match=r"cannot resolve db\.test: Name or") as raised:
        RESOLVER.resolve("db.test", 1, 60)
    assert not isinstance(raised.value, DnsUnavailableError)


async def test_slow_lookup_is_shared_outlives_its_callers_and_delays_no_other_name(names):
    gates = [names.hold(f"slow{number}.test", ONE) for number in range(40)]
    for host in [*names.records] * 2:
        with pytest.raises(SlowLookupError, match="DNS timed out"):
            await RESOLVER.resolve_async(host, 1, 0)
    names.records["fast.test"] = (TWO,)
    assert await RESOLVER.resolve_async("fast.test", 1) == [TWO]
    gates[0].set()
    assert await RESOLVER.resolve_async("slow0.test", 1) == [ONE]
    assert names.lookups.count("slow0.test") == 1


def test_known_name_is_refreshed_without_waiting(names):
    names.set("db.test", ONE)
    names.hold("db.test", TWO)
    names.now += REFRESH_SECONDS
    name, awaited = RESOLVER.peek("db.test")
    assert (name.addresses, awaited) == ((ONE,), None)
    assert name.lookup is not None


def test_expired_name_ignores_the_lookup_that_was_already_in_flight(names, monkeypatch):
    monkeypatch.setattr(resolver, "STALE_WAIT_SECONDS", 60)
    names.set("db.test", ONE)
    results = [TWO, ONE]

    def lookup(host: str) -> tuple[str, ...]:
        if results[1:]:
            RESOLVER.expire(host)
        return (results.pop(),)

    monkeypatch.setattr(RESOLVER, "lookup", lookup)
    RESOLVER.expire("db.test")
    assert RESOLVER.resolve("db.test", 1, 240) == [TWO]
    assert RESOLVER.peek("db.test")[1] is None


@pytest.mark.parametrize("dns", ["fails", "hangs"])
def test_moved_port_gets_only_a_later_result_and_other_ports_keep_theirs(names, dns):
    names.set("db.test", ONE)
    names.records["db.test"] = ()
    gate = names.hold("db.test")
    if dns == "fails":
        gate.set()
    RESOLVER.expire("db.test", 80)
    with pytest.raises(resolver.DnsUnavailableError):
        RESOLVER.resolve("db.test", 80, 60 if dns == "fails" else 0.01)
    assert RESOLVER.resolve("db.test", 81, 0.01) == [ONE]
    names.records["db.test"] = (TWO,)
    names.now += resolver.RETRY_SECONDS
    gate.set()
    assert RESOLVER.resolve("db.test", 80, 60) == [TWO]


def test_lookup_is_repeated_only_once(names, monkeypatch):
    def lookup(host: str) -> tuple[str, ...]:
        RESOLVER.expire(host)
        return names.lookup(host)

    names.records["db.test"] = (ONE,)
    monkeypatch.setattr(RESOLVER, "lookup", lookup)
    assert RESOLVER.resolve("db.test", 1, 60) == [ONE]
    assert names.lookups == ["db.test"] * 2


def test_names_and_threads_are_bounded(names, monkeypatch):
    monkeypatch.setattr(resolver, "HOSTS_MAX", 2)
    monkeypatch.setattr(resolver, "THREADS_MAX", 1)
    gate = names.hold("a", ONE)
    names.records.update(b=(ONE,), c=(ONE,))
    for host in "abc":
        with pytest.raises(SlowLookupError):
            RESOLVER.resolve(host, 1, 0.01)
    gate.set()
    RESOLVER.resolve("c", 1, 60)
    assert [RESOLVER.known(host) for host in "abc"] == [(), (ONE,), (ONE,)]


def test_forked_process_does_not_wait_for_its_parents_lookup(names, monkeypatch):
    names.hold("db.test", ONE)
    RESOLVER.peek("db.test")
    monkeypatch.setattr(RESOLVER, "lookup", lambda _: (TWO,))
    monkeypatch.setattr(os, "getpid", lambda: -1)
    assert RESOLVER.resolve("db.test", 1, 30) == [TWO]


class Server(ThreadingHTTPServer):
    requests = 0
    is_frozen = False


class Handler(BaseHTTPRequestHandler):
    """Responds with its own address, unless it is frozen."""

    server: Server
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests += 1
        if self.server.is_frozen:
            self.rfile.read()
            return
        body = self.connection.getsockname()[0].encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    do_POST = do_GET  # noqa: N815 - the name that http.server calls

    def log_message(self, *_):
        pass


@pytest.fixture
def servers():
    if sys.platform != "linux":
        pytest.skip("only Linux has several loopback addresses")
    with contextlib.ExitStack() as stack:
        started, port = [], 0
        for host in (ONE, TWO):
            server = stack.enter_context(Server((host, port), Handler))
            port = server.server_address[1]
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            stack.callback(server.shutdown)
            started.append(server)
        yield started


@pytest.fixture(params=[Transport, AsyncTransport])
async def transport(request, servers):
    port = servers[0].server_address[1]
    transport = request.param([f"http://kv.test:{port}"], 30)
    yield transport
    if closing := transport.close():
        await closing


async def test_client_tries_every_address_and_follows_a_moved_name(names, transport):
    names.set("kv.test", CLOSED, ONE)
    assert await transport.request("/", b"", safe=False) == ONE.encode()
    names.set("kv.test")
    assert await transport.request("/", b"", safe=False) == ONE.encode()
    names.set("kv.test", TWO)
    assert await transport.request("/", b"", safe=False) == TWO.encode()


async def test_client_leaves_a_frozen_address_without_repeating_a_write(names, servers, transport):
    names.set("kv.test", ONE, TWO)
    servers[0].is_frozen = True
    with pytest.raises(KvError, match="may or may not have been applied"):
        await transport.request("/", b"", safe=False, seconds=0.3)
    assert servers[1].requests == 0
    assert await transport.request("/", b"", safe=False) == TWO.encode()


async def test_one_read_fails_over_between_addresses(names, servers, transport):
    names.set("kv.test", ONE, TWO, CLOSED)
    servers[0].is_frozen = True
    assert await transport.request("/", b"", safe=True, seconds=2) == TWO.encode()


async def test_pools_probes_and_fetches_use_the_resolver(names, servers):
    port = servers[0].server_address[1]
    with (
        contextlib.closing(
            Pool("web.test", port, HeadCache(), Batching(asyncio.get_running_loop().call_soon))
        ) as pool,
        contextlib.closing(BlockingHttpConnection("web.test", port, 30)) as blocking,
    ):
        for server in servers:
            address = server.server_address[0]
            names.set("web.test", CLOSED, address)
            assert (await run_probe(Probe("web.test", port, 30), send_async)).fault == ""
            assert (await exchange(pool, "GET", b"GET / HTTP/1.1\r\n", b"", 30))[0] == 200
            assert await fetch_keys(f"http://web.test:{port}/") == address.encode()
            blocking.close_if_moved()
            blocking.request("GET", "/")
            assert blocking.getresponse().read() == address.encode()
            assert server.requests == 3
