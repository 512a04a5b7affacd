"""Three members with mutual TLS for clients and peers, and a kube-apiserver on top of them."""

import sys
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.conftest import print_logs
from tests.kubernetes.api_server import PROGRAM, ApiServer
from tests.support import chart
from tests.support.certificates import Authority


@pytest.fixture(scope="session", autouse=True)
def require_tools() -> None:
    """Skip the suites if a tool is missing. ``make kubernetes`` and CI fail instead."""
    tools = {"helm": chart.HELM, "kube-apiserver": PROGRAM}
    if missing := [name for name, path in tools.items() if path is None]:
        pytest.skip(f"needs {' and '.join(missing)}: {chart.INSTALL_HINT}")


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, authority: Authority) -> Iterator[Cluster]:
    cert, key = authority.pair("member")
    options = [f"cert-file={cert}", f"key-file={key}", f"trusted-ca-file={authority.file}"]
    flags = [f"--{side}{it}" for side in ("", "peer-") for it in (*options, "client-cert-auth")]
    directory = tmp_path_factory.mktemp("cluster")
    tls = authority.client("test")
    flags.append("--auto-compaction-near-quota=false")
    with closing(Cluster(directory, flags=flags, tls=tls, peers_too=True)) as members:
        members.start()
        yield members
        print_logs(members)


@pytest.fixture(scope="module")
def api(
    tmp_path_factory: pytest.TempPathFactory, cluster: Cluster, authority: Authority
) -> Iterator[ApiServer]:
    server = ApiServer(tmp_path_factory.mktemp("api"), cluster, authority)
    try:
        server.start()
        yield server
    finally:
        server.discard()
        sys.stdout.write(f"--- log of {server.name}\n{server.log()}\n")
