"""The rollout rules, ``--emergency`` and required keys, on the command line and in Python."""

import json

import pytest

from kvstore import types as t
from kvstore.client import Client, KvError, attributed
from kvstore.types import calls

pytest_plugins = ["kvstore.testing.fixtures"]


def test_commands_are_rejected_unless_they_declare_an_emergency(db, run, tmp_path) -> None:
    db.put("shop/a", "0")
    revision = db.put("shop/a", "1")
    (tmp_path / "source").mkdir()
    (tmp_path / "source/b").write_text("2")
    code, _, errors = run("policy", "set", "shop/", "--require-rollout")
    assert (code, "Authentication is disabled" in errors) == (0, True)
    assert b"Changes: rollout" in run("policy", "get", "shop/")[1]
    for command in (
        ["revert", str(revision)],
        ["put", "shop/a", "3"],
        ["revert", "--prefix", "shop/", "--to", str(revision - 1)],
        ["history", "shop/a", "--restore", str(revision)],
        ["apply", str(tmp_path / "source"), "--prefix", "shop/", "--yes"],
        ["del", "shop/b"],
    ):
        before = list(db.items("shop/"))
        code, _, errors = run(*command)
        is_revert = command[0] == "revert"
        advice = "add --rollout" if is_revert else "kvstore rollout PATH --prefix shop/"
        assert (code, advice in errors) == (1, True), command
        assert run(*command, "--emergency")[0] == 2
        assert list(db.items("shop/")) == before
        assert run(*command, "--emergency", "-m", "outage")[0] == 0
        assert list(db.items("shop/")) != before
    assert run("del", "shop/a", "--dry-run")[0] == 1
    assert b"[emergency] outage" in run("history", "shop/b")[1]

    with pytest.raises(KvError, match="a rollout is required"):
        db.put("shop/a", "4", message="outage")
    with attributed(emergency=True):
        db.put("shop/a", "4", message="from Python")
    assert db.history("shop/a")[-1].message == "[emergency] from Python"

    code, _, errors = run("policy", "update", "shop/", "--no-require-rollout")
    assert (code, "lose the rollout requirement" in errors) == (0, True)
    db.put("shop/a", "5")


def test_rollout_of_the_first_keys_advises_an_emergency(db, run, tmp_path) -> None:
    (tmp_path / "source").mkdir()
    (tmp_path / "source/a").write_text("1")
    source = str(tmp_path / "source"), "--prefix", "shop/"
    code, _, errors = run("rollout", *source, "--detach")
    assert (code, "no instance reports" in errors, "--emergency" in errors) == (1, True, False)
    run("policy", "set", "shop/", "--require-rollout")
    code, _, errors = run("rollout", *source)
    assert (code, "apply the keys with --emergency" in errors) == (1, True)
    assert run("apply", *source, "--yes", "--emergency", "-m", "first values")[0] == 0
    assert [each.message for each in db.history("shop/a")] == ["[emergency] first values"]


def test_retiring_a_service_does_not_warn_about_its_required_keys(db, run, tmp_path) -> None:
    def warns(prefix: str) -> bool:
        code, _, errors = run("del", "--prefix", prefix, "--force", "--dry-run")
        assert code == 0, errors
        return "reject their values and cannot start" in errors

    (path := tmp_path / "schema.json").write_text(json.dumps({"required": ["db"]}))
    for name in ("shop", "shop-staging"):
        assert run("service", "add", name)[0] == 0
    for prefix in ("config/shop/", "other/"):
        db.put(f"{prefix}db/host", "a")
        db.put(f"{prefix}port", "80")
        assert run("policy", "set", prefix, "--schema", str(path))[0] == 0
    assert warns("config/shop/")
    run("del", "service-definitions/shop")
    assert not warns("config/shop/")
    assert warns("config/shop/db/")
    assert warns("other/db/")
    reporter = t.Reporter([b"config/shop/"], "one", "1")
    Client.of(db.transport).call(calls.CONFIG_REPORT, t.ConfigReportRequest(reporter, 1, ttl=300))
    assert warns("config/shop/")


def test_missing_required_key_is_reported(db, run, tmp_path) -> None:
    path = tmp_path / "schema.json"
    path.write_text(json.dumps({"required": ["url"], "properties": {"url": {"format": "uri"}}}))
    command = ["policy", "set", "shop/", "--schema", str(path), "--check-formats"]
    code, _, errors = run(*command)
    assert (code, 'No key starts with "shop/"' in errors, "shop/url" in errors) == (0, True, True)
    assert '"db" does not have the format "uri"' in run("put", "shop/url", "db")[2]
    revision = db.put("shop/url", "http://db")
    db.put("shop/other", "1")
    assert run("del", "shop/other")[2] == ""
    for undo in (["del", "shop/url"], ["revert", str(revision)]):
        assert "shop/url reject their values and cannot start" in run(*undo, "--dry-run")[2]
