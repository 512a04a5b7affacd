"""Service discovery while instances, gateways, agents or members still run the previous release."""

import json
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from kvstore import connect
from tests.e2e.cluster import free_ports
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import Program, read_url, wait_for
from tests.e2e.versions import PREVIOUS_RELEASE, source_of

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WAIT_SECONDS = 60.0


@pytest.mark.parametrize("old", ["instance", "gateway agent", "member"])
def test_mixed_versions_agree(new_cluster: ClusterMaker, tmp_path: Path, old: str) -> None:
    source = source_of(PREVIOUS_RELEASE, tmp_path / "former")
    former = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={source}"]
    url = new_cluster(size=1, trace=lambda _: former if old == "member" else []).urls[0]
    backend, proxy, agent = (f"127.0.0.1:{port}" for port in free_ports(3))
    (health := tmp_path / "up").write_text("up")

    def start(role: str, *arguments: str) -> Program:
        command = [*(former if role in old else []), sys.executable, "-m", *arguments]
        program = Program(role, command, tmp_path / f"{role}.log")
        program.start()
        stack.callback(program.discard)
        return program

    def expect(*statuses: str) -> None:
        def agree() -> bool:
            with suppress(OSError):
                listed = json.loads(read_url(f"http://{agent}/v1/health/service/web?passing"))
                passing = tuple(each.status for each in db.instances("web", passing=True))
                is_served = not statuses or read_url(f"http://{proxy}/web/up") == b"up"
                return is_served and passing == statuses and len(listed) == len(statuses)
            return False

        wait_for(f"the statuses {statuses}", agree, WAIT_SECONDS)

    with ExitStack() as stack, connect(url) as db:
        kvstore, port = ("kvstore", f"--endpoints={url}"), backend.partition(":")[2]
        start("backend", "http.server", "--bind=127.0.0.1", f"--directory={tmp_path}", port)
        gateway = start("gateway", *kvstore, "gateway", f"--listen={proxy}", "--workers=1")
        stack.callback(gateway.stop)
        options = f"--listen={agent} --data-dir={tmp_path}/agent --advertise=127.0.0.1"
        start("agent", *kvstore, "agent", *options.split())
        options = f"--name=web --address={backend} --ttl=2 --health=/up --health-interval=500ms"
        instance = start("instance", *kvstore, "service", "register", *options.split())
        expect("passing")
        health.unlink()
        expect()
        health.write_text("up")
        expect("passing")
        instance.pause()
        expect("kept")
        instance.resume()
        expect("passing")
        instance.stop()
        expect()
