"""Tests for rolling upgrades and restarts under client load."""

from __future__ import annotations

import asyncio
import subprocess
import time
from pathlib import Path

import pytest

from kvstore import aconnect, connect
from kvstore.errors import KvError
from kvstore.node.backup.file import read_backup
from kvstore.types import Policy
from tests.e2e.cluster import Cluster
from tests.e2e.commands import kvstore
from tests.e2e.conftest import Record
from tests.e2e.processes import Member, wait_for
from tests.e2e.recorder import Recorder, check_everywhere
from wal.disk import OsDisk

pytestmark = pytest.mark.e2e

FORMER = ("ccf8c53", "de7dd6f", "b1a53b3", "db2950f2")
"""The commits to upgrade from."""
NEW = "kvstore_disk_full"
"""A metric that only the current version exports."""

ROUNDS = 24
CLIENTS = 4
PAUSE_SECONDS = 0.02
"""Pause between requests, to leave CPU for starting members."""
START_SECONDS = 60.0
"""With this many starts, one may be slow on a busy machine."""


def source_of(commit: str, directory: Path) -> Path:
    """Check out the source of an earlier version."""
    root = Path(__file__).parents[2]
    archive = subprocess.run(["git", "archive", commit], cwd=root, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this clone has no commit {commit}")
    directory.mkdir()
    subprocess.run(["tar", "x"], cwd=directory, input=archive.stdout, check=True)
    return directory


@pytest.mark.long
@pytest.mark.parametrize("commit", FORMER)
def test_rolling_upgrade_while_clients_write(commit: str, tmp_path: Path) -> None:
    former = source_of(commit, tmp_path / "former")

    def runs_former(member: str) -> list[str]:
        # Once the link is removed, Python finds the current version.
        return ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={tmp_path / member}"]

    cluster = Cluster(tmp_path / "nodes", trace=runs_former)
    for member in cluster.members:
        (tmp_path / member.name).symlink_to(former)

    def replace(member: Member, *, by_former: bool) -> None:
        link = tmp_path / member.name
        assert (NEW in member.metrics()) == by_former
        assert member.stop() == 0, member.log()
        if by_former:
            link.symlink_to(former)
        else:
            link.unlink()
        member.start()
        member.wait_ready()
        assert (NEW in member.metrics()) != by_former
        cluster.wait_caught_up(member)

    try:
        cluster.start()
        with Recorder(cluster.urls, b"w/") as writes:
            writes.wait_progress()
            first, second = cluster.followers()
            replace(first, by_former=False)
            # Rollback is possible while any member still runs the earlier version.
            replace(first, by_former=True)
            for member in (first, second, cluster.leader()):
                replace(member, by_former=False)
                writes.wait_progress()
        check_everywhere(cluster, writes)
        # Earlier versions closed idle connections immediately, even with a write in transit.
        assert writes.rejected == {}
        assert all(member.is_running for member in cluster.members)
    finally:
        cluster.close()


@pytest.mark.long
@pytest.mark.parametrize("commit", ["ccf8c53", "db2950f2"])
def test_policies_are_off_until_the_last_member_is_upgraded(commit: str, tmp_path: Path) -> None:
    former = source_of(commit, tmp_path / "former")
    cluster = Cluster(
        tmp_path / "nodes",
        flags=["--snapshot-count", "5"],
        trace=lambda name: ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={tmp_path / name}"],
    )
    for member in cluster.members:
        (tmp_path / member.name).symlink_to(former)

    def upgrade(member: Member) -> None:
        assert member.stop() == 0, member.log()
        (tmp_path / member.name).unlink()
        member.start()
        member.wait_ready(START_SECONDS)
        cluster.wait_caught_up(member)

    first, second, last = cluster.members
    policy = Policy(b"app/", keep_versions=2)
    try:
        cluster.start()
        with connect(first.client_url) as db, first.client() as client:
            for number in range(10):
                db.put("app/k", str(number))
            environ = {"KVSTORE_ENDPOINTS": first.client_url}
            saved = kvstore("snapshot", "save", str(tmp_path / "old.db"), environ=environ)
            assert saved.returncode == 0, saved.stderr
            upgrade(first)
            upgrade(second)
            with pytest.raises(KvError, match="off until every member supports it"):
                client.policy_set(policy)
            with pytest.raises(KvError, match="off until every member supports it"):
                db.put("app/k", "rejected", message="too early")
            upgrade(last)
            wait_for("format 4", lambda: first.metrics()["kvstore_state_format"] == 4 or None, 30.0)
            client.policy_set(policy)
            client.compact(db.put("app/k", "10", message="upgraded"))
        for member in cluster.members:
            member.kill()
        cluster.start()
        for member in cluster.members:
            with connect(member.client_url) as db:
                kept = [(each.item.text, each.message) for each in db.history("app/k") if each.item]
                assert kept == [("8", ""), ("9", ""), ("10", "upgraded")]
    finally:
        cluster.close()
    store = read_backup(OsDisk(lambda *_: None), str(tmp_path / "old.db")).machine.store
    assert [record.value for record in store.history(b"app/k", 0)] == [b"%d" % n for n in range(10)]


async def write_and_read(urls: list[str], name: str, done: asyncio.Event) -> list[tuple[int, str]]:
    """Write and read back keys until ``done``, and return the revision of each key."""
    written: list[tuple[int, str]] = []
    async with aconnect(urls) as db:
        while not done.is_set():
            key = f"roll/{name}/{len(written)}"
            written.append((await db.put(key, name), key))
            item = await db.get(key)
            assert item is not None, f"{key} was acknowledged but is missing"
            assert (item.revision, item.text) == (written[-1][0], name)
            await asyncio.sleep(PAUSE_SECONDS)
    return written


async def watch(urls: list[str], ready: asyncio.Event) -> list[tuple[int, str]]:
    """Return the revision and key of each change, up to the key ``roll/end``."""
    seen: list[tuple[int, str]] = []
    async with aconnect(urls) as db, db.watch("roll/") as changes:
        ready.set()
        async for change in changes:
            if change.key == "roll/end":
                break
            seen.append((change.revision, change.key))
    return seen


def restart_each(cluster: Cluster) -> None:
    """Gracefully restart each member in turn, the leader last."""
    for member in (*cluster.followers(), cluster.leader()):
        assert member.stop() == 0, member.log()
        member.start()
        member.wait_ready(START_SECONDS)
        cluster.wait_caught_up(member)


@pytest.mark.long
@pytest.mark.timeout(1200)
async def test_rolling_restart_is_invisible_to_clients(
    cluster: Cluster, record_property: Record
) -> None:
    urls = [[*cluster.urls[n:], *cluster.urls[:n]] for n in range(len(cluster.urls))]
    began = time.monotonic()
    done = asyncio.Event()
    # A failed request raises and cancels the group.
    async with asyncio.TaskGroup() as tasks:
        ready = [asyncio.Event() for _ in urls]
        watching = [tasks.create_task(watch(*each)) for each in zip(urls, ready, strict=True)]
        for each in ready:
            await each.wait()
        writing = [
            tasks.create_task(write_and_read(urls[number % len(urls)], str(number), done))
            for number in range(CLIENTS)
        ]
        for _ in range(ROUNDS):
            await asyncio.to_thread(restart_each, cluster)
        done.set()
        written = sorted([pair for task in writing for pair in await task])
        async with aconnect(cluster.urls) as db:
            end = await db.put("roll/end", "")
            held = [(item.revision, item.key) async for item in db.items("roll/")]
    assert sorted(held) == [*written, (end, "roll/end")]
    for task in watching:
        assert task.result() == written
    hashes = set()
    for member in cluster.members:
        cluster.wait_caught_up(member)
        with member.client() as client:
            hashes.add(client.hash_kv(end).hash)
    assert len(hashes) == 1
    seconds = time.monotonic() - began
    record_property(
        "upgrade", f"{ROUNDS} restarts in {seconds:.0f} s: {len(written)} writes, none failed"
    )
