"""The ``export``, ``diff`` and ``apply`` commands."""

import json
import sys
from types import SimpleNamespace
from typing import ClassVar

import pytest

from kvstore.client import op
from kvstore.types import PutRequest, calls
from tests.kvstore.changes.folders.keys import MARKUP, NASTY
from tests.support.batches import without_batches

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def folder(tmp_path, run, db):
    """Return a folder with two exported keys."""
    db.put("config/port", "8080")
    db.put("config/db/host", "db1")
    db.put("other", "x")
    assert run("export", "config/", str(tmp_path / "config"))[0] == 0
    return tmp_path / "config"


@pytest.fixture
def terminal(monkeypatch):
    """Return a fake terminal that replies to prompts."""

    class Terminal:
        prompts: ClassVar[list[str]] = []

        def __call__(self, word: str, before=lambda: None):
            def read(question: str, **_: object) -> bool:
                self.prompts.append(question)
                before()
                return word == "y"

            monkeypatch.setattr("click.confirm", read)

    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: True))
    return Terminal()


def test_export_writes_one_file_per_key_and_records_the_prefix(folder, run):
    assert (folder / "port").read_bytes() == b"8080"
    assert (folder / "db" / "host").read_bytes() == b"db1"
    assert (folder / ".kvstore.yaml").read_text().endswith("\nprefix: config/\n")
    assert (folder / ".gitattributes").read_text().endswith("* -text\n")
    assert run("diff", str(folder)) == (0, b"", "")
    assert run("apply", str(folder)) == (0, b"nothing to change\n", "")


def test_change_is_shown_and_applied(folder, run, db):
    (folder / "port").write_text("8081\n")
    (folder / "new").write_text("x")
    (folder / "db" / "host").unlink()
    code, out, err = run("diff", str(folder))
    shown = (
        "deleted config/db/host\n-db1\nadded config/new\n+x\nchanged config/port\n-8080\n+8081\n"
    )
    empty = "warning: empty folders are skipped: db/; to keep one, add a file to it\n"
    assert (code, out.decode(), err) == (1, shown, empty)
    assert run("diff", "--prune=false", "--keys-only", str(folder))[:2] == (
        1,
        b"added config/new\nchanged config/port\n",
    )
    code, out, err = run("apply", "--yes", str(folder))
    assert (code, out.decode().splitlines()[-1]) == (
        0,
        f"1 added, 1 changed, revision {db.get('config/new').revision}",
    )
    kept = f"keeping keys that are not in {folder}: config/db/host (--prune deletes them)\n"
    assert err == empty + kept
    assert db.get("config/port").text == "8081"
    assert db.get("config/port").revision == db.get("config/new").revision
    assert run("apply", "--yes", "--prune", str(folder))[0] == 0
    assert [item.key for item in db.items()] == ["config/new", "config/port", "other"]


def test_diff_as_json(folder, run, db):
    db.put(b"config/\xff", b"\xfe")
    (folder / "port").write_text("8081")
    code, out, _ = run("diff", "-w", "json", str(folder))
    found = json.loads(out)
    assert code == 1
    assert found.pop("revision") == db.get(b"config/\xff").revision
    assert found == {
        "prefix": "config/",
        "changes": [
            {"change": "changed", "key": "config/port", "old_value": "8080", "value": "8081"},
            {"change": "deleted", "key_base64": "Y29uZmlnL/8=", "old_value_base64": "/g=="},
        ],
    }


def test_plan_and_result_as_json(folder, run, db):
    (folder / "port").write_text("8081")
    change = {"change": "changed", "key": "config/port", "old_value": "8080", "value": "8081"}
    before = db.get("other").revision
    plan = {"prefix": "config/", "revision": before, "changes": [change]}
    code, out, _ = run("apply", "-w", "json", str(folder))
    assert (code, out) == (2, b"")
    code, out, _ = run("apply", "--dry-run", "-w", "json", str(folder))
    assert (code, json.loads(out)) == (0, plan | {"new_revision": None})
    code, out, _ = run("apply", "--yes", "-w", "json", str(folder))
    assert (code, json.loads(out)) == (0, plan | {"new_revision": before + 1})
    code, out, _ = run("apply", "--yes", "-w", "json", str(folder))
    found = json.loads(out)
    assert (code, found["changes"], found["new_revision"]) == (0, [], None)
    assert run("apply", "--watch", "-w", "json", str(folder))[0] == 2


def test_error_has_a_different_exit_code_than_a_difference(run, db, tmp_path):
    for arguments in ((str(tmp_path / "none"),), (str(tmp_path),), ("--branch=x", str(tmp_path))):
        code, out, err = run("diff", *arguments)
        assert (code, out) == (2, b"")
        assert err.startswith("error: ")


def test_apply_without_a_terminal_requires_yes(folder, run, db, monkeypatch):
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: False))
    (folder / "port").write_text("8081")
    code, out, err = run("apply", str(folder))
    assert (code, out) == (2, b"changed config/port\n-8080\n+8081\n")
    assert "cannot prompt without a terminal: pass --yes to apply" in err
    assert db.get("config/port").text == "8080"
    assert run("apply", "--dry-run", str(folder))[:2] == (0, out + b"dry run: 1 changed\n")
    assert db.get("config/port").text == "8080"


