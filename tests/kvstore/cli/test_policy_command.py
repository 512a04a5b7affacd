"""``kvstore policy`` against an in-memory server."""

import json
import re
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore.client import Client, KvError
from kvstore.client.rpc.policies import PolicyMethods
from kvstore.types import Policy, history_limit_text

pytest_plugins = ["kvstore.testing.fixtures"]

SCHEMA = {"properties": {"größe": {"type": "integer"}}}


def test_policy_is_set_shown_enforced_and_deleted(db, run, tmp_path) -> None:
    path = tmp_path / "schema.json"
    path.write_text(json.dumps(SCHEMA, ensure_ascii=False), "utf-16")
    db.put("shop/größe", "many")
    command = ["policy", "set", "shop/", "--schema", str(path), "--require-message"]
    command += ["--keep-history", "90d12h", "--keep-history", "5", "--quota", "1MiB"]
    code, _, errors = run(*command)
    assert (code, errors.splitlines()[0]) == (1, 'shop/größe: "many" is not an integer')
    assert run(*command, "--dry-run")[0] == 1
    assert run(*command, "--force")[:2] == (0, b"Policy set\n")

    shown = run("policy", "get", "shop/")[1].decode().splitlines()
    assert {"History: 5 versions, 90d12h", "Message: required", "Quota: 1.0 MB"} <= set(shown)
    assert json.loads(run("policy", "get", "shop/", "--schema")[1]) == SCHEMA
    assert b"| shop/ " in run("policy", "list")[1]
    with pytest.raises(KvError, match="a message is required"):
        db.put("shop/größe", "1")
    db.put("shop/größe", "1", message="zurück")
    assert db.history("shop/größe")[-1].message == "zurück"
    with db.lock("shop/deploy"):
        pass

    assert run("policy", "delete", "shop/")[0] == 0
    assert run("policy", "get", "shop/")[0] == run("policy", "delete", "shop/")[0] == 1


def test_gateway_policy_rejects_an_invalid_route(db, run) -> None:
    assert run("policy", "set", "gateway/", "--gateway", "--require-message")[0] == 0
    db.put("gateway/members/one", "status")
    with pytest.raises(KvError, match=r"gateway/routes/shop: line 1: unknown field"):
        db.put("gateway/routes/shop", "servce: shop", message="add shop")


@pytest.mark.parametrize("option", ["--keep-history=soon", "--keep-history=1.5w", "--quota=1XB"])
def test_invalid_limit_is_a_usage_error(fake, run, option) -> None:
    assert run("policy", "set", "shop/", option)[0] == 2


def stored(db) -> list[Policy]:
    return PolicyMethods(db.transport).policy_list().policies


def lost(result) -> list[str]:
    """Return the first word of each rule that a successful command names as lost."""
    code, _, errors = result
    assert code == 0, errors
    return re.findall(r"^Keys under .* lose (?:part of )?the (\w+)", errors, re.MULTILINE)


def test_set_keeps_other_rules_and_delete_needs_force_to_unmask(db, run) -> None:
    first = Policy(prefix=b"app/", keep_seconds=90 * 86_400, require_message=True, secret=True)
    PolicyMethods(db.transport).policy_set(first)
    assert lost(run("policy", "delete", "app/", "--dry-run")) == ["message", "secret", "history"]
    assert lost(run("policy", "set", "app/db/", "--no-require-message")) == ["message"]
    assert lost(run("policy", "set", "app/", "--quota", "10MB")) == []
    nested = Policy(prefix=b"app/db/", keep_seconds=first.keep_seconds)
    assert stored(db) == [replace(first, quota_bytes=10**7), nested]
    assert b"Secret: yes (inherited)" in run("policy", "get", "app/db/")[1]
    assert run("policy", "list")[1].count(b"(inherited)") == 1

    db.put("app/db/password", "hunter2")
    for command in (["delete", "app/"], ["set", "app/", "--no-secret"]):
        for options in ([], ["--dry-run"]):
            code, _, errors = run("policy", *command, *options)
            assert code == 1
            assert "such as app/db/password" in errors
            assert "--force" in errors
    assert lost(run("policy", "set", "app/", "--no-secret", "--force")) == ["secret"]
    assert lost(run("policy", "set", "app/", "--secret")) == []
    assert "secret" in lost(run("policy", "delete", "app/", "--force"))
    assert stored(db) == [nested]


