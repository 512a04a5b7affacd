"""``kvstore history --since``."""

import json
import re

import pytest

from kvstore import types as t
from kvstore.client import Client, op
from kvstore.member.rpc import recent_changes
from kvstore.types import calls

pytest_plugins = ["kvstore.testing.fixtures"]


def test_revisions_are_listed_newest_first_across_pages(db, run, monkeypatch):
    monkeypatch.setattr(recent_changes, "SCANNED_REVISIONS_MAX", 1)
    db.txn(then=[op.put("shop/a", "1"), op.put("shop/b", "\x1b[2J")], message="first")
    client = Client.of(db.transport)
    client.put(b"alive", b"", lease=client.lease_grant(60).ID)
    db.txn(then=[op.put("shop/a", "2"), op.delete("shop/b")])
    code, output, errors = run("history", "--since", "1h")
    assert (code, re.sub(r", .*", "", output.decode())) == (
        0,
        "revision 4\nchanged shop/a  1 -> 2\ndeleted shop/b\n\n"
        "revision 2\nmessage: first\nadded shop/a  1\nadded shop/b  \\x1b[2J\n\n",
    )
    assert errors.count("add --all") == 1
    assert run("history", "--since", "1h", "--prefix", "shop/") == (0, output, "")
    assert "no changes" in run("history", "--since", "1h", "mail/")[2]

    _, output, errors = run("history", "--since", "1h", "--all", "--limit", "2", "-w", "json")
    _, leased = map(json.loads, output.splitlines())
    assert leased["keys"] == [{"key": "alive", "action": "added", "value": ""}]
    assert "stopped at --limit 2" in errors


def test_withdrawn_rollout_shows_the_change_that_it_tried(db, run):
    client, padding = Client.of(db.transport), b"." * 100
    change = t.RolloutChange(b"shop/a", db.put("shop/a", padding + b"old"), value=padding + b"new")
    rollout = t.Rollout(b"shop/", "0123456789abcdef", [change], ["100%"], timeout_ms=5000)
    client.call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))
    assert run("rollout", "abort", "--prefix", "shop/")[0] == 0
    output = run("history", "--since", "1h")[1].decode()
    assert f"rollout {rollout.id} aborted" in output
    assert re.search(r"would have changed shop/a  \.+old -> \.+new  \(excerpt\)", output)


@pytest.mark.parametrize(
    "arguments", ["", "k --all", "k --since 1h --restore 2", "--since 1h --diff", "--since soon"]
)
@pytest.mark.usefixtures("db")
def test_misplaced_option_is_rejected(run, arguments):
    code, _, errors = run("history", *arguments.split())
    assert code != 0
    assert "--since" in errors