def test_apply_prompts_before_deleting(folder, run, db, terminal):
    (folder / "port").unlink()
    terminal("n")
    assert run("apply", "--prune", str(folder))[0] == 1
    assert terminal.prompts == ["1 deleted at http://memory, in one transaction: apply?"]
    assert db.get("config/port") is not None
    terminal("y")
    assert run("apply", "--prune", str(folder))[0] == 0
    assert db.get("config/port") is None


def test_nothing_is_written_if_a_key_changed_since_the_plan(folder, run, db, terminal):
    (folder / "port").write_text("1")
    (folder / "new").write_text("1")
    terminal("y", before=lambda: db.put("config/port", "9"))
    code, _, err = run("apply", str(folder))
    assert code == 1
    assert "config/port changed since the plan was made, and nothing was written" in err
    assert db.get("config/new") is None
    terminal("y", before=lambda: db.put("config/new", "2"))
    assert "config/new changed since" in run("apply", "--force", str(folder))[2]
    assert db.get("config/port").text == "9"


def test_key_keeps_its_lease_and_the_plan_shows_it(folder, run, db):
    with db.lease(60) as lease:
        db.put("config/port", "8080", lease=lease)
        before = db.get("config/port").lease
        (folder / "port").write_text("8081")
        code, out, _ = run("apply", "--yes", "--force", str(folder))
        assert code == 0
        assert out.startswith(b"changed config/port (keeps lease %x," % before)
        assert (db.get("config/port").text, db.get("config/port").lease) == ("8081", before)


def test_large_plan_is_split_with_a_notice(run, db, tmp_path, monkeypatch):
    without_batches(monkeypatch, db)
    big = tmp_path / "big"
    run("export", "big/", str(big))
    for number in range(200):
        (big / f"{number:03}").write_text("x")
    code, out, err = run("apply", "--yes", "--keys-only", str(big))
    assert (code, out.splitlines()[-1].startswith(b"200 added, revision ")) == (0, True)
    assert err.startswith("using 2 transactions to stay within the server's limits")
    assert len({item.revision for item in db.items("big/")}) == 2
    (big / "large").write_bytes(b"x" * 2_000_000)
    code, _, err = run("apply", "--yes", str(big))
    assert code == 1
    assert "big/large is too large: the request is 2000" in err


def test_rerun_finishes_an_interrupted_apply(run, db, tmp_path, monkeypatch):
    big = tmp_path / "big"
    run("export", "big/", str(big))
    for number in range(200):
        (big / f"{number:03}").write_text("x")
    without_batches(monkeypatch, db)
    invoke = db.transport.invoke

    async def interrupted(row, request, **options):
        response = await invoke(row, request, **options)
        if row is calls.TXN and response.succeeded and request.success:
            raise KeyboardInterrupt
        return response

    with monkeypatch.context() as patch:
        patch.setattr(db.transport, "invoke", interrupted)
        code, _, err = run("apply", "--yes", "--keys-only", str(big))
    assert (code, err.strip().splitlines()[-1]) == (
        130,
        "0 of 2 transactions were applied; run the command again to finish",
    )
    assert len(list(db.items("big/"))) == 128
    assert run("apply", "--yes", "--keys-only", str(big))[0] == 0
    assert len(list(db.items("big/"))) == 200


def test_deleting_all_keys_requires_confirmation(folder, run, db):
    (folder / "port").unlink()
    (folder / "db" / "host").unlink()
    code, _, err = run("apply", "--yes", "--prune", str(folder))
    assert (
        code,
        "--prune would delete all 2: use 'kvstore del --prefix config/' if that is intended" in err,
    ) == (
        1,
        True,
    )
    assert db.get("config/port") is not None


def test_any_key_round_trips_through_files_and_yaml(run, db, tmp_path):
    stored = {b"all/" + key: key for key in NASTY}
    for start in range(0, len(NASTY), 50):
        db.txn(then=[op.put(b"all/" + key, key) for key in NASTY[start : start + 50]])
    for place in (tmp_path / "all", tmp_path / "all.yaml"):
        assert run("export", "all/", str(place))[0] == 0
        assert run("diff", str(place)) == (0, b"", "")
        db.delete_prefix("all/")
        assert run("apply", "--yes", "--keys-only", str(place))[0] == 0
        assert {item.key_bytes: item.value for item in db.items("all/")} == stored
    assert sorted(path.name for path in tmp_path.iterdir()) == [".kvstore", "all", "all.yaml"]


