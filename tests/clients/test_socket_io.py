"""Socket.IO with its default settings, through two gateways to three instances."""

import json
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest

from kvstore import connect
from tests.clients.typescript_client import SOURCE, node
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import Program, read_url, wait_for
from tests.support.tools import require_node

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def _is_ready(port: int) -> bool:
    with suppress(OSError):
        return read_url(f"http://{HOST}:{port}/readyz") == b"ok\n"
    return False


def test_every_client_connects_and_upgrades(tmp_path: Path) -> None:
    require_node("socket.io")
    ports = free_ports(7)
    instances, gateways = dict(zip("abc", ports[:3], strict=True)), ports[3:5]
    cluster = Cluster(tmp_path, size=1)
    with ExitStack() as stack:
        stack.callback(cluster.close)
        cluster.start()
        with connect(cluster.urls) as db:
            db.put("gateway/routes/chat", "path: /socket.io/*\nservice: chat\nsticky: address")
            for name, port in instances.items():
                db.put(f"services/chat/{name}", f"{HOST}:{port}")
        for port, admin in zip(gateways, ports[5:], strict=True):
            options = [f"--endpoints={cluster.urls[0]}", "--workers=1", f"--listen={HOST}:{port}"]
            options += [f"--listen-metrics={HOST}:{admin}", "--shutdown-delay=0s"]
            gateway = Program("gateway", [*KVSTORE, "gateway", *options], tmp_path / f"{port}.log")
            gateway.start()
            stack.callback(gateway.stop)
            wait_for("the gateway is ready", partial(_is_ready, admin), 60)
        output = node(SOURCE, "socket_io.js", json.dumps([HOST, instances, gateways]))
    reached = json.loads(output)
    assert [len(set(names)) for names in reached] == [1] * 12
    assert {name for names in reached for name in names} == set(instances)
