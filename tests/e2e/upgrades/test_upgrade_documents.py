"""Documents keep their values and types while a cluster with type markers is upgraded."""

from __future__ import annotations

import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from itertools import cycle
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from kvstore import connect
from kvstore.member.node.backup.file import read_backup
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.types import DOCUMENT_LEAVES_MAX
from tests.e2e.cluster import Cluster
from tests.e2e.processes import Member, environment
from tests.e2e.recorder import check_everywhere
from tests.e2e.versions import Versions, run
from wal.disk import OsDisk

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SHOP = {"regions": ["eu"], "db": {"port": 5432, "pin": "007"}, "debug": False, "proxy": None}
SETTINGS = """
import dataclasses, json, os, typing, kvstore
fields = [(name, typing.Any) for name in ("regions", "db", "debug", "proxy")]
Shop = dataclasses.make_dataclass("Shop", fields)
with kvstore.connect(os.environ["KVSTORE_ENDPOINTS"]) as db, db.settings(Shop, "shop/") as settings:
    print(json.dumps(dataclasses.asdict(settings.value)))
"""


def request(member: Member, method: str, path: str) -> Any:
    with closing(HTTPConnection(urlsplit(member.client_url).netloc, timeout=60)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        if response.status >= 500:
            raise HTTPException(response.read())
        return json.load(response)


def document(member: Member, prefix: str = "shop/") -> Any:
    return request(member, "GET", f"/v1/config?prefix={prefix}&format=json")


def markers(member: Member, prefix: str) -> list[str]:
    with connect(member.client_url) as db:
        return [item.key for item in db.items(prefix) if ".types/" in item.key]


@contextmanager
def unchanged_document(cluster: Cluster) -> Iterator[None]:
    """Read the document from each member in turn for as long as the block runs."""
    done, seen = threading.Event(), set()

    def read() -> None:
        members = cycle(cluster.members)
        while not done.wait(0.05):
            with suppress(OSError, HTTPException):
                seen.add(json.dumps(document(next(members)), sort_keys=True))

    with ThreadPoolExecutor(1) as thread:
        reading = thread.submit(read)
        try:
            yield
        finally:
            done.set()
    reading.result()
    assert seen == {json.dumps(SHOP, sort_keys=True)}


class FormerPrograms:
    """The command and the client of the version in a directory."""

    def __init__(self, source: Path, member: Member) -> None:
        self._source = source
        self._environ = environment() | {"KVSTORE_ENDPOINTS": member.client_url}

    def python(self, *arguments: str) -> str:
        command = ["env", f"PYTHONPATH={self._source}", sys.executable, *arguments]
        return subprocess.check_output(command, cwd=self._source, env=self._environ, text=True)

    def kvstore(self, *arguments: str) -> str:
        return self.python("-m", "kvstore.cli", *arguments)

    def check_reads(self) -> None:
        assert json.loads(self.python("-c", SETTINGS)) == SHOP
        echo = ["sh", "-c", 'echo "$DB_PIN,$PROXY,$REGIONS"']
        assert self.kvstore("run", "--prefix=shop/", "--", *echo) == '007,,["eu"]\n'
        rendered = self._source.with_name("rendered.json")
        self.kvstore("render", "--once", "--prefix=shop/", "--format=json", str(rendered))
        assert json.loads(rendered.read_text()) == SHOP
        rendered.unlink()


@pytest.mark.timeout(600)
def test_types_survive_an_upgrade_a_rollback_and_the_removal_of_markers(tmp_path: Path) -> None:
    versions = Versions("9e9facf2", tmp_path)
    cluster, member = versions.cluster, versions.cluster.members[0]
    former = FormerPrograms(tmp_path / "former", member)
    file, old_export, new_export = (str(tmp_path / name) for name in ("shop.json", "old", "new"))
    Path(file).write_text(json.dumps(SHOP))
    try:
        versions.start()
        former.kvstore("apply", "--yes", "--prefix=shop/", file)
        former.kvstore("export", "shop/", old_export)
        with versions.under_load() as writes, unchanged_document(cluster):
            stages = (versions.upgrade, versions.roll_back, versions.upgrade)
            prefixes: list[str] = []
            for switch in stages:
                for each in cluster.members:
                    switch(each)
                    prefixes.append(f"during-{len(prefixes)}/")
                    run(each, "apply", "--yes", f"--prefix={prefixes[-1]}", file)
                    assert all(document(each, prefix) == SHOP for prefix in prefixes)
                    writes.wait_progress()
            former.check_reads()
            assert f"from 6 to {FORMAT}" in run(member, "upgrade", "finalize")
            assert "nothing to change" in run(member, "apply", "--yes", "--prefix=shop/", file)
            assert "kvstore apply --force" in run(member, "doctor")
            run(member, "apply", "--yes", "--force", "--prefix=shop/", file)
            for prefix in prefixes:
                run(member, "export", prefix, str(tmp_path / prefix))
                run(member, "apply", "--yes", "--force", str(tmp_path / prefix))
                assert document(member, prefix) == SHOP
            assert "type markers" not in run(member, "doctor")
            assert list(document(member)) == list(SHOP)
            former.check_reads()
            run(member, "apply", "--yes", "--prefix=copy/", old_export)
            assert (document(member, "copy/"), markers(member, "")) == (SHOP, [])
            run(member, "export", "shop/", new_export)
            assert "nothing to change" in former.kvstore("apply", "--yes", new_export)
            former.kvstore("apply", "--yes", "--prefix=untyped/", new_export)
            assert document(member, "untyped/")["db"]["port"] == "5432"
            run(member, "apply", "--yes", "--prefix=untyped/", new_export)
            assert json.dumps(document(member, "untyped/")) == json.dumps(SHOP)
            former.kvstore("apply", "--yes", "--force", "--prefix=shop/", file)
            assert markers(member, "shop/")
            writes.wait_progress()
        check_everywhere(cluster, writes)
        assert writes.rejected == {}
        run(member, "snapshot", "save", str(tmp_path / "backup"))
        for each in cluster.members:
            each.kill()
        cluster.start()
        for each in cluster.members:
            assert (document(each), document(each, "copy/")) == (SHOP, SHOP)
    finally:
        cluster.close()
    store = read_backup(OsDisk(lambda *_: None), str(tmp_path / "backup")).machine.store
    assert [store.hints.of(each) for each in store.history(b"copy/db/port", 0)] == ["number"]


@pytest.mark.timeout(300)
def test_largest_document_is_rolled_out_and_reverted_in_one_revision(
    cluster: Cluster, tmp_path: Path
) -> None:
    member, file = cluster.followers()[0], tmp_path / "large.json"
    old, new = (
        {f"{name}-{n}": n for n in reversed(range(DOCUMENT_LEAVES_MAX))} for name in ("old", "new")
    )

    def only_revision(expected: dict[str, int], output: object) -> int:
        is_equal = list(document(member, "large/").items()) == list(expected.items())
        assert is_equal, str(output)[-500:]
        with connect(member.client_url) as db:
            [revision] = {item.revision for item in db.items("large/")}
        return revision

    options = ["--prune", "--keys-only", "--prefix=large/", str(file)]
    file.write_text(json.dumps(old))
    only_revision(old, run(member, "apply", "--yes", *options))
    file.write_text(json.dumps(new))
    committed = only_revision(new, run(member, "rollout", "--steps=none", *options))
    only_revision(old, run(member, "revert", "--keys-only", str(committed)))
    only_revision(new, request(member, "POST", f"/v1/revert/large/?revision={committed}"))