@pytest.mark.parametrize(
    ("on", "off", "rules", "name"),
    [
        ("--schema=schema.json", "--no-schema", {"schema": "{}"}, "schema"),
        ("--gateway", "--no-gateway", {"format": "gateway"}, "gateway"),
        ("--keep-history=1m", "--keep-history=0", {"keep_seconds": 60}, "history"),
        ("--require-message", "--no-require-message", {"require_message": True}, "message"),
        ("--secret", "--no-secret", {"secret": True}, "secret"),
        ("--secret=true", "--secret=false", {"secret": True}, "secret"),
        ("--quota=1kB", "--quota=0", {"quota_bytes": 1000}, "quota"),
    ],
)
def test_update_turns_one_rule_on_and_off(
    db, run, tmp_path, monkeypatch, on, off, rules, name
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "schema.json").write_text("{}")
    every: dict[str, Any] = {
        "schema": "{}",
        "format": "gateway",
        "keep_seconds": 60,
        "quota_bytes": 1000,
    }
    every |= {"require_message": True, "secret": True}
    PolicyMethods(db.transport).policy_set(Policy(prefix=b"gateway/", **every))
    assert lost(run("policy", "update", "gateway/", off, "--dry-run")) == [name]
    assert lost(run("policy", "update", "gateway/", off)) == [name]
    others = {field: value for field, value in every.items() if field not in rules}
    assert stored(db) == [Policy(prefix=b"gateway/", **others)]
    assert run("policy", "update", "gateway/", on)[:2] == (0, b"Policy updated\n")
    assert stored(db) == [Policy(prefix=b"gateway/", **every)]


@pytest.mark.parametrize(
    ("limits", "versions", "seconds"),
    [("5", 5, 60), ("2m", 4, 120), ("0", 0, 0), ("0s", 0, 0), ("0 5", 5, 0), ("2m 0", 0, 120)],
)
def test_update_changes_only_the_given_history_limit(db, run, limits, versions, seconds) -> None:
    assert run("policy", "set", "d/", "--keep-history=4", "--keep-history=1m")[0] == 0
    options = [f"--keep-history={limit}" for limit in limits.split()]
    assert run("policy", "update", "d/", *options)[0] == 0
    assert stored(db) == [Policy(prefix=b"d/", keep_versions=versions, keep_seconds=seconds)]


def test_update_creates_a_policy_and_needs_a_rule(db, run) -> None:
    assert run("policy", "update", "app/", "--secret")[0] == 0
    assert stored(db) == [Policy(prefix=b"app/", secret=True)]
    assert run("policy", "update", "app/")[0] == 2
    assert run("policy", "update", "app/", "--secret", "--no-secret")[0] == 2


def test_quota_below_the_usage_is_set_with_a_warning(db, run) -> None:
    db.put("shop/large", "x" * 5000)
    for command in ("set", "update"):
        code, _, errors = run("policy", command, "shop/", "--quota", "1kB")
        assert code == 0
        assert "a quota of 1,000 bytes rejects every put" in errors
    assert run("policy", "update", "shop/", "--quota", "1MB")[2] == ""


def history_limits(db) -> dict[str, str]:
    policies = Client.of(db.transport).policy_list().policies
    return {each.prefix.decode(): history_limit_text(each) for each in policies}


def test_first_history_limit_is_copied_into_nested_policies_without_one(db, run) -> None:
    for prefix in ("shop/db/", "shop/db/pool/", "shop/keys/", "shop/keys/old/", "shop/logs/raw/"):
        run("policy", "set", prefix, "--quota", "1MB")
    run("policy", "set", "shop/keys/", "--secret")
    run("policy", "set", "shop/logs/", "--keep-history", "5")
    run("policy", "set", "shop/logs/raw/", "--keep-history", "0")
    before = history_limits(db)
    for options in (["--dry-run"], []):
        assert history_limits(db) == before
        errors = run("policy", "set", "shop/", "--keep-history", "90d", *options)[2]
        assert "nested policies on shop/db/, shop/db/pool/ had no history limit" in errors
        assert "still ends at each compaction under the nested policies on shop/keys/;" in errors
    copied = dict.fromkeys(["shop/", "shop/db/", "shop/db/pool/"], "90d")
    assert history_limits(db) == before | copied


@pytest.mark.parametrize("prefix", ["config/", "config/shop/"])
def test_changed_history_limit_keeps_a_nested_zero(db, run, prefix) -> None:
    run("policy", "set", "config/", "--keep-history", "90d")
    run("policy", "set", "config/shop/cache/", "--keep-history", "0")
    assert "nested" not in run("policy", "set", prefix, "--keep-history", "91d")[2]
    assert history_limits(db)["config/shop/cache/"] == ""
