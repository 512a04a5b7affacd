"""Plans that would undo someone else's change, and the default message of a commit."""

import json
from pathlib import Path

import pytest

from kvstore.client import Client, attributed
from kvstore.tools.gitops import drift
from kvstore.tools.gitops.apply_watch import ApplyLoop
from kvstore.tools.gitops.sources import ReadOptions, SourcePoller
from kvstore.types import ChangeRequest
from tests.kvstore.cli.support import set_policy
from tests.kvstore.tools.gitops.repositories import commit, git, isolate, write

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
    monkeypatch.setattr("kvstore.changes.emergency_fixes.LOOKUPS_MAX", 0)
    commit(folder, {"new": "1"})
    assert (
        "whether someone deleted 1 more added key"
        in run("apply", "-y", "--branch=HEAD", str(folder))[2]
    )
    assert db.get("app/rps").text == "100"


def stored(db):
    return {item.key.removeprefix("app/"): item.text for item in db.items("app/")}


class Clone:
    """A repository with the keys in a folder, or in one file."""

    def __init__(self, run, top, *, is_file):
        self.run, self.top, self.is_file = run, top, is_file
        self.location = top / ("app.yaml" if is_file else "app")

    def commit(self, **values):
        if self.is_file:
            commit(self.top, {"app.yaml": "".join(f"{k}: {v}\n" for k, v in values.items())})
            return
        for path in self.location.glob("*"):
            path.unlink()
        commit(self.top, {f"app/{name}": f"{value}\n" for name, value in values.items()})

    def command(self, *arguments):
        return self.run(*arguments, "--prefix=app/", str(self.location))

    def apply(self, *options, **values):
        if values:
            self.commit(**values)
        return self.command("apply", "-y", "--prune", *options)[::2]

    def clone(self, *options):
        git(self.top, "clone", *options, self.top.as_uri(), self.top.with_name("second"))
        return Clone(self.run, self.top.with_name("second"), is_file=self.is_file)


@pytest.fixture(params=["folder", "file"])
def first(request, run, db, tmp_path, monkeypatch):
    isolate(monkeypatch, tmp_path)
    clone = Clone(run, tmp_path / "first", is_file=request.param == "file")
    assert clone.apply(mode="one", rps=100) == (0, "")
    return clone


@pytest.mark.parametrize(
    "values", [{"mode": "one", "rps": 50}, {"mode": "one"}, {"mode": "one", "rps": 100, "z": 1}]
)
def test_stale_clone_does_not_undo_a_commit(db, first, values):
    second = first.clone()
    assert first.apply(**values) == (0, "")
    before = stored(db)
    second.commit(mode="two", rps=100)
    for command in (["apply", "-y"], ["apply", "-y", "--branch=main"], ["rollout"], ["diff"]):
        code, _, err = second.command(*command, *(["--prune"] if command != ["diff"] else []))
        assert (code, stored(db)) == (1, before)
        assert f"in commit {git(first.top, 'rev-parse', 'HEAD')[:12]}" in err
        assert "'git pull'" in err
    git(second.top, "fetch")
    assert second.apply()[0] == 1
    assert second.apply("--force")[0] == 0
    assert stored(db) == {"mode": "two", "rps": "100"}


def test_watch_waits_until_a_stale_clone_has_pulled(db, first, caplog):
    second = first.clone()
    first.apply(mode="one", rps=50)
    options = ReadOptions(b"app/")
    states = SourcePoller(second.location, "", uncommitted=False, report=print, options=options)
    loop = ApplyLoop(db, states, ChangeRequest(prune=True))
    loop.poll()
    assert "app/rps changed in commits that" in caplog.text
    assert stored(db)["rps"] == "50"
    git(second.top, "pull", "--ff-only")
    second.commit(mode="two", rps=60)
    loop.poll()
    assert stored(db) == {"mode": "two", "rps": "60"}


