"""Tests for rolling upgrades and restarts under client load."""

import asyncio
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvstore import aconnect, connect
from kvstore.client import attributed
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.types import PermissionType, Policy
from tests.e2e.cluster import Cluster
from tests.e2e.commands import kvstore
from tests.e2e.conftest import Record
from tests.e2e.processes import Member, wait_for
from tests.e2e.recorder import check_everywhere
from tests.e2e.versions import PREVIOUS_FORMAT, START_SECONDS, Versions, run
from tests.support.length import only_search

pytestmark = pytest.mark.e2e


CLIENTS = 4
PAUSE_SECONDS = 0.02
"""Pause between requests, to leave CPU for starting members."""


@dataclass
class Settings:
    k: int


def use_ordinary_features(member: Member) -> None:
    """Use what an application and an operator use every day."""
    with connect(member.client_url) as db, member.client() as client:
        with attributed(commit="abc"):
            db.put("app/k", "1")
        with db.settings(Settings, "app/", instance="one"):
            wait_for("a report", lambda: [*db.items("__kvstore/reports/")] or None, 30.0)
        client.policy_set(Policy(b"app/", keep_versions=2))
        db.put("app/k", "2", message="why")
        db.delete("app/k")
        # Only a finalized cluster may log the conflict ranges of these checked writes.
        db.apply("config/app/", {"port": 80}, patch=True)
        db.put("config/app/port", "81")
        client.compact(db.put("app/k", "3"))
        client.role_grant_permission("team", PermissionType.READ, b"app/", b"app0")
        client.token_create("app", ["team"])
        client.token_rotate("app")


def grant_admin(member: Member) -> str:
    """Use a feature of state format 9, and return the command's output."""
    return run(member, "role", "grant-permission", "team", "admin", "team/", "--prefix")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_upgrade_can_be_rolled_back_while_clients_write(tmp_path: Path) -> None:
    versions = Versions(tmp_path)
    cluster, before = versions.cluster, PREVIOUS_FORMAT
    first, second, last = cluster.members
    try:
        versions.cluster.start()
        with versions.under_load() as writes:
            run(first, "role", "add", "team")
            writes.wait_progress()
            versions.upgrade(first)
            versions.upgrade(second)
            if before < FORMAT:
                rejected = run(first, "upgrade", "finalize")
                assert f"supports only state format {before}" in rejected
            versions.upgrade(last)
            use_ordinary_features(first)
            writes.wait_progress()
            if before < FORMAT:
                assert f"state format {before}: rollback is still possible" in run(last, "doctor")
            for member in cluster.members:
                versions.roll_back(member)
                writes.wait_progress()
            for member in cluster.members:
                versions.upgrade(member)
            finalized = run(second, "upgrade", "finalize")
            assert "kvstore backup" in finalized or before == FORMAT
            raised = f"Raised the state format from {before} to {FORMAT}"
            assert (raised if before < FORMAT else "already uses the newest") in finalized
            assert ": up to date" in run(second, "doctor")
            assert "revoked" in run(second, "token", "revoke", "app")
            use_ordinary_features(second)
            assert "Role team updated" in grant_admin(second)
            assert "Admin:" in run(last, "role", "get", "team")
            writes.wait_progress()
        check_everywhere(cluster, writes)
        assert writes.rejected == {}
        assert all(member.is_running for member in cluster.members)
        with cluster.client() as client:
            assert client.alarm_list().alarms == []
    finally:
        cluster.close()


@pytest.mark.long
def test_status_permits_stopping_only_one_of_three_members(cluster: Cluster) -> None:
    leader, (stopped, other) = cluster.leader(), cluster.followers()

    def exit_code(name: str) -> int:
        environ = {"KVSTORE_ENDPOINTS": ",".join(cluster.urls)}
        return kvstore("upgrade", "status", name, environ=environ).returncode

    wait_for("a healthy cluster", lambda: exit_code(other.name) == 0, START_SECONDS)
    assert (exit_code("unknown"), exit_code("")) == (1, 1)
    stopped.kill()
    assert (exit_code(other.name), exit_code(leader.name)) == (1, 1)
    wait_for("a healthy majority", lambda: exit_code(stopped.name) == 0, START_SECONDS)
    assert f"{stopped.name} does not respond" in run(leader, "upgrade", "status")
    assert '"can_stop":false' in run(leader, "upgrade", "status", "-w", "json")
    assert run(leader, "put", "k", "v", "-m", "why") == "OK\n"
    stopped.start()
    wait_for("recovery", lambda: "Next: nothing" in run(leader, "upgrade", "status"), START_SECONDS)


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
@pytest.mark.parametrize("rounds", [2, *only_search([24])])
async def test_rolling_restart_is_invisible_to_clients(
    cluster: Cluster, record_property: Record, rounds: int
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
        for _ in range(rounds):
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
        "upgrade", f"{rounds} restarts in {seconds:.0f} s: {len(written)} writes, none failed"
    )
