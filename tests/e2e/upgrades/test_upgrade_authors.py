"""Authors in a cluster with authentication that upgrades from 0.7.0."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from kvstore.client import Client, Store, op
from kvstore.types import HashRequest, Policy, calls
from tests.e2e.cluster import Cluster
from tests.e2e.processes import Member, wait_for
from tests.e2e.versions import START_SECONDS, Versions, run

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(600)]

ROOT = "--user=root:secret"


def as_root(member: Member) -> Client:
    return Client(member.client_url, START_SECONDS, user="root", password="secret")


def write(member: Member, key: str) -> None:
    """Put a key, delete it, put it with a lease, and let that expire."""
    with as_root(member) as client:
        db = Store(client.transport)
        db.put("policy/k", key)
        db.put("noted", key, message="why")
        db.txn(then=[op.put(key, "1"), op.put(f"{key}/2", "2")])
        db.delete(key)
        client.put(key.encode(), b"leased", lease=client.lease_grant(1).ID)
        wait_for("an expiry", lambda: db.get(key) is None, START_SECONDS)


def check_members(cluster: Cluster, key: str, expected: list[str]) -> None:
    """Compare the key's authors, and the hashes of the whole state and of all its effects."""
    with (
        as_root(cluster.members[0]) as first,
        as_root(cluster.members[1]) as second,
        as_root(cluster.members[2]) as third,
    ):
        clients = first, second, third
        for client in clients:
            versions = Store(client.transport).history(key)
            assert ["expiry" if each.expired else each.user for each in versions] == expected
        wait_for(
            "equal hashes",
            lambda: len({it.call(calls.HASH, HashRequest()).hash for it in clients}) == 1,
            START_SECONDS,
        )
        assert first.alarm_list().alarms == []


def test_members_agree_on_authors_before_and_after_finalizing(tmp_path: Path) -> None:
    versions = Versions("3d5b0532", tmp_path, snapshot_count=5)
    with closing(versions.cluster) as cluster:
        new, other, old = cluster.members
        versions.start()
        versions.upgrade(new)
        versions.upgrade(other)
        with old.client(START_SECONDS) as client:
            client.policy_set(Policy(b"policy/", keep_versions=2))
            client.user_add("root", "secret")
            client.user_grant_role("root", "root")
            client.auth_enable()
        write(new, "before")
        check_members(cluster, "before", [""] * 4)
        assert "kvstore upgrade finalize" in run(new, ROOT, "history", "before")
        assert "does not support --since" in run(old, ROOT, "history", "--since=1h")

        assert old.stop() == 0
        (tmp_path / old.name).unlink()
        old.start()
        old.wait_ready(START_SECONDS)
        wait_for(
            "format 8", lambda: "Raised" in run(old, ROOT, "upgrade", "finalize"), START_SECONDS
        )
        write(old, "after")
        other.kill()
        other.start()
        other.wait_ready(START_SECONDS)
        check_members(cluster, "after", ["root", "root", "root", "expiry"])
        assert "lease expired\ndeleted after" in run(other, ROOT, "history", "--since=1h", "--all")
