"""Tests for ``kvstore edit``: storing the edited value, and keeping the draft on failure."""

import io
import re
import shutil
import stat
import sys
from pathlib import Path

import pytest

from kvstore.cli.keys import edit_session
from kvstore.cli.keys.editor import Draft, command_of
from tests.kvstore.cli.support import set_policy

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def drafts(monkeypatch, tmp_path):
    """Return the directory that holds drafts."""
    folder = tmp_path / "drafts"
    folder.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(folder))
    return folder


@pytest.fixture
def editor(monkeypatch, tmp_path, drafts):
    """Return a function that installs a shell script as the editor."""
    monkeypatch.delenv("VISUAL", raising=False)
    monkeypatch.setattr(edit_session, "QUICK_SECONDS", 0)

    def install(script):
        path = tmp_path / "an editor"
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
        monkeypatch.setenv("EDITOR", f"'{path}' --option")

    return install


def kept_draft(err: str) -> Path:
    match = re.search(r"your text is kept in (.*)\n", err)
    assert match, err
    return Path(match[1])


def test_saved_value_is_stored_and_the_draft_is_removed(run, db, editor, drafts, tmp_path):
    db.put("config/app.json", "port=1")
    editor(f'stat -c "%a" "$2" "$(dirname "$2")" >"{tmp_path}/seen"; echo "$2" >>"{tmp_path}/seen"'
           '; sed -i s/1/2/ "$2"')  # fmt: skip
    assert run("edit", "config/app.json") == (0, b"config/app.json changed, at revision 3\n", "")
    assert db.get("config/app.json").value == b"port=2"
    file_mode, folder_mode, path = (tmp_path / "seen").read_text().splitlines()
    assert (file_mode, folder_mode, Path(path).name) == ("600", "700", "app.json")
    assert list(drafts.iterdir()) == []


def test_unchanged_value_is_not_written(run, db, editor):
    db.put("a", "one\n")
    for script in ("true", 'cp "$2" x; cat x >"$2"; rm x'):
        editor(script)
        assert run("edit", "a") == (0, b"", "no changes; nothing was written\n")
    assert db.get("a").revision == 2


@pytest.mark.parametrize(
    ("old", "typed", "stored"),
    [
        ("one", r"two\n", b"two"),
        ("one", r"two\r\n", b"two"),
        ("one\n", r"two\n", b"two\n"),
        ("one\n", "two", b"two"),
        ("one", r"two\n\n", b"two\n"),
    ],
)
def test_newline_added_by_the_editor_is_not_stored(run, db, editor, old, typed, stored):
    db.put("a", old)
    editor(f"printf '{typed}' >\"$2\"")
    assert run("edit", "a")[0] == 0
    assert db.get("a").value == stored


def test_new_key_is_reported_and_created(run, db, editor):
    editor('echo 1 >"$2"')
    assert run("edit", "b\n") == (0, b"b\\n created, at revision 2\n", "b\\n is a new key\n")
    assert db.get("b\n").value == b"1"
    editor("true")
    assert run("edit", "c")[0] == 0
    assert db.get("c") is None


def test_key_keeps_its_lease(run, db, editor):
    with db.lease(ttl=60) as lease:
        db.put("a", "1", lease=lease)
        editor('echo 2 >"$2"')
        assert run("edit", "a")[0] == 0
        item = db.get("a")
        assert (item.value, item.lease) == (b"2", lease.id)


def test_binary_value_requires_hex_mode(run, db, editor):
    db.put("a", bytes(range(20)))
    editor('sed -i "s/^10 11/ff 11/" "$2"')
    code, _, err = run("edit", "a")
    assert (code, "--hex" in err) == (1, True)
    assert run("edit", "a", "--hex")[0] == 0
    assert db.get("a").value == bytes([*range(16), 0xFF, *range(17, 20)])
    editor('echo zz >>"$2"')
    code, _, err = run("edit", "a", "--hex")
    assert (code, "line 3 is not valid hexadecimal" in err) == (1, True)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ('echo 2 >"$2"; exit 3', "exited with code 3"),
        (r"""printf '\377' >"$2" """, "not UTF-8"),
    ],
)
def test_draft_is_kept_if_it_cannot_be_stored(run, db, editor, script, message):
    db.put("a", "1")
    editor(script)
    code, _, err = run("edit", "a")
    assert (code, message in err) == (1, True), err
    path = kept_draft(err)
    assert path.read_bytes() in (b"2\n", b"\xff")
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert db.get("a").value == b"1"
    shutil.rmtree(path.parent)


def test_failed_editor_leaves_no_draft_if_nothing_changed(run, db, editor, drafts):
    db.put("a", "1")
    for script in ("exit 1", 'rm "$2"'):
        editor(script)
        code, _, err = run("edit", "a")
        assert (code, "kept" in err) == (1, False)
    assert list(drafts.iterdir()) == []


def test_concurrent_write_is_kept_and_both_diffs_are_shown(run, db, editor, monkeypatch):
    db.put("a", "host=a\nport=1")
    original = Draft.edit

    def edit_with_concurrent_write(draft):
        db.put("a", "host=b\nport=1")
        return original(draft)

    monkeypatch.setattr(Draft, "edit", edit_with_concurrent_write)
    editor('sed -i s/port=1/port=2/ "$2"')
    code, out, err = run("edit", "a")
    assert (code, out) == (1, b"")
    assert err.splitlines()[:9] == [
        "a was changed at revision 3 while you edited it, so nothing was written",
        "their changes:", "-host=a", "+host=b", " port=1",
        "your changes:", " host=a", "-port=1", "+port=2",
    ]  # fmt: skip
    assert kept_draft(err).read_text() == "host=a\nport=2"
    assert db.get("a").value == b"host=b\nport=1"


