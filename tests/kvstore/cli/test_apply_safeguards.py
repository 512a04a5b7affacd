"""``apply`` names the files it skips and prunes nothing by mistake, and ``diff`` agrees."""

from pathlib import Path

import pytest

from tests.kvstore.tools.gitops.repositories import commit, git, isolate, write

pytest_plugins = ["kvstore.testing.fixtures"]

SETTINGS = {".kvstore.yaml": "prefix: c/\n"}
PRUNE = ("apply", "--yes", "--prune", "--keys-only")


@pytest.fixture
def top(tmp_path, monkeypatch):
    isolate(monkeypatch, tmp_path)
    return tmp_path / "repository"


def stored(db) -> dict[str, str]:
    return {item.key: item.text for item in db.items()}


def fill(db, *keys: str) -> dict[str, str]:
    for key in keys:
        db.put(key, "old")
    return dict.fromkeys(keys, "old")


def test_skipped_files_are_named_and_their_keys_stay(top, db, run):
    write(top, SETTINGS | dict.fromkeys(["port", ".env", "db/x.bak", ".d/a", ".gitignore"], "1"))
    kept = fill(db, "c/.env", "c/db/x.bak", "c/.d/b")
    fill(db, "c/.envy", "c/db/x")
    code, plan, notices = run("diff", "--keys-only", str(top))
    assert (code, plan) == (1, b"deleted c/.envy\ndeleted c/db/x\nadded c/port\n")
    assert notices.splitlines() == [
        "skipped .d/ (hidden)",
        "skipped .env (hidden)",
        "skipped db/x.bak (backup or system file)",
        "to store a hidden file, write its dot as %2E: the file %2Eenv becomes the key .env",
        *(f"not pruning {key}: its file is skipped or ignored" for key in sorted(kept)),
    ]
    code, out, err = run(*PRUNE, str(top))
    assert (code, out.startswith(plan), err) == (0, True, notices)
    assert stored(db) == kept | {"c/port": "1"}
    assert run("diff", str(top)) == (0, b"", notices)


@pytest.mark.parametrize("options", [(), ("--branch=main",)])
def test_ignored_files_are_neither_stored_nor_pruned(top, db, run, options):
    commit(top, SETTINGS | {"port": "1", "tracked.local": "1"})
    commit(top, {".gitignore": "*.local\nvenv/\n"})
    write(top, {"new.local": "secret", "db/a.local": "secret", "venv/python": Path("/bin/sh")})
    kept = fill(db, "c/db/a.local", "c/elsewhere.local", "c/venv/x")
    fill(db, "c/db/gone")
    assert b"secret" not in run("diff", *options, str(top))[1]
    code, _, err = run(*PRUNE, *options, str(top))
    assert (code, stored(db)) == (0, kept | {"c/port": "1", "c/tracked.local": "1"})
    names = [] if options else ["db/a.local", "new.local", "venv/"]
    err, drift = err.split("warning: ")
    assert drift.startswith("c/db/gone was changed outside Git")
    assert err.splitlines()[:-3] == [f"skipped {name} (ignored by Git)" for name in names]


def test_nested_clone_has_its_own_ignore_rules(top, db, run):
    write(top, SETTINGS)
    commit(top / "team", {".gitignore": "secret", "secret": "1", "port": "1"})
    assert run(*PRUNE, str(top))[2] == "skipped team/secret (ignored by Git)\n"
    assert stored(db) == {"c/team/port": "1"}
    write(top, {"alias": Path("team/secret")})
    assert "alias is a link to a file that is ignored by Git" in run(*PRUNE, str(top))[2]


def test_folder_that_is_itself_ignored_is_applied(top, db, run):
    commit(top, {".gitignore": "build/"})
    write(top / "build/c", SETTINGS | {"port": "1"})
    fill(db, "c/gone")
    assert run(*PRUNE, str(top / "build/c"))[::2] == (0, "")
    assert stored(db) == {"c/port": "1"}


def test_keys_outside_a_sparse_checkout_stay(top, db, run):
    commit(top, SETTINGS | {"a/x": "1", "b/y/z": "1"})
    git(top, "sparse-checkout", "set", "a")
    kept = fill(db, "c/b/y/z")
    assert run(*PRUNE, str(top))[2].startswith("skipped b (outside the sparse checkout)\n")
    assert stored(db) == kept | {"c/a/x": "1"}


def test_repository_without_git_installed_gives_a_warning(top, db, run, monkeypatch):
    commit(top, SETTINGS | {"port": "1"})
    monkeypatch.setenv("PATH", str(top))
    code, _, err = run(*PRUNE, str(top))
    assert (code, stored(db)) == (0, {"c/port": "1"})
    assert err.startswith("warning: files that Git ignores are not skipped: git cannot be run")


def test_export_keeps_ignored_files_and_warns_of_ignored_keys(top, db, run):
    commit(top, SETTINGS | {".gitignore": "*.local", "mine.local": "secret", "gone": "1"})
    fill(db, "c/key.local")
    code, _, err = run("export", "--prune", "--yes", "c/", str(top))
    assert (code, err.startswith("warning: Git ignores key.local, so apply skips it")) == (0, True)
    assert sorted(path.name for path in top.glob("[a-z]*")) == ["key.local", "mine.local"]


def test_exported_lfs_pointer_is_a_value(top, db, run):
    db.put("c/a", "version https://git-lfs.github.com/spec/v1\nsize 1\n")
    run("export", "c/", str(top))
    assert run("diff", str(top)) == (0, b"", "")


def test_mounted_config_map_with_subfolders_is_read(top, db, run):
    version = "..2026_01_02_03_04_05.123456789"
    write(top / version, SETTINGS | {"db/main/port": "5432", "debug": "on"})
    links = {name: Path("..data", name) for name in (".kvstore.yaml", "db", "debug")}
    write(top, links | {"..data": Path(version)})
    assert run(*PRUNE, str(top))[::2] == (0, "")
    assert stored(db) == {"c/db/main/port": "5432", "c/debug": "on"}


def test_export_of_a_literal_prefix_can_be_applied_to_an_empty_store(tmp_path, db, run):
    before = fill(db, "app/port", "apple")
    (tmp_path / "keys.yaml").write_bytes(run("export", "app", "-")[1].partition(b"# stamp")[0])
    db.delete_prefix("app", force=True)
    assert run("apply", "--yes", str(tmp_path / "keys.yaml"))[0] == 0
    assert stored(db) == before


def test_changed_json_file_that_is_invalid_gives_a_warning(top, db, run):
    write(top, SETTINGS | {"good.json": "{}", "bad.json": "<<<<<<< HEAD\n{}\n"})
    (warning,) = run(*PRUNE, str(top))[2].splitlines()
    assert warning.startswith("warning: c/bad.json is not valid JSON: ")
    assert run(*PRUNE, str(top))[2] == ""
