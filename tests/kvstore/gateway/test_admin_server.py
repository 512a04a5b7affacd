"""The admin endpoints report on all workers of a gateway."""

import asyncio
from functools import partial

import pytest

from kvstore.gateway.admin_server import AdminServer, inherited_counts
from kvstore.gateway.shared_memory import SharedBuffer, SharedBuffers
from kvstore.gateway.telemetry.metrics import Counts
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.server import Server
from tests.kvstore.gateway.outcomes import outcome


def _same(counts: Counts) -> Counts:
    return counts


def test_oversized_metrics_are_logged_once(caplog: pytest.LogCaptureFixture):
    buffer = SharedBuffer(9)
    services = KnownServices("internal")
    admin = AdminServer([buffer], 0, Counts, lambda: RoutingTable(services), lambda: "")
    admin.publish()
    admin.publish()
    assert [message.split(":")[0] for message in caplog.messages] == ["cannot update /metrics"]


async def test_any_worker_serves_the_metrics_of_all():
    buffers = SharedBuffers(2).counts
    services = KnownServices("internal").changed(
        {b"services/web/%d" % n: ServiceInstance("web", str(n), "a:1") for n in (1, 2)}
    )
    table = RoutingTable(services)
    reasons = ["the gateway is starting"]
    workers = []
    for number in (0, 1):
        counts = Counts(revision=7)
        counts.add(outcome())
        counts.instances[("web", "2")] = bool(number)
        measure = partial(_same, counts)
        workers.append(AdminServer(buffers, number, measure, lambda: table, lambda: reasons[0]))
    workers[1].publish()
    server = Server(workers[0], lambda: None)
    listening = await asyncio.get_running_loop().create_server(server, "127.0.0.1", 0)
    port = listening.sockets[0].getsockname()[1]

    async def ask(path: str, method: str = "GET") -> str:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(f"{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
        response = await reader.read()
        writer.close()
        return response.decode()

    metrics = await ask("/metrics?x")
    assert 'requests_total{route="",service="web",method="GET",code="200"} 2.0\n' in metrics
    assert 'instance_up{service="web",backend="1"} 1.0\n' in metrics
    assert 'instance_up{service="web",backend="2"} 0.0\n' in metrics
    assert 'service_instances{service="web"} 1.0\n' in metrics
    assert (await ask("/metrics", "HEAD")).endswith("\r\n\r\n")
    assert (await ask("/readyz")).startswith("HTTP/1.1 503")
    reasons[0] = ""
    assert (await ask("/readyz")).startswith("HTTP/1.1 200")
    assert (await ask("/livez")).startswith("HTTP/1.1 200")
    assert (await ask("/web/")).startswith("HTTP/1.1 404")
    assert (await ask("/metrics", "POST")).startswith("HTTP/1.1 405")
    listening.close()
    # A replacement worker continues from its predecessor's counters.
    assert inherited_counts(buffers[1]).requests == inherited_counts(buffers[0]).requests != {}