@pytest.mark.parametrize("merge", ["squash", "rebase"])
def test_squashed_or_rebased_branch_passes(db, first, merge):
    git(first.top, "switch", "--create", "feature")
    assert first.apply(rps=50) == (0, "")
    git(first.top, "switch", "main")
    commit(first.top, {"README": "unrelated"})
    if merge == "squash":
        git(first.top, "merge", "--squash", "feature")
        commit(first.top, {})
    else:
        git(first.top, "cherry-pick", "feature")
    assert first.clone("--single-branch").apply(mode="two", rps=60) == (0, "")
    assert stored(db) == {"mode": "two", "rps": "60"}


@pytest.mark.parametrize("middle", [{"rps": 200}, {}])
@pytest.mark.parametrize("is_applied", [True, False])
def test_stale_clone_does_not_undo_a_rollback(db, first, middle, is_applied):
    first.commit(mode="one", **middle)
    second = first.clone()
    if not is_applied:
        commit(first.top, {"README": "unrelated"})
    assert first.apply() == first.apply(mode="one", rps=100) == (0, "")
    code, err = second.apply()
    assert (code, stored(db)["rps"]) == (1, "100")
    assert "app/rps changed in commits that" in err
    git(second.top, "pull", "--ff-only")
    assert (second.apply(mode="one", rps=200), stored(db)["rps"]) == ((0, ""), "200")


def squash(clone):
    git(clone.top, "switch", "main")
    git(clone.top, "merge", "--squash", "feature")
    commit(clone.top, {"README": "squashed"})


@pytest.mark.parametrize("values", [[100], [50, 200]])
def test_squashed_rollback_passes(db, first, values):
    first.apply(mode="one", rps=200)
    git(first.top, "switch", "--create", "feature")
    for value in values:
        assert first.apply(mode="one", rps=value) == (0, "")
    squash(first)
    assert (first.apply(mode="one", rps=60), stored(db)["rps"]) == ((0, ""), "60")


def test_squash_with_a_review_fix_passes_where_the_branch_is_known(db, first):
    git(first.top, "switch", "--create", "feature")
    first.apply(mode="one", rps=40)
    first.commit(mode="one", rps=45)
    squash(first)
    git(first.top, "branch", "--delete", "--force", "feature")
    code, err = first.clone().apply()
    assert (code, stored(db)["rps"]) == (1, "40")
    assert "squashed or abandoned, or if this is a rollback, pass --force" in err
    assert (first.apply(), stored(db)["rps"]) == ((0, ""), "45")


def test_fetched_successor_does_not_vouch_for_an_old_value(db, first):
    second = first.clone()
    first.apply(mode="one", rps=50)
    first.commit(mode="one", rps=100)
    git(second.top, "fetch")
    assert (second.apply(mode="two", rps=100)[0], stored(db)["rps"]) == (1, "50")


def test_amended_commit_passes_but_a_rewound_branch_does_not(db, first):
    first.apply(mode="one", rps=40)
    git(first.top, "reset", "--hard", "HEAD~1")
    assert (first.apply()[0], stored(db)["rps"]) == (1, "40")
    assert (first.apply(mode="one", rps=45), stored(db)["rps"]) == ((0, ""), "45")


@pytest.mark.parametrize("is_new_clone", [True, False])
def test_late_job_that_checks_out_its_commit_undoes_nothing(db, first, is_new_clone):
    first.apply(mode="one", rps=50)
    job = first.clone() if is_new_clone else first
    git(job.top, "switch", "--detach", "HEAD~1")
    code, err = job.apply()
    assert (code, stored(db)["rps"]) == (1, "50")
    assert "if this is a rollback, pass --force" in err


@pytest.mark.parametrize("first", ["file"], indirect=True)
def test_file_keeps_its_history_when_it_moves(db, first):
    git(first.top, "switch", "--create", "feature")
    first.apply(mode="a long value", rps=50)
    squash(first)
    git(first.top, "mv", "app.yaml", "moved.yaml")
    commit(first.top, {"moved.yaml": "mode: a long value\nrps: 60\n"})
    second = first.clone("--single-branch")
    second.location = second.top / "moved.yaml"
    assert (second.apply(), stored(db)["rps"]) == ((0, ""), "60")


def test_apply_after_an_own_commit_reads_no_history(first, monkeypatch):
    monkeypatch.delattr(drift, "versions_of")
    assert first.apply(mode="one", rps=200) == first.apply(mode="one", rps=100) == (0, "")


