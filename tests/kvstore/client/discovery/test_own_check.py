"""The probe, and the check that a registration runs with it."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from kvstore.client.discovery import own_check
from kvstore.client.discovery.probe import probe_of, run_probe, send_async, send_blocking
from kvstore.client.discovery.registry import BaseRegistration
from kvstore.client.lowlevel import run
from kvstore.errors import KvError
from kvstore.testing import MemoryServer
from kvstore.tools.doctor.service_checks import check_services
from kvstore.types import LookupRequest, PutRequest, calls
from kvstore.types.health_check import CheckOptions, HealthState
from kvstore.types.service_drain import draining
from kvstore.types.service_instance import ServiceInstance
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, echo_request
from tests.support.certificates import Authority
from tests.support.expiry import expire
from tests.support.grpc_instance import GrpcInstance
from tests.support.waiting import until

OK, BUSY = b"HTTP/1.1 200 OK\r\n\r\n", b"HTTP/1.1 503 Busy\r\n\r\n"


class Program(FakeInstance):
    def __init__(self, response: bytes) -> None:
        super().__init__(self._send)
        self.response = response

    async def _send(self, _head: bytes, _reader: Reader, writer: Writer) -> None:
        writer.write(self.response)


async def faults(port: int, protocol: str = "http", tls_name: str = "") -> set[str]:
    """Return the results of both kinds of connection."""
    instance = ServiceInstance(
        "web",
        "1",
        f"127.0.0.1:{port}",
        protocol,
        health="/a.Health/Check",
        tls_name=tls_name,
        check=CheckOptions(timeout=30),
    )
    blocking = await asyncio.to_thread(run, run_probe(probe_of(instance), send_blocking))
    return {blocking.fault, (await run_probe(probe_of(instance), send_async)).fault}


@pytest.mark.parametrize(
    ("response", "fault"),
    [
        (b"HTTP/1.0 200\nContent-Length: wrong\n\nendless", ""),
        (b"HTTP/1.1 103 Hints\r\n\r\n" * 10 + BUSY, "health check returned 503"),
        (b"HTTP/1.1 103 Hints\r\n\r\n" * 11 + OK, "too many interim responses"),
        (b"+OK 200 ready\r\n\r\n", "the response is not HTTP"),
    ],
)
async def test_only_the_final_head_counts(response: bytes, fault: str) -> None:
    program = await Program(response).start()
    assert await faults(program.port) == {fault}
    await program.stop()


async def test_grpc_check_needs_serving() -> None:
    await (program := GrpcInstance()).start()
    assert await faults(program.port, "grpc") == {""}
    program.calls.health = b"\x08\2"
    assert await faults(program.port, "grpc") == {"health check did not return SERVING"}
    await program.stop()


async def test_own_check_needs_no_ca(tmp_path: Path) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*Authority(tmp_path).pair("web"))
    program = await FakeInstance(echo_request, context).start()
    assert await faults(program.port, tls_name="web.test") == {""}
    await program.stop()


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[MemoryServer]:
    monkeypatch.setattr("kvstore.client.discovery.registry.send_blocking", send_blocking)
    monkeypatch.setattr(own_check, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(HealthState, "interval", lambda *_: 0.01)
    monkeypatch.setattr("kvstore.client.recipes.ephemeral_key.RETRY_SECONDS", 0.01)
    with MemoryServer() as server:
        yield server


@pytest.fixture
async def program() -> AsyncIterator[Program]:
    program = await Program(BUSY).start()
    yield program
    await program.stop()


async def test_results_are_published_from_the_first_success(
    server: MemoryServer, program: Program
) -> None:
    db = server.connect()

    def statuses() -> list[str]:
        return [each.status for each in db.instances("web")]

    with db.register("web", f"127.0.0.1:{program.port}", health="/", ttl=3) as registration:
        key = registration.key
        await until(lambda: len(program.heads) > 5)
        assert (statuses(), list(db.items("__kvstore/"))) == (["unchecked"], [])
        (problem,) = check_services({key.encode(): statuses()[0]})
        assert problem.title == f"Nobody runs the health check of web/127.0.0.1:{program.port}"
        program.response = OK
        await until(lambda: statuses() == ["passing"])
        program.response = BUSY
        await until(lambda: statuses() == ["failing"])
        expire(server, registration.id)
        await until(statuses)
        (item,) = db.items(key)
        first = LookupRequest(key.encode(), revision=item.revision)
        assert run(db.transport.invoke(calls.LOOKUP, first)).statuses == ["failing"]


@pytest.mark.parametrize("status", ["failing", "draining"])
async def test_restoring_the_key_does_not_overtake_a_new_registration(
    server: MemoryServer, program: Program, monkeypatch: pytest.MonkeyPatch, status: str
) -> None:
    db, write_again = server.connect(), BaseRegistration._write_again

    async def idle(*_: object) -> None:
        """Stand in for the background jobs, whose steps this test puts in order."""

    async def restore_first(self: BaseRegistration) -> int:
        with suppress(KvError):
            await self._write_if_missing()
        return await write_again(self)

    monkeypatch.setattr(own_check.OwnCheck, "_report", idle)
    monkeypatch.setattr(BaseRegistration, "_restore", idle)
    monkeypatch.setattr(BaseRegistration, "_write_again", restore_first)
    program.response = OK
    with db.register("web", f"127.0.0.1:{program.port}", health="/", ttl=3) as registration:
        assert registration._check is not None
        key, state = registration.key, registration._check._state
        await until(lambda: not state.is_new)
        if status == "failing":
            program.response = BUSY
            await until(lambda: not state.is_healthy)
        else:
            drain = PutRequest(key.encode(), draining(registration.value), registration.id)
            run(db.transport.invoke(calls.PUT, drain))
        expire(server, registration.id)
        await until(lambda: db.instances("web"))
        (item,) = run(db.transport.invoke(calls.LOOKUP, LookupRequest(key.encode()))).kvs
        first = LookupRequest(key.encode(), revision=item.create_revision)
        assert run(db.transport.invoke(calls.LOOKUP, first)).statuses == [status]
