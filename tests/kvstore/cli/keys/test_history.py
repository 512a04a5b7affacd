"""Tests for ``kvstore history`` and ``kvstore search``."""

import io
import json
import re
import sys
import threading
from unittest.mock import AsyncMock

import pytest

from kvstore.changes.policies import Policies
from kvstore.cli.keys import search as searching
from kvstore.client import Client, SearchResult
from kvstore.types import Policy
from tests.kvstore.cli.conftest import ask_in_memory

pytest_plugins = ["kvstore.testing.fixtures"]

TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"


@pytest.fixture
def written(db):
    for value in ("host=a\nport=1", "host=b\nport=1", b"\x1b[31m\xff"):
        db.put("config/db", value)
    db.delete("config/db")
    db.put("config/db", "new")
    return db


def test_each_version_is_listed_on_one_line(run, written):
    code, out, err = run("history", "config/db")
    assert (code, err) == (0, "")
    rows = [re.fullmatch(rf"(\d)  {TIME}  (.*)", line) for line in out.decode().splitlines()]
    assert [row.groups() for row in rows if row] == [
        ("2", r"host=a\nport=1"), ("3", r"host=b\nport=1"), ("4", r"\x1b[31m\xff"),
        ("5", "(deleted)"), ("6", "new"),
    ]  # fmt: skip


@pytest.mark.parametrize("arguments", [["app/db"], ["--prefix", "app/"]])
def test_author_alone_selects_diffs_only_at_a_terminal_or_under_a_policy(
    arguments, run, db, kvstore_server, monkeypatch
):
    admin = Client.of(db.transport)
    admin.user_add("root", "secret")
    admin.role_add("root")
    admin.user_grant_role("root", "root")
    admin.auth_enable()
    with kvstore_server.connect(user="root", password="secret") as store:
        ask_in_memory(store, monkeypatch)
        store.put("app/db", "db1")
        values, diffs = (run("history", *arguments, f"--diff={it}") for it in (False, True))
        assert b"user: root" in values[1]
        assert values != diffs
        code, out, err = run("history", *arguments)
        assert (code, out) == (0, re.sub(rb"(  |\n)user: root", b"", values[1]))
        assert err == values[2]
        with monkeypatch.context() as terminal:
            terminal.setattr(sys.stdout, "isatty", lambda: True)
            assert run("history", *arguments) == diffs
        Client.of(store.transport).policy_set(Policy(b"app/", keep_versions=2))
        assert run("history", *arguments) == diffs


def test_diff_shows_changes_between_versions(run, written):
    out = run("history", "config/db", "--diff")[1].decode()
    assert re.fullmatch(
        rf"revision 2, {TIME}\n\+host=a\n\+port=1\n\n"
        rf"revision 3, {TIME}\n-host=a\n\+host=b\n port=1\n\n"
        rf"revision 4, {TIME}\n-host=b\n-port=1\n\+\(6 binary bytes, CRC-32 \w+\)\n\n"
        rf"revision 5, {TIME}: deleted\n-\(6 binary bytes, CRC-32 \w+\)\n\n"
        rf"revision 6, {TIME}\n\+new\n\n",
        out,
    ), out


def test_json_output_matches_the_rest_api(run, written):
    lines = [json.loads(line) for line in run("history", "config/db", "-w", "json")[1].splitlines()]
    assert [sorted(line) for line in lines[2:4]] == [
        ["revision", "time", "value_base64"],
        ["deleted", "revision", "time"],
    ]
    assert lines[0]["value"] == "host=a\nport=1"


def test_compacted_history_reports_the_oldest_revision(run, written):
    assert run("compaction", "3")[0] == 0
    code, out, err = run("history", "config/db")
    assert (code, out[:1]) == (0, b"3")
    assert re.fullmatch(rf"history is available from revision 3: {TIME}; to keep more .*\n", err)
    assert run("compaction", "4")[0] == 0
    for form in (["config/db"], ["--prefix", "config/"], ["--since=1h"]):
        _, out, err = run("history", *form)
        assert re.search(r"revision 4\W+\d{4}-.* --keep-history 90d", err)
        assert b"--keep-history" not in out
    assert "no history for the key x" in run("history", "x")[2]


def test_restore_keeps_the_current_lease(run, written):
    with written.lease(ttl=60) as lease:
        written.put("config/db", "leased", lease=lease)
        expected = b"config/db restored from revision 3, at revision 8\n"
        assert run("history", "config/db", "--restore", "3") == (0, expected, "")
        item = written.get("config/db")
        assert (item.value, item.lease) == (b"host=b\nport=1", lease.id)
        assert b"nothing was written" in run("history", "config/db", "--restore", "3")[1]


def test_restore_rejects_deleted_compacted_and_future_revisions(run, written):
    code, _, err = run("history", "config/db", "--restore", "5")
    assert (code, "at revision 5 the key config/db did not exist" in err) == (1, True)
    assert run("compaction", "4")[0] == 0
    available = "the oldest available is 4, the current one is 6"
    for revision, reason in (("3", "is compacted"), ("99999", "does not exist yet")):
        code, _, err = run("history", "config/db", "--restore", revision)
        assert (code, f"revision {revision} {reason}: {available}" in err) == (1, True), err
    assert written.get("config/db").value == b"new"


def test_deleted_key_can_be_restored(run, written):
    written.delete("config/db")
    assert run("history", "config/db", "--restore", "6")[0] == 0
    assert written.get("config/db").value == b"new"


def test_search_prints_keys_and_matching_excerpts(run, written):
    written.put("other/new\n", "x")
    code, out, err = run("search", "new")
    assert (code, out) == (0, b"other/new\\n\nconfig/db  new\n")
    assert err == "2 found in 2 keys, at revision 7\n"
    assert run("search", "new", "other/")[2] == "1 found in 1 key, at revision 7\n"
    assert run("search", "NEW", "other/", "-i", "--in=keys")[1] == b"other/new\\n\n"
    assert run("search", "new", "--in=values")[1] == b"config/db  new\n"
    assert run("search", "new", "--limit=1")[2].endswith("raise --limit to see more\n")
    lines = run("search", "new", "-w", "json")[1].splitlines()
    assert [json.loads(line) for line in lines] == [
        {"key": "other/new\n", "mod_revision": 7, "in": "key"},
        {"key": "config/db", "mod_revision": 6, "in": "value", "excerpt": "new"},
    ]
    assert run("search", "")[0] == 2


def test_search_shows_progress_on_a_terminal(fake, run, monkeypatch):
    progress_shown = threading.Event()

    class Terminal(io.StringIO):
        def isatty(self):
            return True

        def write(self, text):
            if "searched" in text:
                progress_shown.set()
            return super().write(text)

    class Hits:
        searched, total, revision, more, skipped = 1200, 3000, 7, False, ()

        def __enter__(self):
            return self

        def __exit__(self, *error):
            pass

        def __iter__(self):
            assert progress_shown.wait(30)
            yield SearchResult(b"a", 2, None)

    terminal = Terminal()
    monkeypatch.setattr(searching, "REPORT_SECONDS", 0.001)
    monkeypatch.setattr(Policies, "read", AsyncMock(return_value=Policies()))
    monkeypatch.setattr(sys, "stderr", terminal)
    fake.responses["search"] = Hits()
    assert run("search", "a")[:2] == (0, b"a\n")
    lines = terminal.getvalue().split(searching.CLEARED)
    assert "1,200 of 3,000 keys searched" in lines
    assert lines[-1] == "1 found in 3,000 keys, at revision 7\n"
