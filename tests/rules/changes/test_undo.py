"""An undo reverts the last change under its prefix, and nothing else."""

import pytest

from kvstore import types as t
from kvstore.client import op
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

WAYS = {
    "rest": lambda site, prefix: site.rest("POST", f"/v1/undo/{prefix}"),
    "cli": lambda site, prefix: site.cli(f"undo '{prefix}'"),
    "python": lambda site, prefix: site.python(lambda db: db.undo(prefix)),
    "console": lambda site, prefix: site.change(
        t.ChangeRequest(prefix.encode(), revert=t.RevertSource(last=True))
    ),
}


def make_changes(site):
    db = site.db
    db.apply("shop/", {"port": 81, "debug": True}, prune=True)
    db.put("shop-admin/port", "new")
    db.put("node1", "new")
    db.put("node10", "new")
    site.client.lease_grant(600, 7)
    site.client.put(b"shop/lock", b"", lease=7)
    site.client.put(b"shop/released", b"", lease=7)
    db.delete("shop/released")
    site.client.txn([], [op.put("a/x", "new"), op.put("b/x", "new")])
    site.cli("put mail/password old --secret")
    db.put("mail/password", "rotated")
    for value in ("100", "300", "300"):
        db.put("retried/rps", value)
    db.put("paired/rps", "100")
    site.client.txn([], [op.put("paired/rps", "100"), op.put("paired/burst", "5")])


LAST = Rule(
    name="last change",
    given={"shop/port": "80", "shop/host": "db1", "node1": "old"},
    prepare=make_changes,
    ways=WAYS,
    outcomes=[
        Done("folder", "shop/", {"shop/port": "80", "shop/host": "db1", "shop/debug": None}),
        Done("no slash", "shop", {"shop/port": "80", "shop/host": "db1", "shop/debug": None}),
        Done("one key", "node1", {"node1": "old"}),
        Done("named secret", "mail/password", {"mail/password": "old"}),
        Done("partly repeated", "paired/", {"paired/rps": "100", "paired/burst": None}),
        Rejected(
            "repeated",
            "retried/",
            "same value again.*kvstore history retried/",
            kind="ambiguous_undo",
        ),
        Rejected(
            "secret",
            "mail/",
            "changed the secret mail/password.*kvstore revert [0-9]+",
            kind="ambiguous_undo",
        ),
        Rejected(
            "other keys", "a/", "also changed b/x.*kvstore revert [0-9]+", kind="ambiguous_undo"
        ),
        Rejected("part of a name", "node", "no change of node is known", kind="source_not_found"),
        Rejected("revision", "4", "kvstore revert 4", kind="source_not_found"),
        Rejected("long number", "9" * 5000, "is known", kind="source_not_found"),
        Rejected("empty prefix", "", "the prefix is empty", kind="invalid_prefix"),
    ],
)


@rows(LAST)
def test_rule(row, site):
    row.check(site)


def test_plan_names_the_revision_and_a_second_undo_restores_it(site):
    site.db.put("shop/port", "80")
    site.cli("put shop/port 81 -m 'try 81'")
    assert "undoing revision 3 of " in (output := site.cli("undo shop/ --dry-run"))
    assert "(try 81)" in output
    plan = site.rest("POST", "/v1/undo/shop/?dry_run")
    assert (plan["undone_revision"], plan["changes"][0]["value"]) == (3, "80")
    for expected in ("80", "81"):
        site.cli("undo shop/")
        assert site.contents() == {"shop/port": expected}


def test_change_during_the_prompt_is_not_undone(site, monkeypatch):
    site.db.put("shop/port", "80")
    site.db.put("shop/port", "81")
    monkeypatch.setattr("kvstore.cli.undo.sys", type("Sys", (), {"stdin": Terminal}))
    monkeypatch.setattr("click.confirm", lambda *_, **__: site.db.put("shop/host", "db2"))
    site.cli("undo shop/")
    assert site.contents() == {"shop/port": "80", "shop/host": "db2"}


class Terminal:
    @staticmethod
    def isatty():
        return True


def test_older_change_is_not_undone_instead_of_a_compacted_deletion(site):
    site.cli("policy set shop/db/ --keep-history 20")
    for key, value in [("shop/debug", "on"), ("shop/db/port", "80"), ("shop/db/port", "81")]:
        site.db.put(key, value)
    site.db.delete("shop/debug")
    site.client.compact(site.db.put("other", "x"))
    with pytest.raises(RejectedError):
        site.cli("undo shop/")
    assert site.db.get("shop/db/port").text == "81"
    site.cli("undo shop/db/")
    assert site.db.get("shop/db/port").text == "80"


def test_rollout_in_progress_is_not_mistaken_for_the_last_change(site):
    site.db.put("shop/host", "db1")
    site.db.put("shop/host", "db2")
    site.rest("PUT", "/v1/instances/a?prefix=shop/&session=s&ttl=5m", {"revision": 3})
    assert site.rest("POST", "/v1/undo/shop/?steps=1,100%25")["rollout"]
    with pytest.raises(RejectedError, match=r"nothing was undone.*kvstore rollout"):
        site.cli("undo shop/")
    assert site.contents() == {"shop/host": "db2"}
