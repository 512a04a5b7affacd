"""Tests for listeners on both event loops: socket files, shared ports and descriptor limits."""

import asyncio
import contextlib
import errno
import os
import select
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from kvstore.client import Tls
from kvstore.gateway.listeners import for_each_process, open_sockets
from kvstore.member.api.grpc.handlers import Handlers
from kvstore.member.api.limits import ApiLimits
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.member.node.transport.handshake import Handshake
from kvstore.member.node.transport.tls import connect
from kvstore.member.server.renewals import is_renewal
from kvstore.member.server.server import ClientServer
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.shared.http import listener as listener_module
from kvstore.shared.http.h2 import frames
from kvstore.shared.http.h2.hpack_encode import field
from kvstore.shared.http.intake import Intake, Priority
from kvstore.shared.http.listener import Listener, open_listeners
from kvstore.shared.http.sockets import KEEPALIVE_IDLE_SECONDS
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.util.time_slicing import CountedBudget
from tests.e2e.cluster import free_ports
from tests.e2e.sockets import SECONDS, RecordingLimit, listening
from tests.kvstore.member.api.fake_service import FakeService
from tests.support.certificates import Authority
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops


@pytest.fixture(autouse=True)
def short_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Socket paths are limited to about 100 characters, so use relative ones.
    monkeypatch.chdir(tmp_path)


def is_file(name: str, *, of: str = "") -> bool:
    """Return whether a file exists, with the content ``of`` if given."""
    path = Path(name)
    return path.exists() and (not of or path.read_text() == of)


def write(name: str, text: str) -> None:
    Path(name).write_text(text)


async def echo(opening: Any) -> bytes:
    async with asyncio.timeout(SECONDS):
        reader, writer = await opening
        writer.write(b"hello")
        reply: bytes = await reader.read(100)
        writer.close()
        return reply


async def test_http_and_https_on_one_port_are_detected_by_first_byte(tmp_path):
    authority = Authority(tmp_path)
    cert, key = authority.pair("server")
    settings = TlsSettings(port="client", cert_file=cert, key_file=key)
    (number,) = free_ports(1)
    urls = [f"{scheme}://127.0.0.1:{number}" for scheme in ("http", "https")]
    context = Tls(ca_file=authority.file).context()
    limit = RecordingLimit()
    async with listening(limit, *urls, "unixs://file", tls=Port(settings, urls)):
        assert await echo(asyncio.open_connection("127.0.0.1", number)) == b"hello"
        secure = asyncio.open_connection("127.0.0.1", number, ssl=context)
        assert await echo(secure) == b"hello"
        opening = asyncio.open_unix_connection("file", ssl=context, server_hostname="localhost")
        assert await echo(opening) == b"hello"
        # Connect the way a peer does.
        port = Port(msgspec.structs.replace(settings, trusted_ca_file=authority.file), urls)
        for url in (urls[1].replace("127.0.0.1", "localhost"), "unixs://file"):
            dialled = Handshake(client=True, on_head=print, on_lost=print)
            await connect(dialled, url, port)
            dialled.drop()
        # A silent client does not block the listener's shutdown.
        _, silent = await asyncio.open_connection("127.0.0.1", number)
        await until(lambda: limit.open == 1)
        silent.close()
    assert limit.open == 0


async def test_stale_socket_file_is_replaced_but_live_one_is_not():
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind("file")
    assert is_file("file")
    async with listening(RecordingLimit(), "unix://file"):
        assert await echo(asyncio.open_unix_connection("file")) == b"hello"
        with pytest.raises(OSError, match="the Unix socket file: another process is listening"):
            await open_listeners(["unix://file"], asyncio.Protocol, RecordingLimit(), None)
        assert await echo(asyncio.open_unix_connection("file")) == b"hello"
    assert not is_file("file")


async def test_regular_file_or_successor_socket_is_not_removed():
    write("notes", "mine")
    with pytest.raises(OSError, match="the Unix socket notes: the file exists and is not a socket"):
        await open_listeners(["unix://notes"], asyncio.Protocol, RecordingLimit(), None)
    assert is_file("notes", of="mine")
    async with listening(RecordingLimit(), "unix://file"):
        os.unlink("file")
        async with listening(RecordingLimit(), "unix://file"):
            pass
        write("file", "another's")
    assert is_file("file", of="another's")


needs_ipv6 = pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="IPv6 is disabled")


@needs_ipv6
@pytest.mark.parametrize(
    "hosts",
    [["0.0.0.0"], ["[::]"], ["[::]", "0.0.0.0"], ["0.0.0.0", "[::1]"], ["[::]", "127.0.0.1"]],
)
async def test_a_wildcard_serves_both_ip_families(hosts, caplog):
    (number,) = free_ports(1)
    async with listening(RecordingLimit(), *(f"http://{host}:{number}" for host in hosts)):
        for host in ("127.0.0.1", "::1"):
            assert await echo(asyncio.open_connection(host, number)) == b"hello"
    assert caplog.messages == []