def test_clone_without_evidence_overwrites(db, first, monkeypatch):
    first.commit(mode="two", rps=100)
    shallow = first.clone("--depth=1")
    git(first.top, "switch", "--create", "feature")
    first.apply(mode="two", rps=50)
    assert (shallow.apply(), stored(db)["rps"]) == ((0, ""), "100")
    first.apply()
    git(first.top, "switch", "main")
    assert first.apply()[0] == 1
    monkeypatch.setenv("PATH", "")
    assert (first.apply()[0], stored(db)["rps"]) == (0, "100")


def test_partial_clone_without_its_remote_does_not_undo_a_commit(db, first):
    git(first.top, "config", "uploadpack.allowFilter", "true")
    first.apply(mode="one", rps=200)
    job = first.clone("--filter=blob:none")
    git(job.top, "remote", "set-url", "origin", str(job.top / "unreachable"))
    first.apply(mode="one", rps=50)
    code, err = job.apply()
    assert (code, stored(db)["rps"]) == (1, "50")
    assert "a partial clone needs its remote" in err
    code, err = job.apply("--force")
    assert (code, stored(db)["rps"]) == (0, "200")
    assert "not checking for later commits" in err
    assert job.apply(mode="two") == (0, "")


def test_clone_of_another_user_changes_nothing_until_git_may_read_it(db, first, monkeypatch):
    first.commit(mode="two", rps=100)
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    code, err = first.apply()
    assert (code, stored(db)["mode"]) == (1, "one")
    assert "git config --global --add safe.directory" in err
    assert b"two" in first.command("diff")[1]
    assert first.apply("--force")[0] == 0
    assert first.apply()[0] == 0


def test_deliberate_rollback_passes(db, first):
    first.apply(mode="one", rps=50)
    assert (first.apply("--branch=HEAD~1"), stored(db)["rps"]) == ((0, ""), "100")
    first.apply()
    git(first.top, "revert", "--no-edit", "HEAD")
    assert (first.apply(), stored(db)["rps"]) == ((0, ""), "100")


def test_branch_that_forked_earlier_is_stale(first):
    git(first.top, "switch", "--create", "feature")
    first.commit(mode="two", rps=100)
    git(first.top, "switch", "main")
    first.apply(mode="one", rps=50)
    assert first.apply("--branch=feature")[0] == 1


@pytest.mark.parametrize(
    "content", [{"app/rps": Path("%2Evalue")}, {".gitattributes": "app/* filter=sealed"}]
)
def test_squashed_link_or_filtered_file_passes(run, db, tmp_path, monkeypatch, content):
    isolate(monkeypatch, tmp_path)
    clone = Clone(run, tmp_path / "first", is_file=False)
    target = "app/%2Evalue" if "app/rps" in content else "app/rps"
    commit(clone.top, {target: "1", **content})
    assert clone.apply()[0] == 0
    git(clone.top, "commit", "--amend", "--message=reworded")
    commit(clone.top, {target: "2"})
    assert (clone.apply()[0], stored(db)["rps"]) == (0, "2")


def fix(db, *values, key="app/rps"):
    with attributed("overload", emergency=True):
        for value in values:
            db.delete(key) if value is None else db.put(key, value)


@pytest.mark.parametrize("values", [["5"], ["7", "5"], [None]])
def test_emergency_fix_is_kept_while_the_source_has_the_old_value(db, first, values):
    fix(db, *values)
    fix(db, "on", key="app/shed")
    fixed = stored(db)
    code, err = first.apply(rps=100, mode="two")
    assert (code, stored(db)) == (0, fixed | {"mode": "two"})
    assert "keeping an emergency fix: app/rps was" in err
    assert db.history("app/rps")[-1].message == "[emergency] overload"
    code, out, _ = first.command("diff", "-w", "json")
    assert (code, json.loads(out)["changes"]) == (1, [])
    assert json.loads(out)["kept_fixes"] == [{"key": "app/rps"}, {"key": "app/shed"}]
    assert first.command("rollout", "--prune")[:2] == (0, b"nothing to change\n")
    assert first.apply("--force")[0] == 0
    assert stored(db) == {"mode": "two", "rps": "100"}


