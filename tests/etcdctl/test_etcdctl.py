"""Tests that Debian's unmodified etcdctl behaves the same against kvstore and etcd.

``make test`` runs one configuration and CI two more; ``make etcdctl`` runs all.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.etcdctl.comparison import Setting, compare
from tests.etcdctl.tool import ETCDCTL
from tests.support.length import only_long

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(ETCDCTL is None, reason="etcdctl is not installed"),
]


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "setting",
    [Setting(1, auth=True, tls=True), *only_long([Setting(3, auth=True), Setting(1)])],
    ids=str,
)
def test_every_subcommand_prints_the_same_as_with_etcd(setting: Setting, tmp_path: Path) -> None:
    assert not compare(setting, tmp_path)