@pytest.fixture
def write_concurrently(monkeypatch, db):
    """Return a function that makes another client write a value while the editor is open."""

    def write_concurrently(value):
        original = Draft.edit

        def edit(draft):
            db.put("a", value)
            return original(draft)

        monkeypatch.setattr(Draft, "edit", edit)

    return write_concurrently


def test_concurrent_write_of_the_same_value_leaves_nothing_to_do(
    run, db, editor, write_concurrently
):
    db.put("a", "1")
    write_concurrently("2")
    editor('echo 2 >"$2"')
    expected = "a was already set to this value at revision 3\nnothing to do\n"
    assert run("edit", "a") == (0, b"", expected)
    assert db.get("a").revision == 3


def test_concurrent_rewrite_of_the_original_value_is_not_a_conflict(
    run, db, editor, write_concurrently
):
    db.put("a", "1")
    write_concurrently("1")
    editor('echo 2 >"$2"')
    assert run("edit", "a") == (0, b"a changed, at revision 4\n", "")


def test_gui_editors_get_their_wait_option():
    assert command_of("code") == ["code", "--wait"]
    assert command_of("'/opt/my editors/subl' -n") == ["/opt/my editors/subl", "-n", "--wait"]
    for editor in ("vi", "code --wait", "code -w", "gvim -f", "emacsclient -t"):
        assert command_of(editor) == editor.split()


@pytest.mark.parametrize("editor", ["/nowhere/vi", "vi 'x"])
def test_editor_that_cannot_start_is_reported(run, db, monkeypatch, editor):
    monkeypatch.setenv("VISUAL", editor)
    code, _, err = run("edit", "a")
    assert (code, "cannot start the editor; set VISUAL or EDITOR" in err) == (1, True)


def test_prefix_is_saved_with_its_types_in_one_revision(run, db, editor, tmp_path):
    db.apply("app/", "db: {port: 1, pin: hunter2}\nold: x\n")
    set_policy(db, prefix=b"app/db/pin", secret=True)
    new = r"s/old: x/maintenance: false\nzip: '1'/"
    editor(f'cp "$2" {tmp_path}/seen; sed -i -e s/1/2/ -e "{new}" "$2"; sed -i "s/$/\\r/" "$2"')
    code, out, errors = run("edit", "--prefix", "app", "-m", "why")
    assert (code, errors, b"2 added, 1 changed, 1 deleted" in out) == (0, "", True)
    assert (tmp_path / "seen").read_text() == 'db:\n  port: 1\n  pin: "********"\nold: x\n'
    assert db.get("app/db/port").revision == db.get("app/zip").revision
    assert db.history("app/zip")[0].message == "why"
    saved = run("export", "--format=document", "--reveal", "app/", "-")[1]
    assert saved.startswith(b'db:\n  port: 2\n  pin: hunter2\nmaintenance: false\nzip: "1"\n#')


@pytest.mark.parametrize(
    ("text", "problem"), [("port: [", "line "), ("port: x", "app/port"), ("", "empty")]
)
def test_rejected_prefix_edit_is_kept(run, db, editor, text, problem):
    db.apply("app/", "port: 1")
    set_policy(db, schema='{"properties": {"port": {"type": "integer"}}}')
    editor(f'echo "{text}" >"$2"')
    code, _, errors = run("edit", "--prefix", "app/")
    assert (code, problem in errors, db.get("app/port").text) == (1, True, "1")
    assert kept_draft(errors).read_text() == f"{text}\n"


def test_prefix_can_be_created_left_unchanged_rolled_out_and_emptied(run, db, editor):
    editor('echo "port: 1" >>"$2"')
    assert run("edit", "--prefix", "app/")[0] == 0
    editor("true")
    assert run("edit", "--prefix", "app/") == (0, b"", "no changes; nothing was written\n")
    editor('echo "debug: false" >>"$2"')
    assert run("edit", "--prefix", "app/", "--steps=none")[0] == 0
    assert b"debug = false (boolean)" in run("explain", "app/")[1]
    editor('echo "{}" >"$2"')
    assert run("edit", "--prefix", "app/")[0] == 0
    assert [item.key for item in db.items("app/")] == ["app/"]


@pytest.mark.usefixtures("drafts")
@pytest.mark.parametrize(("key", "runs"), [("app/c", 2), ("app/pin", 1)])
def test_concurrent_change_to_a_prefix_survives(run, db, monkeypatch, key, runs):
    db.apply("app/", "a: 1\npin: x\nc: x")
    set_policy(db, prefix=b"app/pin", secret=True)
    seen = []

    def edit(draft):
        seen.append(draft.read())
        draft.write(draft.read().replace(b"a: 1", b"a: 2"))
        db.put(key, "theirs")
        return 10

    monkeypatch.setattr(Draft, "edit", edit)
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    assert run("edit", "--prefix", "app/")[0] == 0
    assert (db.get("app/a").text, db.get(key).text, len(seen)) == ("2", "theirs", runs)


def test_edit_asks_for_a_message_and_masks_conflicts(run, db, monkeypatch):
    set_policy(db, require_message=True, secret=True)
    db.put("app/a", "hunter1", message="first")
    edits = ["hunter3", "hunter4"]

    def edit(draft):
        if len(edits) == 2:
            db.put("app/a", "hunter2", message="concurrent")
        draft.write(edits.pop(0).encode())
        return 10

    monkeypatch.setattr(Draft, "edit", edit)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"rotate\n")))
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    code, _, err = run("edit", "app/a")
    assert (code, "their changes:\n-********\n+********" in err, "hunter" in err) == (
        0,
        True,
        False,
    )
    last = db.history("app/a", reveal=True)[-1]
    assert (last.item.value, last.message) == (b"hunter4", "rotate")
