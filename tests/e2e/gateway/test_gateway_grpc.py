"""Tests that call the store over gRPC through a gateway."""

import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from kvstore.cli.serve.processes import port_is_free
from kvstore.client import connect
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import Foreground
from tests.e2e.processes import wait_for

pytestmark = pytest.mark.e2e

ETCDCTL: Final = shutil.which("etcdctl")
H2LOAD: Final = shutil.which("h2load")
START_SECONDS: Final = 30.0
REQUESTS: Final = 50_000


@pytest.fixture
def gateway(shared_cluster: Cluster, tmp_path: Path) -> Iterator[str]:
    """Start a gateway that routes everything to the cluster, and yield its URL."""
    [port] = free_ports(1)
    documents = {
        f"services/behind/{number}": url.removeprefix("http://")
        for number, url in enumerate(shared_cluster.urls)
    }
    documents["gateway/routes/behind"] = '{"host":"127.0.0.1","service":"behind"}'
    with connect(shared_cluster.urls) as db:
        for key, value in documents.items():
            db.put(key, value)
        environ = {"KVSTORE_ENDPOINTS": ",".join(shared_cluster.urls)}
        options = ["gateway", "--workers=1", f"--listen=127.0.0.1:{port}"]
        process = Foreground(options, tmp_path / "gateway", environ=environ)
        try:
            wait_for("a gateway", lambda: not port_is_free("127.0.0.1", port), START_SECONDS)
            yield f"http://127.0.0.1:{port}"
        finally:
            process.discard()
            for key in documents:
                db.delete(key)


def etcdctl(url: str, *arguments: str) -> subprocess.Popen[str]:
    assert ETCDCTL is not None
    environ = {**os.environ, "ETCDCTL_API": "3", "ETCDCTL_ENDPOINTS": url}
    return subprocess.Popen([ETCDCTL, *arguments], env=environ, stdout=subprocess.PIPE, text=True)


def output(url: str, *arguments: str) -> str:
    with etcdctl(url, *arguments) as process:
        return process.communicate(timeout=30)[0]


@pytest.mark.long
@pytest.mark.skipif(ETCDCTL is None, reason="etcdctl is not installed")
def test_etcdctl_works_through_gateway(gateway: str, tmp_path: Path) -> None:
    assert output(gateway, "put", "through", "1") == "OK\n"
    assert output(gateway, "get", "through") == "through\n1\n"
    assert output(gateway, "member", "list").count("started") == 3
    with etcdctl(gateway, "watch", "through", "--rev=1") as watch:
        assert watch.stdout is not None
        assert [watch.stdout.readline() for _ in range(3)] == ["PUT\n", "through\n", "1\n"]
        watch.terminate()
    saved = tmp_path / "saved"
    output(gateway, "snapshot", "save", str(saved))
    assert saved.stat().st_size > 0


@pytest.mark.long
@pytest.mark.skipif(H2LOAD is None, reason="h2load is not installed")
def test_gateway_proxies_many_concurrent_calls(gateway: str, tmp_path: Path) -> None:
    assert H2LOAD is not None
    body = tmp_path / "body"
    body.write_bytes(struct.pack(">BI", 0, 3) + b"\x0a\x01a")
    options = [f"-n{REQUESTS}", "-c16", "-m64", f"-d{body}", "-Hcontent-type: application/grpc"]
    result = subprocess.run(
        [H2LOAD, *options, f"{gateway}/etcdserverpb.KV/Range"],
        capture_output=True,
        text=True,
        timeout=300,
        check=True,
    )
    assert f"{REQUESTS} succeeded, 0 failed" in result.stdout
