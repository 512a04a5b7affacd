"""A member does not found a cluster while another setting names a directory with its data."""

import random
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvstore.cli.backup.restore import no_loop
from kvstore.errors import ConfigError
from kvstore.member.config.sources import data_directories, load
from kvstore.member.node.node import Environment
from kvstore.member.node.overridden_data import check_overridden_data
from tests.support.backups import SENT
from wal.disk import OsDisk


@pytest.fixture(autouse=True)
def _restored(run, tmp_path, monkeypatch):
    """Restore the member ``default`` into ``data``, and ``n1`` into its default directory."""
    monkeypatch.chdir(tmp_path)
    Path("backup").write_bytes(SENT)
    Path("file").write_text("data-dir: data\nwal-segment-bytes: 4194304\n")
    assert "selects another" in run("snapshot", "restore", "backup", "--config-file=file")[2]
    assert run("snapshot", "restore", "backup", "--name=n1")[0] == 0


def read(path: str) -> bytes:
    return Path(path).read_bytes()


def check(flags: dict[str, str], **environ: str) -> None:
    config = load(flags, environ, read).config
    environment = Environment(OsDisk(no_loop), Mock(), random.Random(1))
    check_overridden_data(config, environment, data_directories(config.name, flags, environ, read))


def test_every_overriding_setting_is_caught():
    for flags, environ in (
        ({"config-file": "file", "data-dir": "empty"}, {}),
        ({"config": "file"}, {"ETCD_DATA_DIR": "empty"}),
        ({}, {"KVSTORE_CONFIG_FILE": "file", "KVSTORE_DATA_DIR": "empty"}),
        ({}, {"ETCD_DATA_DIR": "data", "KVSTORE_DATA_DIR": "empty"}),
        ({"data-dir": "empty"}, {"KVSTORE_DATA_DIR": "data"}),
        ({"name": "n1"}, {"KVSTORE_DATA_DIR": "empty"}),
    ):
        with pytest.raises(ConfigError, match="would create an empty cluster"):
            check(flags, **environ)


def test_members_that_found_no_empty_cluster_in_its_place_start(caplog):
    Path("link").symlink_to("data")
    check({"config-file": "file", "data-dir": "link"})
    check({"config-file": "file", "data-dir": "empty", "name": "other"})
    assert not caplog.records
    check({"config-file": "file", "data-dir": "empty", "initial-cluster-state": "existing"})
    assert "appears to hold this member's data" in caplog.text
