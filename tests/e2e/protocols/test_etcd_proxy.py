"""Watches through etcd's gRPC proxy, which merges watchers by the revisions in their headers."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.cluster import free_ports
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import READY_SECONDS, Program, wait_for
from tests.support.tools import needs

pytestmark = [pytest.mark.e2e, pytest.mark.long, needs("etcd", "etcdctl")]

ROUTES = [f"routes/{number}" for number in range(10)]
UNRELATED_WRITES = 60
"""Between two routes. The history then takes several responses."""


def test_resumed_watch_gets_every_event_beside_a_current_one(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster(size=1)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with ExitStack() as stack:
        client = stack.enter_context(cluster.client())

        def start(name: str, *arguments: str) -> Program:
            program = Program(name, arguments, tmp_path / f"{name}.log")
            program.start()
            stack.callback(program.discard)
            return program

        for route in ROUTES:
            client.put(route.encode(), b"value")
            for _ in range(UNRELATED_WRITES):
                client.put(b"unrelated", b"value")
        start(
            "proxy",
            *("etcd", "grpc-proxy", "start", "--endpoints", cluster.urls[0]),
            *("--listen-addr", address, "--advertise-client-url", address),
            *("--data-dir", str(tmp_path / "proxy")),
        )
        watch = ("etcdctl", "--endpoints", address, "--dial-timeout", "60s", "watch", "--prefix")
        current = start("current", *watch, "routes/")

        def sees_a_write(watcher: Program, key: str) -> bool:
            client.put(key.encode(), b"value")
            return key in watcher.output()

        wait_for(
            "the first watch is open", lambda: sees_a_write(current, "routes/ready"), READY_SECONDS
        )
        resumed = start("resumed", *watch, "routes/", "--rev", "1")
        wait_for(
            "the second watch catches up",
            lambda: sees_a_write(resumed, "routes/end"),
            READY_SECONDS,
        )
        assert [line for line in resumed.output().splitlines() if line in ROUTES] == ROUTES
