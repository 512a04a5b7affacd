"""Tests that replacing all instances of a service under load fails no request."""

import asyncio
import signal
import sys
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from kvstore.cli.serve.processes import port_is_free
from kvstore.client import connect
from kvstore.gateway.proxy.websocket import SERVICE_RESTART
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import Foreground
from tests.e2e.conftest import Record
from tests.e2e.processes import wait_for
from tests.support.length import only_release

pytestmark = pytest.mark.e2e

SERVICE = "rolled"
CLIENTS = 4
"""Per kind and gateway."""
WAIT_SECONDS = 30.0

PROGRAM = """
import asyncio, sys

async def serve(reader, writer):
    try:
        while True:
            head = await reader.readuntil(b"\\r\\n\\r\\n")
            if b"upgrade: websocket" in head.lower():
                writer.write(b"HTTP/1.1 101 S\\r\\nConnection: Upgrade\\r\\n"
                             b"Upgrade: websocket\\r\\n\\r\\n\\x81\\x05hello")
                await reader.readexactly(8)
                return
            if head.startswith(b"GET /events"):
                writer.write(b"HTTP/1.1 200 OK\\r\\nContent-Type: text/event-stream\\r\\n"
                             b"Transfer-Encoding: chunked\\r\\n\\r\\n")
                while not writer.is_closing():
                    writer.write(b"9\\r\\ndata: a\\n\\n\\r\\n")
                    await writer.drain()
                    await asyncio.sleep(0.05)
                return
            await reader.readexactly(4 * head.startswith(b"POST"))
            await asyncio.sleep(0.02)
            writer.write(b"HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\nok")
    except (asyncio.IncompleteReadError, ConnectionError):
        pass
    finally:
        writer.close()

async def main():
    async with await asyncio.start_server(serve, "127.0.0.1", int(sys.argv[1])) as server:
        await server.serve_forever()

asyncio.run(main())
"""
"""The program exits immediately on SIGTERM, even in the middle of a request."""


class Load:
    """Clients that send requests continuously."""

    def __init__(self, ports: list[int]) -> None:
        self.responses = 0
        self.restarts = 0
        self.streams = 0
        self.opened = 0
        """WebSockets and event streams that an instance has accepted."""
        self.of_each_kind = len(ports) * CLIENTS
        self.should_stop = False
        self._ports = ports

    def is_listening(self) -> bool:
        """Return whether the gateways are listening. They hold requests until services load."""
        return not any(port_is_free("127.0.0.1", port) for port in self._ports)

    async def run(self) -> None:
        """Send requests until ``should_stop`` is set, raising on the first failure."""
        async with asyncio.TaskGroup() as group:
            for port in self._ports * CLIENTS:
                group.create_task(self._send_requests(port))
                group.create_task(self._listen(port))
                group.create_task(self._read_events(port))

    async def _send_requests(self, port: int) -> None:
        """Send sequential requests on one connection."""
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        host = f"Host: {SERVICE}\r\n".encode()
        while not self.should_stop:
            for request in (
                b"GET / HTTP/1.1\r\n%b\r\n" % host,
                b"POST / HTTP/1.1\r\n%bContent-Length: 4\r\n\r\nbody" % host,
            ):
                writer.write(request)
                head = await reader.readuntil(b"\r\n\r\n")
                assert head.startswith(b"HTTP/1.1 200"), head + await reader.read(1000)
                await reader.readexactly(2)
                self.responses += 1
        writer.close()

    async def _listen(self, port: int) -> None:
        """Hold a WebSocket open, reconnecting when the gateway closes it."""
        while not self.should_stop:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            upgrade = b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
            writer.write(b"GET / HTTP/1.1\r\nHost: %b\r\n%b\r\n" % (SERVICE.encode(), upgrade))
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 101")
            assert await reader.readexactly(7) == b"\x81\x05hello"
            self.opened += 1
            while not self.should_stop:
                try:
                    async with asyncio.timeout(0.1):
                        end = await reader.readexactly(4)
                except TimeoutError:
                    continue
                assert end == SERVICE_RESTART
                # Echo the frame with an all-zero mask, because client frames must be masked.
                writer.write(b"\x88\x82" + bytes(4) + end[2:])
                assert await reader.read() == b""
                self.restarts += 1
                break
            writer.close()

    async def _read_events(self, port: int) -> None:
        """Read server-sent events, reconnecting when the response ends cleanly."""
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        while not self.should_stop:
            writer.write(b"GET /events HTTP/1.1\r\nHost: %b\r\n\r\n" % SERVICE.encode())
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
            self.opened += 1
            while not self.should_stop:
                size = int(await reader.readline(), 16)
                assert await reader.readexactly(size + 2) == b"data: a\n\n" * (size // 9) + b"\r\n"
                if not size:
                    self.streams += 1
                    break
        writer.close()


@pytest.fixture
def started(tmp_path: Path) -> Iterator[list[Foreground]]:
    programs: list[Foreground] = []
    yield programs
    for each in programs:
        each.discard()


@pytest.mark.parametrize("count", [8, *only_release([1])])
@pytest.mark.long
async def test_rollout_fails_no_request(
    shared_cluster: Cluster,
    started: list[Foreground],
    tmp_path: Path,
    record_property: Record,
    count: int,
) -> None:
    environ = {"KVSTORE_ENDPOINTS": ",".join(shared_cluster.urls)}
    ports = free_ports(4 + count)

    def start(name: str, *arguments: str) -> Foreground:
        started.append(Foreground(arguments, tmp_path / name, environ=environ))
        return started[-1]

    def start_instance(port: int) -> Foreground:
        options = [f"--name={SERVICE}", f"--address=127.0.0.1:{port}", "--when-ready"]
        program = [sys.executable, "-c", PROGRAM, str(port)]
        return start(f"instance{port}", "service", "register", *options, "--", *program)

    async def wait_listed(*ports: int) -> None:
        def are_listed() -> bool:
            addresses = {each.address for each in db.instances(SERVICE)}
            return addresses >= {f"127.0.0.1:{port}" for port in ports}

        await asyncio.to_thread(wait_for, "instances are listed", are_listed, WAIT_SECONDS)

    # Gateways pick instances at random, so run only the first until it has every stream.
    running = [start_instance(ports[2])]
    with connect(shared_cluster.urls) as db:
        await wait_listed(ports[2])
        # A gateway started now sees the instance on its first read.
        for port in ports[:2]:
            start(f"gateway{port}", "gateway", "--workers=1", f"--listen=127.0.0.1:{port}")
        load = Load(ports[:2])
        await asyncio.to_thread(wait_for, "gateways listen", load.is_listening, WAIT_SECONDS)
        load_task = asyncio.create_task(load.run())
        await asyncio.to_thread(
            wait_for,
            "all streams are open",
            lambda: load.opened == 2 * load.of_each_kind,
            WAIT_SECONDS,
        )
        running.append(start_instance(ports[3]))
        for kept, port in pairwise(ports[3:]):
            former = running.pop(0)
            running.append(start_instance(port))
            await wait_listed(kept, port)
            if load_task.done():
                await load_task  # Propagate the failure.
            before = load.responses
            assert await asyncio.to_thread(former.end, signal.SIGTERM) == 128 + signal.SIGTERM
            assert former.output() == ""
            assert load.responses > before
    load.should_stop = True
    await load_task
    assert load.restarts >= load.of_each_kind
    assert load.streams >= load.of_each_kind
    streams = f"{load.restarts} WebSockets and {load.streams} streams of events"
    record_property("rollout", f"{load.responses} responses, {streams}, no failure")
