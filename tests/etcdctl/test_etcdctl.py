"""Tests that Debian's unmodified etcdctl behaves the same against kvstore and etcd.

CI runs one configuration, and the release tier two more; ``make etcdctl`` runs all.
"""

from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.conftest import add_users
from tests.etcdctl.comparison import Setting, compare
from tests.etcdctl.tool import ETCDCTL, Tool
from tests.support.length import only_release

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(ETCDCTL is None, reason="etcdctl is not installed"),
    pytest.mark.long,
]


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "setting",
    [Setting(3, auth=True), *only_release([Setting(1, auth=True, tls=True), Setting(1)])],
    ids=str,
)
def test_every_subcommand_prints_the_same_as_with_etcd(setting: Setting, tmp_path: Path) -> None:
    assert not compare(setting, tmp_path)


def test_repeated_wrong_password_is_reported_as_such(tmp_path: Path) -> None:
    with closing(Cluster(tmp_path, size=1, flags=["--bcrypt-cost=4"])) as cluster:
        cluster.start()
        with cluster.client() as client:
            add_users(client)
        # etcdctl tries every endpoint within one dial timeout.
        endpoints = f"--endpoints={','.join(cluster.urls * 5)}"
        for _ in range(3):
            result = Tool(cluster, "root:wrong").run("get", "k", endpoints, "--dial-timeout=6s")
            assert "authentication failed" in result.stderr.splitlines()[-1]
