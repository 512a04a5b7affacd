"""Fixtures that run each client suite against a three-node cluster and against etcd."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.processes import ETCD
from tests.support.tools import require_go


@pytest.fixture(scope="module", params=["kvstore", "etcd"])
def urls(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield the client URLs of a single etcd member or a three-node kvstore cluster."""
    directory = tmp_path_factory.mktemp(request.param)
    is_etcd = request.param == "etcd"
    if is_etcd and ETCD is None:
        pytest.skip("etcd is not installed")
    cluster = Cluster(directory, size=1 if is_etcd else 3, etcd=is_etcd)
    try:
        cluster.start()
        yield ",".join(cluster.urls)
    finally:
        cluster.close()


@pytest.fixture(scope="session")
def go_programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the programs in ``go/`` and return their directory. A cold build takes minutes."""
    directory = tmp_path_factory.mktemp("go")
    source = Path(__file__).with_name("go")
    require_go(source)
    subprocess.run(["go", "build", "-o", f"{directory}/", "./..."], cwd=source, check=True)
    return directory
