"""Tests for ``kvstore tree``."""

import json

import pytest

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def filled(db, monkeypatch):
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    for key in ("config/db/host", "config/db/port", "config/web", "jobs", "jobs/1", "jobs/2"):
        db.put(key, "x")
    return db


def lines(run, *arguments):
    code, out, err = run("tree", *arguments)
    assert (code, err) == (0, "")
    return out.decode().splitlines()


def test_small_store_is_shown_in_full(run, filled):
    assert lines(run) == [
        "all keys  (6 keys, revision 7)",
        "├── config/  (3)",
        "│   ├── db/  (2)",
        "│   │   ├── host",
        "│   │   └── port",
        "│   └── web",
        "├── jobs",
        "└── jobs/  (2)",
        "    ├── 1",
        "    └── 2",
    ]


def test_prefix_need_not_end_with_the_separator(run, filled):
    assert lines(run, "config/db/") == [
        "config/db/  (2 keys, revision 7)", "├── host", "└── port"
    ]  # fmt: skip
    assert lines(run, "config/d", "--depth=1") == [
        "config/d  (2 keys, revision 7)", "└── db/  (2)"
    ]  # fmt: skip
    assert lines(run, "nothing") == ["nothing  (0 keys, revision 7)"]


def test_levels_are_expanded_only_if_they_fit_completely(run, filled):
    closed = ["all keys  (6 keys, revision 7)", "├── config/  (3)", "├── jobs", "└── jobs/  (2)"]
    assert lines(run, "--limit=6") == closed
    assert lines(run, "--depth=1") == closed
    assert "│   ├── db/  (2)" in lines(run, "--limit=7")
    assert "│   │   ├── host" not in lines(run, "--limit=7")


def test_entries_that_do_not_fit_are_counted(run, filled):
    assert lines(run, "--limit=1") == [
        "all keys  (6 keys, revision 7)",
        "├── config/  (3)",
        "└── … and 3 keys more: raise --limit to see them",
    ]


def test_custom_separator_and_older_revision(run, filled):
    filled.put("a.b.c", "x")
    assert lines(run, "a", "--separator=.") == [
        "a  (1 key, revision 8)", "└── a.  (1)", "    └── b.  (1)", "        └── c"
    ]  # fmt: skip
    assert lines(run, "config/", "--revision=2") == ["config/  (1 key, revision 2)", "└── db/  (1)",
                                                     "    └── host"]  # fmt: skip
    assert run("tree", "--separator=")[0] == 2


def test_branches_are_ascii_without_utf_8(run, filled, monkeypatch):
    monkeypatch.setenv("LC_ALL", "C")
    filled.put("größe/\x1b[31m", "x")
    assert lines(run, "gr") == [
        r"gr  (1 key, revision 8)", r"`-- gr\u00f6\u00dfe/  (1)", r"    `-- \x1b[31m"
    ]  # fmt: skip


def test_json_output_is_nested(run, filled):
    filled.put(b"\xff", "x")
    code, out, _ = run("tree", "-w", "json", "--depth=1")
    assert code == 0
    assert json.loads(out) == {
        "revision": 8,
        "prefix": "",
        "keys": 7,
        "more": False,
        "children": [
            {"prefix": "config/", "keys": 3},
            {"key": "jobs"},
            {"prefix": "jobs/", "keys": 2},
            {"key_base64": "/w=="},
        ],
    }
