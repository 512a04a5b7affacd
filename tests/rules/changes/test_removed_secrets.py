"""A prune deletes a secret only if the export or Git had its file."""

import pytest

from tests.kvstore.cli.support import set_policy
from tests.kvstore.tools.gitops.repositories import commit, git, isolate, write

pytest_plugins = ["kvstore.testing.fixtures"]

LONG_AGO = "2020-01-01T00:00:00Z"


@pytest.fixture
def prune(run, db, tmp_path, monkeypatch):
    """Store a secret, and return a function that prunes and reports whether the secret is left."""
    isolate(monkeypatch, tmp_path)
    set_policy(db, b"app/pin", secret=True)
    db.put("app/mode", "one")
    db.put("app/pin", "hunter2")

    def prune(location):
        code, _, errors = run("apply", "-y", "--prune", "--prefix=app/", str(location))
        assert code == 0, errors
        return db.get("app/pin") is not None

    return prune


def without_pin(file):
    lines = file.read_text().splitlines(keepends=True)
    file.write_text("".join(line for line in lines if "pin" not in line))


def test_removing_an_exported_file_deletes_its_secret_once(run, db, tmp_path, prune):
    run("export", "app/", str(folder := tmp_path / "app"))
    assert prune(folder)
    (folder / "pin").unlink()
    assert run("apply", "-y", str(folder))[0] == 0
    assert db.get("app/pin") is not None
    assert not prune(folder)
    db.put("app/pin", "hunter3")
    assert prune(folder)


@pytest.mark.parametrize("to_stdout", [False, True])
def test_removing_an_exported_line_keeps_its_secret(run, db, tmp_path, prune, to_stdout):
    file = tmp_path / "app.yaml"
    _, output, _ = run("export", "app/", "-" if to_stdout else str(file))
    if to_stdout:
        file.write_bytes(output)
    without_pin(file)
    assert prune(file)


@pytest.mark.parametrize("value", ["''", "former"])
def test_removing_a_line_from_git_keeps_its_secret(tmp_path, prune, value):
    commit(top := tmp_path / "repo", {"app.yaml": f"mode: one\npin: {value}\n"})
    without_pin(top / "app.yaml")
    assert prune(top / "app.yaml")
    commit(top, {})
    assert prune(top / "app.yaml")


def test_export_does_not_delete_a_secret_that_was_rotated_since(run, db, tmp_path, prune):
    run("export", "app/", str(folder := tmp_path / "app"))
    db.put("app/pin", "hunter3")
    (folder / "pin").unlink()
    code, _, errors = run("apply", "-y", "--prune", str(folder))
    assert code == 1
    assert "app/pin changed after" in errors


def test_export_of_another_prefix_is_no_evidence(run, db, tmp_path, prune):
    db.put("staging/mode", "one")
    db.put("staging/pin", "test")
    run("export", "staging/", str(folder := tmp_path / "staging"))
    (folder / "pin").unlink()
    assert prune(folder)


@pytest.mark.parametrize("is_committed", [False, True])
def test_removing_a_file_from_git_deletes_its_secret(tmp_path, prune, is_committed):
    commit(top := tmp_path / "repo", {"app/mode": "one"})
    assert prune(top / "app")
    commit(top, {"app/pin": "********"})
    assert prune(top / "app")
    (top / "app/pin").unlink()
    if is_committed:
        commit(top, {})
    assert not prune(top / "app")


def test_applied_removal_does_not_delete_the_next_secret(db, tmp_path, prune):
    commit(top := tmp_path / "repo", {"app/mode": "one", "app/pin": "********"})
    (top / "app/pin").unlink()
    commit(top, {})
    assert not prune(top / "app")
    db.put("app/pin", "hunter3")
    assert prune(top / "app")


def test_old_removal_does_not_delete_a_secret_even_if_a_merge_repeats_it(
    tmp_path, prune, monkeypatch
):
    monkeypatch.setenv("GIT_COMMITTER_DATE", LONG_AGO)
    commit(top := tmp_path / "repo", {"app/mode": "one", "app/pin": "old"})
    git(top, "branch", "old")
    (top / "app/pin").unlink()
    commit(top, {})
    assert prune(top / "app")
    monkeypatch.delenv("GIT_COMMITTER_DATE")
    git(top, "switch", "old")
    commit(top, {"app/rps": "5"})
    git(top, "switch", "main")
    git(top, "merge", "--no-edit", "old")
    assert prune(top / "app")


def test_ignored_file_keeps_its_secret(tmp_path, prune):
    commit(top := tmp_path / "repo", {"app/mode": "one", "app/pin": "hunter2"})
    git(top, "rm", "app/pin")
    write(top, {".gitignore": "pin\n"})
    commit(top, {})
    assert prune(top / "app")
