"""A generated file is checked, replaced, reloaded and restored in the right order."""

import os
from pathlib import Path

import pytest

from kvstore.tools.programs.check_command import CheckCommand
from kvstore.tools.programs.destination import Destination, ProgramDown, ReloadFailed
from kvstore.tools.programs.feed import Rejected

RELOAD = "cat app.conf >> reloads"


@pytest.fixture
def path(tmp_path, monkeypatch):
    directory = tmp_path / "it's a $dir"
    directory.mkdir()
    monkeypatch.chdir(directory)
    Path("app.conf").write_text("old;")
    return directory / "app.conf"


def files():
    return {each.name: each.read_text() for each in Path().iterdir()}


def test_check_sees_the_new_file_first_and_reload_runs_once_per_change(path):
    destination = Destination(path, "cat {} app.conf >> checks", RELOAD)
    assert [destination.update(each) for each in (b"old;", b"new;", b"new;")] == [
        False,
        True,
        False,
    ]
    assert files() == {"app.conf": "new;", "checks": "new;old;", "reloads": "new;"}


def test_mode_owner_and_symbolic_link_are_kept(path):
    owner = (12, 34) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    os.chown(path, *owner)
    path.chmod(0o640)
    Path("link").symlink_to(path)
    with path.open() as reader:
        Destination(Path("link")).update(b"new;", is_private=True)
        assert reader.read() == "old;"
    status = path.stat()
    assert (status.st_mode & 0o777, status.st_uid, status.st_gid) == (0o640, *owner)
    assert (Path("link").is_symlink(), path.read_text()) == (True, "new;")


@pytest.mark.parametrize("file", ["{}", "app.conf"])
def test_failed_check_keeps_the_old_file_and_does_not_reload(path, file):
    with pytest.raises(Rejected, match="the check command exited with code 2: new;"):
        Destination(path, f"cat {file}; exit 2", RELOAD).update(b"new;")
    assert files() == {"app.conf": "old;"}


def test_failed_reload_restores_and_reloads_the_old_file(path):
    with pytest.raises(ReloadFailed, match="the reload command exited with code 1"):
        Destination(path, reload=f"{RELOAD}; grep -q old app.conf").update(b"new;")
    assert files() == {"app.conf": "old;", "reloads": "new;old;"}


def test_verify_is_repeated_until_the_program_has_the_checksum(path):
    verify = 'echo "$KVSTORE_CHECKSUM" >> verified; test "$(wc -l < verified)" -eq 2'
    assert Destination(path, reload=RELOAD, verify=verify).update(b"new;", checksum="c")
    assert files() == {"app.conf": "new;", "reloads": "new;", "verified": "c\nc\n"}


def test_failed_verify_restores_and_reloads_the_old_file(path, monkeypatch):
    monkeypatch.setattr("kvstore.tools.programs.destination.VERIFY_SECONDS", 0)
    with pytest.raises(ReloadFailed, match="the verify command exited with code 1"):
        Destination(path, reload=RELOAD, verify="false").update(b"new;")
    assert files() == {"app.conf": "old;", "reloads": "new;old;"}


def test_program_that_reloads_neither_file_is_down(path):
    with pytest.raises(ProgramDown):
        Destination(path, reload="false").update(b"new;")
    assert path.read_text() == "old;"


@pytest.mark.parametrize(
    "commands",
    [{"reload": "false"}, {"check": "false"}, {"check": "true", "verify": "false"}],
    ids=["unchecked", "check", "verify"],
)
def test_failure_removes_a_first_file(path, monkeypatch, commands):
    monkeypatch.setattr("kvstore.tools.programs.destination.VERIFY_SECONDS", 0)
    path.unlink()
    with pytest.raises(Rejected):
        Destination(path, **commands).update(b"new;")
    assert files() == {}


@pytest.mark.parametrize("check", ["test -s {}", "test -s app.conf"])
@pytest.mark.parametrize("clear", [Path.unlink, lambda path: path.write_text("")])
def test_first_file_that_passed_its_check_stays_until_the_program_starts(path, check, clear):
    clear(path)
    destination = Destination(path, check, f"test -e started && {RELOAD}")
    for _ in range(2):
        with pytest.raises(ProgramDown):
            destination.update(b"new;")
        assert not destination.undo_unchecked()
        assert path.read_text() == "new;"
    Path("started").touch()
    assert destination.update(b"new;")
    assert files() == {"app.conf": "new;", "reloads": "new;", "started": ""}


def test_reload_that_a_crash_prevented_runs_at_the_next_start(path, monkeypatch):
    def crash(*_):
        raise SystemExit

    with monkeypatch.context() as patch:
        patch.setattr(Destination, "_reload", crash)
        with pytest.raises(SystemExit):
            Destination(path, reload=RELOAD).update(b"new;")
    assert Destination(path, reload=RELOAD).update(b"new;")
    assert files() == {"app.conf": "new;", "reloads": "new;"}


def test_hanging_command_is_killed(path):
    with pytest.raises(Rejected, match="did not finish within"):
        Destination(path, "tail -f {}", timeout_seconds=0.01).update(b"new;")
    assert files() == {"app.conf": "old;"}


@pytest.mark.parametrize(
    ("name", "message"), [(".", "not a regular file"), ("a/b", "No such file")]
)
def test_unusable_destination_is_named(path, name, message):
    with pytest.raises(Rejected, match=message):
        Destination(Path(name)).update(b"new;")


def test_interrupted_check_is_undone_at_the_next_start(path, monkeypatch):
    def die(*_):
        raise SystemExit

    destination = Destination(path, "true")
    monkeypatch.setattr(CheckCommand, "run", die)
    with pytest.raises(SystemExit):
        destination.update(b"new;")
    assert path.read_text() == "new;"
    assert [destination.undo_unchecked(), destination.undo_unchecked()] == [True, False]
    assert path.read_text() == "old;"


def test_rollback_stays_in_the_file_while_the_program_is_down(path):
    with pytest.raises(ProgramDown):
        Destination(path, reload="false").update(b"stable", is_rollback=True)
    assert path.read_text() == "stable"
    with pytest.raises(Rejected):
        Destination(path, check="false", reload="false").update(b"invalid", is_rollback=True)
    assert path.read_text() == "stable"
    assert Destination(path, reload="true").update(b"stable"), "the reload is still pending"
