"""Tests that data directories, backups and restored directories of earlier versions still open.

``former_formats/make.py`` built the archives by running those versions:

- ``first``: log 1, snapshot file 1, state 2, commands 1 and 2. Revisions have no timestamps.
- ``second`` and ``third``: the same, but with state 3, which adds timestamps.
- ``fourth`` to ``seventh``: states 4 to 7. ``eighth`` and ``ninth`` have state 7 too.
- ``tenth`` to ``fourteenth``: state 8.
"""

from __future__ import annotations

import signal
import tarfile
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import msgspec
import pytest

from kvstore.client import Client
from tests.e2e.cluster import free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.processes import READY_LINE
from tests.e2e.upgrades.former_formats.make import history

pytestmark = pytest.mark.long

ARCHIVES = Path(__file__).with_name("former_formats")
HAS_TIMES = {
    "first": False,
    "second": True,
    "third": True,
    "fourth": True,
    "fifth": True,
    "sixth": True,
    "seventh": True,
    "eighth": True,
    "ninth": True,
    "tenth": True,
    "eleventh": True,
    "twelfth": True,
    "thirteenth": True,
    "fourteenth": True,
}


class ArchivedNode:
    """A node running on a directory from the archive."""

    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir
        client, peer = free_ports(2)
        self.port = client
        self._arguments = [
            "serve",
            f"--data-dir={data_dir}",
            f"--listen-client-urls=http://127.0.0.1:{client}",
            f"--listen-peer-urls=http://127.0.0.1:{peer}",
        ]
        self._log = data_dir.parent / f"{data_dir.name}.log"
        self.start()

    def start(self) -> None:
        self.command = Foreground(self._arguments, self._log)
        self.command.wait_output(READY_LINE.decode())

    def client(self) -> Client:
        return Client(f"http://127.0.0.1:{self.port}", user="root", password="secret")

    def times(self, key: str) -> list[str | None]:
        """Return the timestamps in a key's history."""
        with closing(HTTPConnection("127.0.0.1", self.port)) as connection:
            headers = {"Authorization": "Basic cm9vdDpzZWNyZXQ="}
            connection.request("GET", f"/v1/kv/{key}?history", headers=headers)
            response = msgspec.json.decode(connection.getresponse().read())
        return [version["time"] for version in response["versions"]]


@pytest.fixture(scope="module", params=HAS_TIMES)
def former(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Extract an earlier version's archive."""
    directory = tmp_path_factory.mktemp("former") / str(request.param)
    with tarfile.open(ARCHIVES / f"{request.param}.tar.xz") as archive:
        archive.extractall(directory)
    return directory


@pytest.fixture(params=["member", "restored"])
def opened(request: pytest.FixtureRequest, former: Path) -> Iterator[ArchivedNode]:
    node = ArchivedNode(former / request.param)
    yield node
    node.command.discard()


def test_old_directory_keeps_its_data_and_accepts_writes(
    opened: ArchivedNode, former: Path
) -> None:
    values = {b"text": "Grüße".encode(), b"bytes": b"a\0b", b"leased": b"yes", b"counter": b"3"}
    if opened.data_dir.name == "member":
        values[b"late"] = b"yes"
    histories = msgspec.json.decode((former / "histories").read_bytes())
    with opened.client() as db:
        assert msgspec.to_builtins(history(db)) == histories[opened.data_dir.name]
        assert {key: db.get(key).kvs[0].value for key in values} == values
        assert not db.get(b"deleted").kvs
        assert db.get(b"many/", b"many0").count == 160
        [lease] = db.lease_list().leases
        assert db.lease_time_to_live(lease.ID, keys=True).keys == [b"leased"]
        assert db.user_get("reader").roles == ["r"]
        old = opened.times("counter")
        assert [time is not None for time in old] == [HAS_TIMES[former.name]] * 2
        # The oldest format has no timestamps, and is kept until the upgrade is finalized.
        db.upgrade(finalize=True)
        db.put(b"counter", b"4")
    assert opened.command.end(signal.SIGTERM) == 0, opened.command.output()
    opened.start()
    *kept, new = opened.times("counter")
    assert kept == old
    assert new is not None


def test_old_backup_can_be_read_and_restored(former: Path) -> None:
    status = kvstore("snapshot", "status", str(former / "backup"), "-w", "json")
    assert msgspec.json.decode(status.stdout)["totalKey"] == 164, status.stderr
    target = former / "again"
    done = kvstore("snapshot", "restore", str(former / "backup"), f"--data-dir={target}")
    assert b"164 keys" in done.stdout, done.stderr
    source = f"--from-backup={former / 'backup'}"
    done = kvstore("export", "many/", str(former / "many.yaml"), source)
    assert b"160 keys" in done.stdout, done.stderr
