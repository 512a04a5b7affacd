"""The rollout rules, ``--emergency`` and required keys, on the command line and in Python."""

import json

import pytest

from kvstore.client import KvError, attributed
from kvstore.client.rpc.policies import PolicyMethods
from kvstore.types import ConfigReportRequest, Reporter, calls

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


def test_put_and_edit_start_rollouts_that_are_listed(db, run, monkeypatch) -> None:
    db.put("shop/rps", "0")
    revision = db.put("shop/rps", "1")
    assert run("policy", "set", "shop/", "--min-bake", "soon")[0] == 2
    assert run("policy", "set", "shop/", "--min-bake", "1m")[0] == 0
    assert b"rollout, bake 60s or more" in run("policy", "get", "shop/")[1]
    report = ConfigReportRequest(Reporter([b"shop/"], "a", "1"), revision, ttl=300)
    PolicyMethods(db.transport).call(calls.CONFIG_REPORT, report)
    assert run("put", "shop/rps", "1", "--rollout")[:2] == (0, b"nothing to change\n")
    assert run("put", "shop/rps", "2", "--rollout", "--lease", "1")[0] == 2
    assert run("put", "shop/rps", "2", "--dry-run")[0] == 2
    assert run("put", "shop/rps", "2", "--rollout", "--dry-run")[1].startswith(b"dry run: 1 chan")
    assert "at least 60s" in run("put", "shop/rps", "2", "--bake", "1s")[2]
    assert "at least 60s" in run("revert", str(revision), "--bake", "1s")[2]
    assert "requires a canary step" in run("revert", str(revision), "--steps", "100%")[2]
    assert run("put", "shop/rps", "2", "--detach", "-m", "first try")[0] == 0
    code, _, errors = run("put", "shop/rps", "1", "--rollout")
    assert (code, "nothing was written: the rollout of 'shop/' is running" in errors) == (1, True)
    assert run("rollout", "abort", "-m", "not today")[0] == 0
    monkeypatch.setenv("VISUAL", "sh -c 'echo 3 >\"$0\"'")
    assert run("edit", "shop/rps", "--rollout", "--detach")[0] == 0
    assert db.get("shop/rps").text == "1"

    current, past, _ = run("rollout", "list", "shop/")[1].decode().split("\n\n")
    assert current.endswith("changed shop/rps\n-1\n+3")
    assert past.startswith("the rollout of 'shop/' was aborted: not today")
    assert ("message: first try" in past, past.endswith("-1\n+2")) == (True, True)
    listed = json.loads(run("rollout", "list", "-w", "json")[1])["rollouts"]
    assert [each["changes"][0]["value"] for each in listed] == ["3", "2"]
