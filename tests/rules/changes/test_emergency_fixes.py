"""Promotions and files undo an emergency fix only on purpose, even if its folder is renamed."""

import json

import pytest

from kvstore import types as t
from kvstore.client import attributed
from tests.rules.changes.site import RejectedError

STAGING, PRODUCTION = "config/shop-staging/", "config/shop/"
MAIL = {"host": "m", "port": 25, "tls": True}
ORIGINAL = {"beta": True, "mail": MAIL}


@pytest.fixture(params=["promote", "apply"])
def deliver(request, site, tmp_path):
    """Return a function that gives production a document, and returns the command's output."""

    def deliver(document, options="--yes", way=request.param):
        if way == "promote":
            site.rest("PUT", f"/v1/config?prefix={STAGING}&format=json&prune=true", document)
            return site.cli(f"promote {STAGING} {PRODUCTION} {options}")
        (file := tmp_path / "shop.json").write_text(json.dumps(document))
        return site.cli(f"{way} {file} --prefix {PRODUCTION} --prune {options}")

    deliver(ORIGINAL)
    return deliver


def fix(site, name, value):
    with attributed("outage", emergency=True):
        if value is None:
            site.db.delete(PRODUCTION + name)
        else:
            site.db.put(PRODUCTION + name, value)


def production(site):
    return site.rest("GET", f"/v1/config?prefix={PRODUCTION}&format=json")


def compact(site):
    site.cli(f"compaction {site.db.put('other', 'x')} --physical")


@pytest.mark.parametrize("is_compacted", [False, True])
def test_deletion_stays_without_a_rollout_policy(site, deliver, is_compacted):
    site.cli(f"policy set {PRODUCTION} --keep-history 90d")
    fix(site, "beta", None)
    if is_compacted:
        compact(site)
    assert "keeping an emergency fix: config/shop/beta was deleted" in deliver(ORIGINAL)
    assert production(site) == {"mail": MAIL}
    assert "this plan undoes that" in deliver(ORIGINAL, "--yes --force")
    assert production(site) == ORIGINAL


def test_deletion_stays_among_more_added_keys_than_are_looked_up(site, deliver, monkeypatch):
    monkeypatch.setattr("kvstore.changes.emergency_fixes.LOOKUPS_MAX", 1)
    fix(site, "beta", None)
    assert "not checking" not in deliver({"a": 1, "b": 2, **ORIGINAL})
    assert production(site) == {"a": 1, "b": 2, "mail": MAIL}


def test_ordinary_deletion_is_undone(site, deliver):
    site.db.delete(f"{PRODUCTION}beta")
    assert "emergency" not in deliver(ORIGINAL)
    assert production(site) == ORIGINAL


FIXES = pytest.mark.parametrize(
    ("name", "value", "fixed"),
    [
        ("port", "2525", MAIL | {"port": 2525}),
        ("relay", "r", MAIL | {"relay": "r"}),
        ("tls", None, {"host": "m", "port": 25}),
    ],
    ids=["changed", "added", "deleted"],
)


@FIXES
def test_renamed_folder_must_repeat_the_fix(site, deliver, name, value, fixed):
    fix(site, f"mail/{name}", value)
    before = production(site)
    with pytest.raises(RejectedError, match=f"mail/{name} was .*outage.*email/{name}.*--force"):
        deliver({"beta": False, "email": MAIL})
    assert production(site) == before
    assert "emergency" not in deliver({"beta": False, "email": fixed})
    assert production(site) == {"beta": False, "email": fixed}


@FIXES
def test_forced_rename_undoes_the_fix(site, deliver, name, value, fixed):
    fix(site, f"mail/{name}", value)
    assert production(site)["mail"] == fixed
    assert deliver({"email": MAIL}, "--yes --force").count("this plan undoes that") == 1
    assert production(site) == {"email": MAIL}


@pytest.mark.parametrize(
    "document",
    [
        {"beta": True},
        {"beta": True, "cache": {"port": 6379, "size": 25}},
        {"beta": True, "email": MAIL | {"port": 587}},
    ],
    ids=["feature removed", "another feature added", "new value"],
)
def test_deliberate_change_replaces_the_fix(site, deliver, document):
    fix(site, "mail/port", "2525")
    assert "this plan undoes that" in deliver(document)
    assert production(site) == document


def test_rename_is_rejected_after_the_replaced_value_is_compacted(site, deliver):
    fix(site, "mail/port", "2525")
    compact(site)
    with pytest.raises(RejectedError, match="move to config/shop/email/port"):
        deliver({"email": MAIL})
    deliver({"cache": {"port": 6379}})
    assert production(site) == {"cache": {"port": 6379}}


def test_fix_follows_its_own_folder_among_similar_ones(site, deliver):
    regions = {f"r{number}": {"port": 25} for number in range(20)}
    deliver({"mail": regions})
    fix(site, "mail/r3/port", "2525")
    with pytest.raises(RejectedError, match="move to config/shop/email/r3/port"):
        deliver({"email": regions | {"r4": {"port": 2525}}})
    assert "emergency" not in deliver({"email": regions | {"r3": {"port": 2525}}})


def test_added_key_stays_if_only_its_neighbor_moves(site, deliver):
    fix(site, "mail/relay", "r")
    deliver({"mail": {"port": 25, "tls": True}, "dns": {"host": "m"}})
    assert production(site)["mail"] == {"port": 25, "tls": True, "relay": "r"}


@pytest.mark.parametrize("deliver", ["promote"], indirect=True)
def test_rollouts_and_rest_have_the_same_outcome(site, deliver):
    fix(site, "beta", None)
    assert "keeping an emergency fix" in deliver(ORIGINAL, "", way="rollout")
    fix(site, "mail/port", "2525")
    site.client.policy_set(t.Policy(PRODUCTION.encode(), require_rollout=True))
    for way in ("rollout", "promote"):
        with pytest.raises(RejectedError, match="move to config/shop/email/port"):
            deliver({"email": MAIL}, "--detach", way=way)
    with pytest.raises(RejectedError, match=r"409: .*emergency") as error:
        site.rest("POST", f"/v1/promote/{PRODUCTION}?from={STAGING}")
    assert error.value.kind == "undoes_fix"
