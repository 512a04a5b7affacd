"""``put`` and ``edit`` with the options of a rollout."""

import json

from kvstore.client.rpc.policies import PolicyMethods
from kvstore.types import ConfigReportRequest, Reporter, calls

pytest_plugins = ["kvstore.testing.fixtures"]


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