def test_markup_and_escapes_are_shown_as_text(run, db, tmp_path):
    db.put(MARKUP, b"\x1b[31m" + MARKUP)
    run("export", "", str(tmp_path / "x"))
    (name,) = (path.name for path in (tmp_path / "x").iterdir() if path.name[0] != ".")
    assert name == "%3Cimg src=x onerror=alert(1)%3E"
    (tmp_path / "x" / name).unlink()
    (tmp_path / "x" / "\x1b[31m").write_text("a")
    code, out, _ = run("diff", str(tmp_path / "x"))
    assert (code, out.decode()) == (
        1,
        f"added \\x1b[31m\n+a\ndeleted {MARKUP.decode()}\n-\\x1b[31m{MARKUP.decode()}\n",
    )


def test_export_lists_the_files_it_keeps(folder, run, db, tmp_path):
    db.delete("config/port")
    code, out, err = run("export", "config/", str(folder))
    assert (code, out.decode().partition(": ")[2]) == (0, "0 files written, 0 removed\n")
    assert err == "kept: port (not in the store; --prune removes them)\n"
    code, _, err = run("export", "--prune", "config/", str(folder))
    assert code == 2
    assert "not in the store: port" in err
    assert "pass --yes to remove them" in err
    assert (folder / "port").exists()
    assert run("export", "--prune", "--yes", "config/", str(folder))[2] == ""
    assert not (folder / "port").exists()
    assert "holds the prefix 'config/'" in run("export", "other", str(folder))[2]
    other = tmp_path / "other"
    other.mkdir()
    (other / "README.md").write_text("mine")
    err = run("export", "a/", str(other))[2]
    assert "kept: README.md (they predate the export" in err
    assert err.endswith("no key begins with 'a/'\n")
    assert (other / "README.md").read_text() == "mine"


def test_export_lists_files_before_removing_them(folder, run, db, tmp_path):
    db.delete("config/port")
    db.put("config/new", "1")
    code, out, _ = run("export", "--prune", "--dry-run", "config/", str(folder))
    assert (code, out.decode().partition(": ")[2]) == (
        0,
        "dry run: 1 file written, 1 removed\nwould remove port\n",
    )
    assert sorted(path.name for path in folder.iterdir() if path.name[0] != ".") == ["db", "port"]
    assert run("export", "--dry-run", "config/", str(tmp_path / "none"))[0] == 0
    assert run("export", "--dry-run", "config/", str(tmp_path / "none" / "a.yaml"))[0] == 0
    assert not (tmp_path / "none").exists()


def test_export_of_no_keys_prunes_nothing(folder, run):
    code, _, err = run("export", "--prune", "nothing/", str(folder))
    assert (code, "no key begins with 'nothing/'" in err) == (1, True)
    assert (folder / "port").exists()


def test_export_can_read_a_past_revision(folder, run, db, tmp_path):
    before = db.get("config/port").revision
    db.put("config/port", "9")
    run("export", f"--rev={before}", "config/", str(tmp_path / "old.yaml"))
    assert (tmp_path / "old.yaml").read_text().endswith('keys:\n  port: "8080"\n')


def test_prefix_without_a_slash_gives_a_hint(run, db, tmp_path):
    db.put("config/port", "1")
    err = run("export", "config", str(tmp_path / "x"))[2]
    assert (
        err == "file names begin with %2F because 'config' has no trailing slash: try 'config/'\n"
    )


def test_yaml_file_keeps_extra_keys_until_pruned(folder, run, db, tmp_path):
    place = str(tmp_path / "c.yml")
    assert run("export", "config/", place)[0] == 0
    db.delete("config/port")
    assert run("export", "config/", place)[2].startswith("kept: port (not in the store")
    assert 'port: "8080"' in (tmp_path / "c.yml").read_text()
    run("export", "--prune", "config/", place)
    assert "8080" not in (tmp_path / "c.yml").read_text()
    (tmp_path / "mine.yaml").write_text("a: b\n")
    assert "line 1: expected prefix, keys" in run("export", "a", str(tmp_path / "mine.yaml"))[2]
    assert (tmp_path / "mine.yaml").read_text() == "a: b\n"


def test_apply_makes_two_calls_and_diff_makes_one(folder, run, db, monkeypatch):
    (folder / "port").write_text("8081")
    invoke, made = db.transport.invoke, []

    def counting(row, *arguments, **options):
        made.append(row)
        return invoke(row, *arguments, **options)

    monkeypatch.setattr(db.transport, "invoke", counting)
    assert (run("diff", str(folder))[0], made) == (1, [calls.CHANGE])
    made.clear()
    assert (run("apply", "--yes", str(folder))[0], made) == (0, [calls.CHANGE, calls.CHANGE])


def test_unattended_apply_never_overwrites_a_change_after_its_dry_run(folder, run, db, monkeypatch):
    (folder / "port").write_text("8081")
    invoke = db.transport.invoke

    async def racing(row, *arguments, **options):
        if row is calls.CHANGE and not arguments[0].dry_run:
            await invoke(calls.PUT, PutRequest(b"config/port", b"theirs"))
        return await invoke(row, *arguments, **options)

    monkeypatch.setattr(db.transport, "invoke", racing)
    code, _, err = run("apply", "--yes", str(folder))
    assert (code, db.get("config/port").text) == (1, "theirs")
    assert "config/port changed since the plan was made, and nothing was written" in err
