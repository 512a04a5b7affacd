"""Tests that a node can still open files when idle clients use up all connections."""

import contextlib
import http.client
import socket
from pathlib import Path

import pytest

from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for

pytestmark = pytest.mark.e2e

FILES_MAX = 256
"""Low enough for clients to exhaust quickly."""
SECONDS = 10.0


def test_idle_clients_neither_stop_node_nor_flood_log(
    new_cluster: ClusterMaker,
) -> None:
    limited = ["sh", "-c", f'ulimit -n {FILES_MAX}; exec "$@"', "sh"]
    cluster = new_cluster(size=1, trace=lambda _: limited)
    (node,) = cluster.members
    address = ("127.0.0.1", node.node.client_port)
    client = http.client.HTTPConnection(*address, timeout=SECONDS)

    def post(path: str, body: str) -> int:
        client.request("POST", path, body)
        response = client.getresponse()
        response.read()
        return response.status

    assert post("/v3/kv/put", '{"key":"YQ==","value":"MQ=="}') == http.client.OK
    with contextlib.ExitStack() as clients:
        for _ in range(FILES_MAX + 50):
            clients.enter_context(socket.create_connection(address, SECONDS))
        wait_for(
            "new clients are refused",
            lambda: "rejecting new client connections" in node.log(),
            SECONDS,
        )
        assert post("/v3/kv/put", '{"key":"YQ==","value":"Mg=="}') == http.client.OK
        # This writes a file and reads it back.
        assert post("/v3/maintenance/snapshot", "{}") == http.client.OK
        assert len(list(Path(f"/proc/{node.pid}/fd").iterdir())) < FILES_MAX
    wait_for(
        "clients are accepted again",
        lambda: "accepting new client connections again" in node.log(),
        SECONDS,
    )
    client.close()
    assert node.status().raftIndex
    log = node.log()
    assert (
        log.count("rejecting new client connections")
        == log.count("accepting new client connections again")
        == 1
    )
    assert "instead of 20000 (--max-connections) because the open file limit is 256" in log