def test_git_keeps_an_emergency_fix_after_a_compaction(db, first, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setenv("GIT_COMMITTER_DATE", "2020-01-01T00:00:00Z")
        first.apply(mode="one", rps=200)
    fix(db, "5")
    Client.of(db.transport).compact(db.put("other", "1"))
    assert (first.apply(mode="two", rps=200)[0], stored(db)) == (0, {"mode": "two", "rps": "5"})
    assert (first.apply(mode="two", rps=100)[0], stored(db)["rps"]) == (0, "100")


@pytest.mark.parametrize("first", ["folder"], indirect=True)
@pytest.mark.parametrize("is_adopted", [False, True])
def test_renamed_folder_undoes_only_a_fix_that_git_has_had(db, first, is_adopted):
    commit(first.top, {"app/mail/port": "25"})
    assert first.apply()[0] == 0
    fix(db, "2525", key="app/mail/port")
    if is_adopted:
        commit(first.top, {"app/mail/port": "2525"})
    git(first.top, "mv", "app/mail", "app/email")
    commit(first.top, {"app/email/port": "25"})
    code, err = first.apply()
    assert (code == 0) == is_adopted, err
    assert ("move to app/email/port" in err) != is_adopted
    assert stored(db).get("email/port") == ("25" if is_adopted else None)


def test_new_value_replaces_an_emergency_fix(db, first):
    fix(db, "5")
    assert (first.apply(mode="one", rps=20)[0], stored(db)["rps"]) == (0, "20")


def test_reverting_the_commit_of_an_emergency_fix_undoes_it(db, first):
    fix(db, "5")
    first.apply(mode="one", rps=5)
    git(first.top, "revert", "--no-edit", "HEAD")
    assert (first.apply()[0], stored(db)["rps"]) == (0, "100")


def test_emergency_return_to_an_earlier_commits_value_is_kept(db, first):
    first.apply(mode="one", rps=200)
    fix(db, "100")
    assert (first.apply(mode="two", rps=200)[0], stored(db)["rps"]) == (0, "100")


def test_plain_files_and_exports_keep_an_emergency_fix(run, db, folder, tmp_path):
    fix(db, "5")
    write(tmp_path / "plain", {"rps": "100"})
    assert "keeping an emergency" in run("apply", "-y", "--prefix=app/", str(tmp_path / "plain"))[2]
    write(folder, {"mode": "two"})
    assert (run("apply", "-y", str(folder))[0], stored(db)) == (0, {"mode": "two", "rps": "5"})
    run("export", "app/", str(folder))
    write(folder, {"rps": "100"})
    assert (run("apply", "-y", str(folder))[::2], stored(db)["rps"]) == ((0, ""), "100")


@pytest.fixture(params=["folder", "yaml"])
def export(request, run, db, folder):
    """Return the path of an export, and a function that replaces one of its values."""
    path = folder if request.param == "folder" else folder.with_suffix(".yaml")
    run("export", "app/", str(path))

    def edit(name, old, new):
        file = path / name if path.is_dir() else path
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new))

    return str(path), edit


def test_second_export_does_not_vouch_for_a_secret_that_it_left(run, db, export):
    path, edit = export
    set_policy(db, prefix=b"app/rps", secret=True)
    assert run("export", "app/", path)[0] == 0
    edit("mode", "one", "two")
    assert run("apply", "-y", path)[0] == 0
    db.put("app/rps", "5")
    assert run("export", "app/", path)[0] == 0
    assert "--reveal" in run("apply", "-y", path)[2]
    assert stored(db)["rps"] == "5"
    run("export", "--reveal", "app/", path)
    assert run("apply", "-y", path)[:2] == (0, b"nothing to change\n")


def test_second_export_does_not_vouch_for_a_deleted_key(run, db, export):
    db.delete("app/rps")
    run("export", "app/", export[0])
    assert "app/rps was deleted after the export" in run("apply", "-y", export[0])[2]
    assert stored(db) == {"mode": "one"}


