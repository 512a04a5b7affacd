"""An error on a public address has a request ID, and only the log has its cause."""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvstore.gateway.listeners import open_sockets
from kvstore.gateway.proxy import dispatcher
from tests.e2e.cluster import free_ports
from tests.kvstore.gateway.messages import Message, call_http1
from tests.kvstore.gateway.workers import Gateways, running_gateways

GRPC = (b"content-type", b"application/grpc")
ROUTES = {
    "down": "service: ledger",
    "empty": "service: ledger-v2",
    "closed": "service: ledger-admin\nallow: {groups: [staff]}",
}


@pytest.fixture
async def gateways(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateways]:
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    async with running_gateways(monkeypatch) as running:
        await running.put("services/ledger/1", f"127.0.0.1:{free_ports(1)[0]}")
        for name, fields in ROUTES.items():
            await running.put(f"gateway/routes/{name}", f"host: {name}.example.com\n{fields}")
        yield running


async def start(gateways: Gateways, access_log: str = "") -> list[int]:
    """Start a worker, and return its internal and its public port."""
    sockets = open_sockets("--listen", ["127.0.0.1:0"], None, ["127.0.0.1:0"])
    ports = [each.getsockname()[1] for each in sockets.plain]
    await gateways.start(sockets, access_log=access_log)
    return ports


async def get(port: int, name: str, *headers: tuple[bytes, bytes]) -> Message:
    host = (b"host", f"{name}.example.com".encode())
    return await call_http1(port, Message(b"GET /", [host, *headers]))


@pytest.mark.parametrize(
    ("name", "status", "title"),
    [
        ("down", 502, "Bad Gateway"),
        ("empty", 503, "Service Unavailable"),
        ("closed", 401, "Authentication required"),
    ],
)
async def test_public_client_gets_the_id_of_the_log_line_with_the_cause(
    gateways: Gateways, caplog: pytest.LogCaptureFixture, name: str, status: int, title: str
) -> None:
    caplog.set_level("INFO", "kvstore.gateway")
    internal, public = [json.loads((await get(it, name)).body) for it in await start(gateways)]
    request_id = public["request_id"]
    detail = f"The gateway's operator can find the cause under request ID {request_id}."
    assert public == {"status": status, "title": title, "detail": detail, "request_id": request_id}
    line = f"request {request_id} got {status}: {internal['title']}: {internal['detail']}"
    assert line in caplog.messages


async def test_grpc_status_has_no_cause(gateways: Gateways) -> None:
    responses = [await get(port, "down", GRPC) for port in await start(gateways)]
    assert [b"ledger" in each.values(b"grpc-message")[0] for each in responses] == [True, False]


async def test_access_log_has_the_cause_instead(
    gateways: Gateways, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    _, port = await start(gateways, str(tmp_path / "log"))
    request_id = json.loads((await get(port, "down")).body)["request_id"]
    await gateways.workers[0].stop()
    line = json.loads((tmp_path / "log").read_text())
    assert line["trace_id"] == request_id
    assert line["error"].startswith("Service ledger cannot be reached: 127.0.0.1:")
    assert request_id not in caplog.text


async def test_client_errors_cannot_flood_the_log_or_hide_a_server_error(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "kvstore.gateway")
    monkeypatch.setattr(dispatcher, "WITHHELD_LINES_BURST", 2)
    monkeypatch.setattr(dispatcher, "WITHHELD_LINES_PER_SECOND", 0)
    _, port = await start(gateways)
    for name in ("unknown", "unknown", "unknown", "empty"):
        await get(port, name)
    assert (caplog.text.count(" got 404: "), caplog.text.count(" got 503: ")) == (2, 1)