@needs_ipv6
async def test_a_wildcard_warns_when_another_program_has_the_other_family(caplog):
    (number,) = free_ports(1)
    with socket.create_server(("::1", number), family=socket.AF_INET6):
        async with listening(RecordingLimit(), f"http://0.0.0.0:{number}"):
            assert await echo(asyncio.open_connection("127.0.0.1", number)) == b"hello"
    assert caplog.messages == [
        f"port {number} is served on 0.0.0.0 but not on :: (Address already in use)"
    ]


@needs_ipv6
@pytest.mark.parametrize("address", ["0.0.0.0:0", "[::]:0", ":0"])
def test_gateway_workers_see_plain_client_addresses_of_both_families(address):
    workers = for_each_process(open_sockets("--listen", [address], None), 2)
    sockets = [each for worker in workers for each in worker.plain]
    (port,) = {each.getsockname()[1] for each in sockets}
    for host in ("127.0.0.1", "::1"):
        with socket.create_connection((host, port)):
            (ready,), _, _ = select.select(sockets, [], [], 10)
            accepted, client = ready.accept()
            accepted.close()
        assert client[0] == host
    for worker in workers:
        worker.close()


async def test_tcp_keepalive_is_enabled():
    options: list[Any] = []

    class Inspector(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            options.append(transport.get_extra_info("socket"))

    listener = Listener(Inspector, RecordingLimit())
    await listener.open(("127.0.0.1", 0))
    _, writer = await asyncio.open_connection(*listener.sockets[0].getsockname())
    await until(lambda: bool(options))
    assert options[0].getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    idle_seconds = options[0].getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
    assert idle_seconds == KEEPALIVE_IDLE_SECONDS
    writer.close()
    listener.close()


async def test_listener_out_of_descriptors_backs_off_and_logs_once(monkeypatch, caplog):
    tried = 0
    accept = socket.socket.accept

    def fail_thrice(listening: socket.socket) -> Any:
        nonlocal tried
        tried += 1
        if tried <= 3:
            raise OSError(errno.EMFILE, "Too many open files")
        return accept(listening)

    monkeypatch.setattr(listener_module, "ACCEPT_RETRY_SECONDS", 0.05)
    monkeypatch.setattr(socket.socket, "accept", fail_thrice)
    async with listening(RecordingLimit(), "unix://file"):
        assert await echo(asyncio.open_unix_connection("file")) == b"hello"
    # One accept succeeds, and the next finds no pending connection.
    assert tried == 5
    assert [record.getMessage() for record in caplog.records] == [
        "cannot accept connections, retrying: Too many open files"
    ]


async def test_waiting_connection_of_a_departed_client_is_dropped_unless_it_renews(monkeypatch):
    monkeypatch.setattr(listener_module, "DEPARTED_SECONDS", 0.0)
    received = []

    class Recorder(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            received.append(data)

    loop = asyncio.get_running_loop()
    intake = Intake(loop, loop.time)
    intake.is_http_renewal = is_renewal
    listener = Listener(Recorder, RecordingLimit(), intake=intake)
    await listener.open("socket")
    heartbeat = b"PUT /v1/services/web/1?zone=a&ttl=30s HTTP/1.1\r\n\r\n"
    keep_alive = b"POST /v3/lease/keepalive HTTP/1.1\r\n\r\n"
    for request in (b"PUT /v1/kv/ttl=1 HTTP/1.1\r\n\r\n", heartbeat, keep_alive):
        with socket.socket(socket.AF_UNIX) as client:
            client.connect("socket")
            client.sendall(request)
    await until(lambda: len(received) == 2)
    assert sorted(received) == [keep_alive, heartbeat]
    listener.close()
    await listener.wait_closed()


class WaitingClients:
    """A listener whose intake opens no connection, and raw clients that have begun to dial."""

    def __init__(self, stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(listener_module, "DEPARTED_SECONDS", 0.0)
        monkeypatch.setattr(listener_module, "SWEEP_SECONDS", 0.01)
        monkeypatch.setattr(Intake, "_may_open", lambda _: False)
        loop = asyncio.get_running_loop()
        self._stack = stack
        self.intake, self.limit = Intake(loop, loop.time), RecordingLimit(20)
        self.listener = Listener(asyncio.Protocol, self.limit, intake=self.intake)
        stack.callback(self.listener.close)

    def dial(self) -> socket.socket:
        client = self._stack.enter_context(socket.socket(socket.AF_UNIX))
        client.connect("socket")
        client.sendall(b"\x16 unread")
        return client


@pytest.fixture
async def waiting(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[WaitingClients]:
    with contextlib.ExitStack() as stack:
        clients = WaitingClients(stack, monkeypatch)
        await clients.listener.open("socket")
        yield clients


@pytest.mark.skipif(not hasattr(select, "POLLRDHUP"), reason="only Linux reports a half-close")
async def test_abandoned_dials_are_dropped_before_their_turn(waiting):
    clients = [waiting.dial() for _ in range(10)]
    await until(lambda: waiting.limit.open == 10)
    for client in clients[1:]:
        client.close()
    await until(lambda: waiting.intake.dropped_total == 9)
    assert waiting.limit.open == 1
    assert waiting.intake.waiting(Priority.OPEN) == 1


async def test_waiting_dials_never_fill_the_connection_limit(waiting):
    clients = [waiting.dial() for _ in range(50)]
    await until(lambda: waiting.intake.dropped_total == 50 - 19)
    assert (waiting.limit.open, waiting.limit.rejected) == (19, 0)
    assert select.select(clients, [], [], 0)[0] == clients[:-19], "the oldest have made room"


@pytest.mark.parametrize("is_in_crowd", [True, False])
async def test_last_connections_are_not_for_the_crowd(waiting, monkeypatch, is_in_crowd):
    monkeypatch.setattr(waiting.intake, "is_in_crowd", lambda _: is_in_crowd)
    waiting.limit.open = 19
    waiting.dial()
    await until(lambda: waiting.limit.open + waiting.limit.rejected == 20)
    assert waiting.limit.rejected == is_in_crowd


@pytest.mark.parametrize(
    ("steps", "has_ended"),
    [
        (["", ""], False),
        (["", "ack"], True),
        (["request", ""], True),
        (["ack request", ""], False),
        (["ack request", "ack"], True),
    ],
    ids=["silent", "acknowledged", "does not wait", "greeted", "greeted and acknowledged"],
)
async def test_handshake_lasts_only_while_the_client_waits_for_it(steps, has_ended, monkeypatch):
    fields = {b":method": b"POST", b":scheme": b"http", b":path": b"/etcdserverpb.KV/Put"}
    fields |= {b":authority": b"kv", b"content-type": b"application/grpc"}
    block = b"".join(field(name, value) for name, value in fields.items())
    known = {
        "ack": frames.frame(frames.SETTINGS, frames.ACK, 0),
        "request": frames.frame(frames.HEADERS, frames.END_HEADERS, 1, block),
    }
    first, second = (b"".join(known[name] for name in step.split()) for step in steps)
    service, handshakes = FakeService(), []
    monkeypatch.setattr(Intake, "on_handshake", lambda _, __, ended: handshakes.append(ended))
    server = ClientServer(
        service,
        ApiLimits(),
        bytes,
        lambda: CountedBudget(1000),
        grpc=Handlers(service, 500, lambda: CountedBudget(1000)),
        slow_requests=SlowRequests(60.0, EntryTimes(lambda: 0.0)),
    )
    await server.start(["unix://socket"])
    reader, writer = await asyncio.open_unix_connection("socket")
    writer.write(frames.PREFACE + frames.settings({}) + first)
    await reader.readuntil(known["ack"])
    writer.write(second + frames.frame(frames.PING, 0, 0, b"received"))
    await reader.readuntil(b"received")

    assert [each() for each in handshakes] == [has_ended]
    writer.close()
    await server.stop(0.0)


async def test_waiting_grpc_client_is_greeted_and_its_abandoned_call_never_starts(monkeypatch):
    def put(stream_id: int, key: bytes) -> bytes:
        path = {b":method": b"POST", b":scheme": b"http", b":path": b"/etcdserverpb.KV/Put"}
        fields = path | {b":authority": b"kv", b"content-type": b"application/grpc"}
        block = b"".join(field(name, value) for name, value in fields.items())
        message = b"\0\0\0\0\3\n\1" + key
        head = frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, block)
        return head + frames.frame(frames.DATA, frames.END_STREAM, stream_id, message)

    service, waiting = FakeService(), []
    monkeypatch.setattr(Intake, "open", lambda _, __, connect: waiting.append(connect))
    server = ClientServer(
        service,
        ApiLimits(),
        bytes,
        lambda: CountedBudget(1000),
        grpc=Handlers(service, 500, lambda: CountedBudget(1000)),
        slow_requests=SlowRequests(60.0, EntryTimes(lambda: 0.0)),
    )
    await server.start(["unix://socket"])
    reader, writer = await asyncio.open_unix_connection("socket")
    writer.write(frames.PREFACE + frames.settings({}))
    assert await reader.readexactly(frames.HEADER_BYTES) == frames.settings({})
    acknowledgment = frames.frame(frames.SETTINGS, frames.ACK, 0)
    cancellation = frames.rst_stream(1, frames.ErrorCode.CANCEL)
    writer.write(acknowledgment + put(1, b"a") + cancellation + put(3, b"b"))
    await asyncio.sleep(0)

    assert waiting.pop()(1.0)
    await until(lambda: b"b" in service.items)
    assert list(service.items) == [b"b"]
    writer.close()
    await server.stop(0.0)
