"""One bad caller does not hurt the others: real servers behind the gateway, and behind nginx.

Each test prints its results for both; ``pytest -s`` shows them.
"""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, ExitStack, closing
from pathlib import Path
from typing import Final

import grpc.aio
import pytest

from kvstore.cli.serve.processes import port_is_free
from kvstore.client import Store, connect
from kvstore.client.discovery.gateway_status import gateways
from kvstore.client.lowlevel import run
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import Foreground
from tests.e2e.nginx import NEEDS_NGINX, Proxy
from tests.e2e.processes import Program, wait_for
from tests.kvstore.gateway.messages import Message, call_http1

pytestmark = [pytest.mark.e2e, pytest.mark.long, NEEDS_NGINX]

WAIT_SECONDS: Final = 60.0
CALLS: Final = 20
SLOW_READERS: Final = 60
WORKERS: Final = 2
WORK_SECONDS: Final = 0.4
DOWNLOAD_BYTES: Final = 30_000_000
OVERLOAD: Final = 1.4
OVERLOAD_SECONDS: Final = 8
CLIENT_TIMEOUT_SECONDS: Final = 2

FASTAPI_APP: Final = """
from fastapi import FastAPI

app = FastAPI()

@app.get("/broken")
async def broken():
    raise RuntimeError("a bug in one endpoint")

@app.post("/orders")
async def order(item: dict):
    return item
"""
WSGI_APP: Final = f"""
import time

def app(environ, start_response):
    size = len(environ["wsgi.input"].read())
    if environ["PATH_INFO"] == "/work":
        time.sleep({WORK_SECONDS})
    body = bytes({DOWNLOAD_BYTES}) if environ["PATH_INFO"] == "/export" else str(size).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""


class Site:
    """Starts servers, and puts them behind a gateway or nginx.

    Attributes:
        port: The gateway's port.
    """

    def __init__(self, db: Store, port: int, directory: Path, stack: ExitStack) -> None:
        self._db = db
        self.port = port
        self._directory = directory
        self._stack = stack

    def serve(self, source: str, *arguments: str) -> tuple[int, Program]:
        """Run a Python server on a free port, which replaces ``{port}`` in its arguments."""
        [port] = free_ports(1)
        (self._directory / "application.py").write_text(source)
        command = ["env", f"--chdir={self._directory}", sys.executable, "-m"]
        command += [each.format(port=port) for each in (*arguments, "application:app")]
        program = Program(arguments[0], command, self._directory / f"{port}.log")
        program.start()
        self._stack.callback(program.stop)
        wait_for(f"{arguments[0]} listens", lambda: not port_is_free(HOST, port), WAIT_SECONDS)
        return port, program

    def gunicorn(self) -> int:
        """Run gunicorn with its default, synchronous workers, and return its port."""
        options = ("--no-control-socket", f"--workers={WORKERS}", f"--bind={HOST}:{{port}}")
        port, program = self.serve(WSGI_APP, "gunicorn", *options)
        wait_for(
            "the workers start",
            lambda: program.output().count("Booting worker") == WORKERS,
            WAIT_SECONDS,
        )
        return port

    def register(self, service: str, port: int, route: str = "", **fields: object) -> None:
        """Register an instance and its route, and wait until the gateway has both."""
        documents = {
            f"services/{service}/1": json.dumps({"address": f"{HOST}:{port}", **fields}),
            f"gateway/routes/{service}": f"host: {service}\nservice: {service}\n{route}",
        }
        revisions = {key: self._db.put(key, value) for key, value in documents.items()}

        def is_applied() -> bool:
            running, _ = run(gateways(self._db.transport))
            return bool(running) and all(
                each.has_applied(*write) for each in running for write in revisions.items()
            )

        wait_for("the gateway has the service", is_applied, WAIT_SECONDS)

    def nginx(self, port: int, scheme: str = "http", options: str = "") -> int:
        """Run nginx with its default settings in front of a server, and return its port."""
        upstream = f"server {HOST}:{port} {options};"
        proxy = Proxy(self._directory / "nginx", f"{scheme}://backend", upstream=upstream)
        self._stack.callback(proxy.discard)
        proxy.start()
        return int(proxy.url.rpartition(":")[2])


@pytest.fixture(scope="module")
def gateway(
    shared_cluster_of_module: Cluster, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Store, int]]:
    """Provide a store and the port of its gateway."""
    [port] = free_ports(1)
    urls = shared_cluster_of_module.urls
    with connect(urls) as db:
        options = ["gateway", "--workers=1", f"--listen={HOST}:{port}"]
        environ = {"KVSTORE_ENDPOINTS": ",".join(urls)}
        process = Foreground(options, tmp_path_factory.mktemp("gateway") / "log", environ=environ)
        try:
            wait_for("a gateway", lambda: not port_is_free(HOST, port), WAIT_SECONDS)
            yield db, port
        finally:
            process.discard()


@pytest.fixture
def site(gateway: tuple[Store, int], tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(*gateway, tmp_path, stack)


async def succeeds(
    port: int, host: str, start: bytes, body: bytes = b"", seconds: float = 10
) -> bool:
    """Send a request on a new connection, and return whether it gets 200 in time."""
    headers = [
        (b"host", host.encode()),
        (b"content-type", b"application/json"),
        (b"content-length", b"%d" % len(body)),
    ]
    try:
        async with asyncio.timeout(seconds):
            return (await call_http1(port, Message(start, headers, body))).start == b"200"
    except OSError, asyncio.IncompleteReadError:
        return False


def report(situation: str, ours: list[bool], theirs: list[bool]) -> None:
    print(  # noqa: T201 - the comparison is for the reader
        f"{situation}: {sum(ours)} of {len(ours)} succeeded behind the gateway, "
        f"{sum(theirs)} of {len(theirs)} behind nginx"
    )


class Reports:
    """A gRPC service with an endless stream and a small call."""

    def __init__(self) -> None:
        self.messages = 0

    async def export(self, request: bytes, context: object) -> AsyncIterator[bytes]:
        del request, context
        while True:
            self.messages += 1
            yield bytes(65536)

    async def get(self, request: bytes, context: object) -> bytes:
        del context
        return request

    async def blocked(self) -> None:
        """Wait until flow control has stopped all streams."""
        before = -1
        while before != self.messages:
            before = self.messages
            await asyncio.sleep(0.5)


async def test_slow_grpc_readers_do_not_block_small_calls(site: Site) -> None:
    def channel(port: int) -> grpc.aio.Channel:
        options = {
            "grpc.default_authority": "reports",
            "grpc.enable_http_proxy": 0,
            # Each channel has its own connection, and a small window.
            "grpc.use_local_subchannel_pool": 1,
            "grpc.http2.bdp_probe": 0,
        }
        return grpc.aio.insecure_channel(f"{HOST}:{port}", list(options.items()))

    async def small_calls(port: int) -> list[bool]:
        async with AsyncExitStack() as stack:
            other, *readers = [
                await stack.enter_async_context(channel(port)) for _ in range(SLOW_READERS + 1)
            ]
            exports = [each.unary_stream("/shop.Reports/Export")(b"") for each in readers]
            for each in exports:
                await asyncio.wait_for(each.read(), WAIT_SECONDS)
            await reports.blocked()
            calls = [other.unary_unary("/shop.Reports/Get")(b"a", timeout=20) for _ in range(CALLS)]
            results = [await each.code() is grpc.StatusCode.OK for each in calls]
            assert not any(each.done() for each in exports), "a slow reader was canceled"
            return results

    reports, server = Reports(), grpc.aio.server()
    handlers = {
        "Export": grpc.unary_stream_rpc_method_handler(reports.export),
        "Get": grpc.unary_unary_rpc_method_handler(reports.get),
    }
    server.add_generic_rpc_handlers(
        [grpc.method_handlers_generic_handler("shop.Reports", handlers)]
    )
    port = server.add_insecure_port(f"{HOST}:0")
    await server.start()
    try:
        await asyncio.to_thread(site.register, "reports", port, protocol="grpc")
        ours, theirs = await small_calls(site.port), await small_calls(site.nginx(port, "grpc"))
    finally:
        await server.stop(0)
    report("slow gRPC readers", ours, theirs)
    assert all(ours)


def test_exception_in_one_endpoint_does_not_fail_other_posts(site: Site) -> None:
    async def orders(port: int) -> list[bool]:
        results = []
        for _ in range(CALLS):
            assert not await succeeds(port, "orders", b"GET /broken")
            results.append(await succeeds(port, "orders", b"POST /orders", b"{}"))
        return results

    port, uvicorn = site.serve(FASTAPI_APP, "uvicorn", f"--host={HOST}", "--port={port}")
    site.register("orders", port)
    ours, theirs = asyncio.run(orders(site.port)), asyncio.run(orders(site.nginx(port)))
    report("a FastAPI endpoint raises", ours, theirs)
    assert "a bug in one endpoint" in uvicorn.output()
    assert all(ours)


def test_slow_uploads_do_not_occupy_the_workers(site: Site) -> None:
    async def pages(port: int) -> list[bool]:
        head = b"POST / HTTP/1.1\r\nHost: uploads\r\nContent-Length: 200001\r\n\r\n"
        with ExitStack() as stack:
            uploads = [await asyncio.open_connection(HOST, port) for _ in range(WORKERS)]
            for _, writer in uploads:
                stack.enter_context(closing(writer)).write(head + bytes(200_000))
                await writer.drain()
            results = [await succeeds(port, "uploads", b"GET /") for _ in range(CALLS)]
            for reader, writer in uploads:
                writer.write(b"!")
                await asyncio.wait_for(reader.readuntil(b"\r\n\r\n200001"), WAIT_SECONDS)
        return results

    port = site.gunicorn()
    site.register("uploads", port, "buffer: true", metadata={"max_requests": str(WORKERS)})
    ours, theirs = asyncio.run(pages(site.port)), asyncio.run(pages(site.nginx(port)))
    report("slow uploads to gunicorn", ours, theirs)
    assert all(ours)


def test_slow_downloads_do_not_occupy_the_workers(site: Site) -> None:
    async def pages(port: int) -> list[bool]:
        head = b"GET /export HTTP/1.1\r\nHost: downloads\r\n\r\n"
        with ExitStack() as stack:
            downloads = [await asyncio.open_connection(HOST, port) for _ in range(WORKERS)]
            for reader, writer in downloads:
                stack.enter_context(closing(writer)).write(head)
                await reader.readuntil(b"\r\n\r\n")
            results = [await succeeds(port, "downloads", b"GET /") for _ in range(CALLS)]
            for reader, _ in downloads:
                await asyncio.wait_for(reader.readexactly(DOWNLOAD_BYTES), WAIT_SECONDS)
        return results

    port = site.gunicorn()
    site.register("downloads", port, "buffer: true", metadata={"max_requests": str(WORKERS)})
    ours, theirs = asyncio.run(pages(site.port)), asyncio.run(pages(site.nginx(port)))
    report("slow downloads from gunicorn", ours, theirs)
    assert all(ours)


def test_overload_leaves_as_many_successes_as_behind_nginx(site: Site) -> None:
    rate = OVERLOAD * WORKERS / WORK_SECONDS

    async def load(port: int) -> list[bool]:
        async def request(number: int) -> bool:
            await asyncio.sleep(number / rate)
            return await succeeds(port, "busy", b"GET /work", seconds=CLIENT_TIMEOUT_SECONDS)

        assert await succeeds(port, "busy", b"GET /")
        return await asyncio.gather(*map(request, range(round(rate * OVERLOAD_SECONDS))))

    async def both(*ports: int) -> list[list[bool]]:
        # At the same time, so that other work on the machine slows down both alike.
        return await asyncio.gather(*map(load, ports))

    site.register("busy", site.gunicorn(), "buffer: true", metadata={"max_requests": str(WORKERS)})
    nginx = site.nginx(site.gunicorn(), options=f"max_conns={WORKERS}")
    ours, theirs = asyncio.run(both(site.port, nginx))
    report("overloaded gunicorn", ours, theirs)
    assert 0 < sum(theirs) <= sum(ours) < len(ours)
