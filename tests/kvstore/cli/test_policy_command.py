"""``kvstore policy`` against an in-memory server."""

import json

import pytest

from kvstore.client import KvError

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


@pytest.mark.parametrize("option", ["--keep-history=soon", "--keep-history=1.5d", "--quota=1XB"])
def test_invalid_limit_is_a_usage_error(fake, run, option) -> None:
    assert run("policy", "set", "shop/", option)[0] == 2