def test_export_keeps_an_unapplied_edit(run, db, export):
    path, edit = export
    edit("mode", "one", "two")
    db.put("app/rps", "5")
    assert "kept edits that were not applied: mode" in run("export", "app/", path)[2]
    assert run("apply", "-y", path)[::2] == (0, "")
    assert stored(db) == {"mode": "two", "rps": "5"}
    edit("mode", "two", "one")
    db.put("app/mode", "three")
    assert "kept edits" in run("export", "app/", path)[2]
    assert run("apply", "-y", path)[0] == 1
    assert run("export", "--force", "app/", path)[::2] == (0, "")
    assert run("diff", path)[0] == 0


def test_advice_for_an_edit_of_a_changed_key_works(run, db, export):
    path, edit = export
    db.put("app/mode", "theirs")
    edit("mode", "one", "mine")
    assert "run 'kvstore export' again with --force" in run("apply", "-y", path)[2]
    assert run("export", "--force", "app/", path)[::2] == (0, "")
    edit("mode", "theirs", "mine")
    assert run("apply", "-y", path)[::2] == (0, "")
    assert stored(db)["mode"] == "mine"


def stage(run, path):
    assert run("apply", "-y", "--prefix=staging/", path)[0] == 0


def promote(run):
    assert run("promote", "staging/", "app/", "--yes")[0] == 0


@pytest.mark.parametrize("is_staged_again", [False, True])
def test_promotion_of_an_own_edit_is_not_stale(run, db, export, is_staged_again):
    path, edit = export
    edit("mode", "one", "two")
    stage(run, path)
    promote(run)
    edit("mode", "two", "three")
    if is_staged_again:
        stage(run, path)
    assert run("apply", "-y", path)[::2] == (0, "")
    assert stored(db)["mode"] == "three"


@pytest.mark.parametrize("key", ["staging/mode", "staging/rps"])
def test_promotion_of_another_users_change_is_protected(run, db, export, key):
    path, edit = export
    edit("mode", "one", "two")
    stage(run, path)
    db.put(key, "5")
    promote(run)
    assert "changed after the export" in run("apply", "-y", path)[2]
    assert "5" in stored(db).values()


def test_rollback_of_a_promoted_edit_is_protected(run, db, export):
    path, edit = export
    stage(run, path)
    edit("mode", "one", "two")
    stage(run, path)
    promote(run)
    db.put("app/mode", "one")
    assert "app/mode was changed after the export" in run("apply", "-y", path)[2]
    assert stored(db)["mode"] == "one"


def test_export_overwrites_an_edit_that_another_copy_applied(run, db, export):
    path, edit = export
    edit("mode", "one", "two")
    db.put("app/mode", "two")
    db.put("app/mode", "three")
    assert run("export", "app/", path)[::2] == (0, "")
    assert run("diff", path)[0] == 0


def test_export_into_a_fresh_clone_keeps_only_uncommitted_edits(run, db, folder):
    commit(folder, {})
    git(folder, "clone", ".", clone := folder.with_name("clone"))
    write(clone, {"mode": "two\n"})
    db.put("app/rps", "5")
    assert "kept edits that were not applied: mode" in run("export", "app/", str(clone))[2]
    assert [(clone / name).read_text() for name in ("mode", "rps")] == ["two\n", "5"]


def test_baseline_of_an_earlier_release_still_protects(run, db, folder):
    record = folder / ".kvstore/baseline.json"
    fields = json.loads(record.read_text())
    del fields["unedited"]
    record.write_text(json.dumps(fields))
    write(folder, {"mode": "two"})
    assert run("apply", "-y", str(folder))[::2] == (0, "")
    db.put("app/rps", "5")
    assert run("apply", "-y", str(folder))[0] == 1
    assert run("export", "app/", str(folder))[::2] == (0, "")
    assert run("diff", str(folder))[0] == 0


def test_document_export_does_not_overwrite_an_unapplied_edit(run, db, folder):
    file = folder.with_suffix(".yaml")
    export = ("export", "--format=document", "app/", str(file))
    run(*export)
    db.put("app/rps", "5")
    assert run(*export)[0] == 0
    for text in (file.read_text().replace("one", "two"), "mode: one\n", "mode: [\n"):
        file.write_text(text)
        assert "has edits that were not applied" in run(*export, "--yes")[2]
        assert file.read_text() == text
    assert run(*export, "--force")[0] == 0
    assert "one" in file.read_text()
