"""Plans that would undo someone else's change, and the default message of a commit."""

from __future__ import annotations

import pytest

from kvstore.client import attributed
from kvstore.tools.gitops import drift
from tests.kvstore.cli.support import set_policy
from tests.kvstore.tools.gitops.repositories import commit, isolate, write

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def folder(run, db, tmp_path, monkeypatch):
    isolate(monkeypatch, tmp_path)
    db.put("app/mode", "one")
    db.put("app/rps", "100")
    assert run("export", "app/", str(tmp_path / "app"))[0] == 0
    return tmp_path / "app"


@pytest.mark.parametrize("command", [["apply", "-y"], ["rollout"]])
def test_stale_export_does_not_undo_a_later_change(run, db, folder, command):
    revision = db.put("app/rps", "5", message="overload")
    write(folder, {"mode": "two"})
    code, _, err = run(*command, str(folder))
    assert code == 1
    assert f'app/rps was changed after the export at revision {revision} ("overload")' in err
    assert "--force" in err
    assert [item.text for item in db.items("app/")] == ["one", "5"]
    assert run("apply", "-y", "--force", str(folder))[0] == 0
    assert [item.text for item in db.items("app/")] == ["two", "100"]


def test_later_additions_and_deletions_are_protected_in_a_yaml_export(run, db, folder):
    file = str(folder.with_suffix(".yaml"))
    run("export", "app/", file)
    db.put("app/new", "1")
    assert run("apply", "-y", file)[0] == 0
    assert "app/new changed after" in run("apply", "-y", "--prune", file)[2]
    db.delete("app/rps")
    assert "app/rps was deleted after the export" in run("apply", "-y", file)[2]
    assert [item.key for item in db.items("app/")] == ["app/mode", "app/new"]


def test_own_changes_are_not_stale_but_a_revert_of_them_is(run, db, folder):
    for mode in ("two", "three"):
        write(folder, {"mode": mode})
        assert run("apply", "-y", str(folder))[::2] == (0, "")
    db.put("app/mode", "two")
    assert run("apply", "-y", str(folder))[0] == 1
    run("export", "app/", str(folder))
    write(folder, {"mode": "four"})
    assert run("apply", "-y", str(folder))[::2] == (0, "")


def test_export_of_the_past_or_for_another_prefix_is_never_stale(run, db, folder):
    revision = db.put("prod/rps", "1")
    assert run("apply", "-y", "--prefix=prod/", str(folder))[::2] == (0, "")
    db.put("app/rps", "5")
    run("export", "app/", str(folder), f"--rev={revision}")
    assert run("apply", "-y", str(folder))[::2] == (0, "")


def test_checkout_wins_but_names_changes_outside_git(run, db, folder, monkeypatch):
    set_policy(db, require_message=True)
    head = commit(folder, {"mode": "two"})
    assert run("apply", "-y", str(folder))[::2] == (0, "")
    assert (db.history("app/mode")[-1].message, db.history("app/mode")[-1].commit) == ("test", head)
    revision = db.put("app/rps", "5", message="overload")
    commit(folder, {"mode": "three"})
    warning = f'app/rps was changed outside Git at revision {revision} ("overload")'
    for source in ([], ["--branch=HEAD"]):
        assert run("diff", *source, str(folder))[2] == (
            f"warning: {warning}, and this plan undoes that\n"
        )
    monkeypatch.setattr(drift, "LOOKUPS_MAX", 0)
    assert "who last changed 1 more key" in run("apply", "-y", str(folder))[2]
    assert db.get("app/rps").text == "100"


def test_other_files_name_an_emergency_change(run, db, tmp_path):
    set_policy(db, require_rollout=True)
    with attributed("overload", emergency=True):
        db.put("app/rps", "5")
    write(tmp_path, {"rps": "100"})
    assert "app/rps was changed in an emergency" in run("diff", "--prefix=app/", str(tmp_path))[2]
