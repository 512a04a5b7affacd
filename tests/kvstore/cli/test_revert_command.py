"""Tests for ``kvstore revert``."""

import pytest

from kvstore.changes import planned
from kvstore.changes.checks.pipeline import run_checks
from kvstore.client import op
from kvstore.client.rpc.policies import PolicyMethods
from kvstore.types import Policy, PutRequest, calls

pytest_plugins = ["kvstore.testing.fixtures"]


def stored(db) -> dict[str, str]:
    return {item.key: item.text for item in db.items("")}


@pytest.fixture
def revision(db):
    """Return a revision that adds, changes and deletes a key."""
    db.txn(then=[op.put("changed", "old"), op.put("deleted", "old")])
    writes = [op.put("added", "new"), op.put("changed", "new"), op.delete("deleted")]
    return str(db.txn(then=[*writes, op.put("__kvstore/x", "new")]).revision)


def test_revision_is_undone_in_one_new_revision(run, db, revision):
    db.put("other", "x")
    assert run("revert", revision, "--dry-run", "--keys-only")[1] == (
        b"deleted added\nchanged changed\nadded deleted\ndry run: 1 added, 1 changed, 1 deleted\n"
    )
    assert run("revert", revision)[1].endswith(b"1 deleted, revision 5\n")
    assert stored(db) == {"changed": "old", "deleted": "old", "other": "x", "__kvstore/x": "new"}


@pytest.mark.parametrize("key", ["added", "changed", "deleted"])
def test_later_change_stops_the_revert_until_it_is_reverted(run, db, revision, key):
    later = db.put(key, "later")
    before = stored(db)
    code, _, err = run("revert", revision)
    assert (code, f"{key} changed since then" in err, stored(db)) == (1, True, before)
    assert run("revert", str(later))[0] == run("revert", revision)[0] == 0


def test_concurrent_change_stops_the_revert(run, db, revision, monkeypatch):
    async def interfere(change):
        findings = await run_checks(change)
        await change.host.send(calls.PUT, PutRequest(b"deleted", b"x"))
        return findings

    monkeypatch.setattr(planned, "run_checks", interfere)
    assert "deleted changed since then" in run("revert", revision)[2]
    assert db.get("changed").text == "new"


def test_previous_lease_is_restored_unless_it_has_expired(run, db):
    with db.lease(ttl=60) as lease:
        db.put("a", "1", lease=lease)
        assert run("revert", str(db.put("a", "2")))[0] == 0
        assert db.get("a").lease == lease.id
    assert "a had a lease that has expired" in run("revert", "5")[2]


def test_retained_secret_is_restored_after_compaction(run, db):
    PolicyMethods(db.transport).policy_set(Policy(b"a", keep_versions=9, secret=True))
    revisions = [db.put(key, value) for key in "ab" for value in "12"]
    assert run("compaction", str(db.put("c", "x")))[0] == 0
    assert "it is compacted" in run("revert", str(revisions[3]))[2]
    assert run("revert", str(revisions[1]))[0] == 0
    assert db.get("a").text == "1"
    db.put("a", "3")
    assert run("history", "a", f"--restore={revisions[0]}")[0] == 0
    assert db.get("a").text == "1"


def test_empty_future_and_large_revisions_are_rejected(run, db, monkeypatch):
    monkeypatch.setattr("kvstore.types.BATCH_CHANGES_MAX", 129)
    for group in "ab":
        db.txn(then=[op.put(f"k/{group}{number}", "x") for number in range(65)])
    db.delete_prefix("k/")
    for revision, reason in ((1, "no keys"), (9, "does not exist yet"), (4, "one transaction")):
        code, _, err = run("revert", str(revision))
        assert (code, reason in err) == (1, True), err
    assert "lists the revisions that exist" in run("revert", "--prefix=k/", "--to=9")[2]
