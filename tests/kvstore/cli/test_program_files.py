"""Commands treat keys as files where an instance reads them as files."""

import json
import shlex
from pathlib import Path

import pytest

import kvstore.types as t
from kvstore.client import Client
from kvstore.types import calls
from tests.kvstore.cli.support import set_policy
from tests.kvstore.tools.gitops.repositories import write

pytest_plugins = ["kvstore.testing.fixtures"]

TARGET = ("--prefix", "app/", "--yes")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch, db):
    del db
    monkeypatch.chdir(tmp_path)
    return Path("my app")


def report(db, *layers, format_name=t.FILES_FORMAT):
    reporter = t.Reporter(list(layers), "one", "1", format=format_name)
    Client.of(db.transport).call(calls.CONFIG_REPORT, t.ConfigReportRequest(reporter, 1, ttl=300))


@pytest.mark.parametrize(
    ("name", "format_name", "command"),
    [
        ("a.yml", "files", ("rollout", "--steps=none")),
        ("a.yml", "", ("apply", "--yes")),
        ("rules/a.yml", "files", ("apply", "--yes")),
        ("new.yml", "files", ("apply", "--yes")),
    ],
)
def test_single_file_gets_the_command_that_works(folder, db, run, name, format_name, command):
    write(folder, dict.fromkeys(["a.yml", "rules/a.yml"], "rps: 1"))
    run("apply", str(folder), *TARGET)
    report(db, b"app/", format_name=format_name)
    write(folder, {name: "rps: 2"})
    code, _, err = run(*command, str(folder / name), "--prefix=app/", "--dry-run")
    assert bool(code) == (format_name == "files"), err
    assert f"does not update app/{name}," in err
    assert "--prune" not in err
    advised = shlex.split(err.partition("run: kvstore ")[2].splitlines()[0])
    assert advised == [command[0], "my app/", "--prefix", "app/"]
    assert run(*advised, command[1])[0] == 0
    assert db.get(f"app/{name}").text == "rps: 2"


def test_folder_with_unrelated_files_is_not_suggested(db, run):
    db.put("app/rules/a.yml", "rps: 1")
    report(db, b"app/")
    write(Path(), {"a.yml": "rps: 2", "b.yml": "size: 2", "diary": ""})
    assert "kvstore put app/rules/a.yml < a.yml" in run("apply", "a.yml", *TARGET)[2]
    assert "kvstore put app/b.yml < b.yml" in run("apply", "b.yml", *TARGET)[2]


def test_split_file_is_rejected_unless_forced(db, run):
    db.put("app/a.yml", "rps: 1")
    report(db, b"app/")
    write(Path(), {"a.yml": "rps: 2"})
    code, _, err = run("apply", "a.yml", *TARGET)
    assert code != 0
    assert "it reads app/a.yml whole" in err
    assert db.get("app/rps") is None
    assert run("apply", "a.yml", *TARGET, "--force")[0] == 0
    assert db.get("app/rps").text == "2"


def test_document_may_add_one_file_per_value(db, run):
    db.put("app/size", "1")
    report(db, b"app/")
    write(Path(), {"a.yml": "rps: 2"})
    assert run("apply", "a.yml", *TARGET)[0] == 0
    assert db.get("app/rps").text == "2"


def test_document_may_update_one_file_per_value(db, run):
    db.put("app/rps", "1")
    report(db, b"app/")
    write(Path(), {"a.yml": "rps: 2\nsize: 3\n"})
    assert run("apply", "a.yml", *TARGET)[2] == ""


@pytest.mark.parametrize("format_name", ["files", "yaml"])
def test_uploaded_document_warns_only_for_readers_of_files(db, format_name):
    report(db, b"app/", format_name=format_name)
    request = t.ConfigApplyRequest(b"app/", b"rps: 2", "yaml", dry_run=True)
    warnings = Client.of(db.transport).call(calls.CONFIG_APPLY, request).warnings
    assert any("PUT /v1/kv/app/FILE" in each for each in warnings) == (format_name == "files")


def test_new_or_changed_file_keeps_its_bytes_for_readers_of_files(folder, db, run):
    def apply(files: dict[str, str]) -> dict[str, bytes]:
        write(folder, files)
        assert run("apply", str(folder), *TARGET)[::2] == (0, "")
        return {item.key: item.value for item in db.items("app/")}

    report(db, b"app/", format_name="")
    assert apply({"list": "a.pem\n", "map": "a\n"}) == {"app/list": b"a.pem", "app/map": b"a"}
    report(db, b"app/")
    expected = {"app/list": b"b.pem\n", "app/map": b"a", "app/new": b"a\r\nb\r\n"}
    assert apply({"list": "b.pem\n", "new": "a\r\nb\r\n"}) == expected
    # No instance reads files any more.
    report(db, b"app/", format_name="")
    assert apply({}) == expected


@pytest.mark.parametrize(("format_name", "stored"), [("files", b"a.pem\n"), ("yaml", b"a.pem")])
def test_definition_keeps_a_files_bytes_before_any_instance_runs(
    folder, db, run, format_name, stored
):
    write(folder, {"list": "a.pem\n"})
    assert run("service", "add", "app", "--prefix=app/", f"--format={format_name}")[0] == 0
    assert run("apply", str(folder), *TARGET)[::2] == (0, "")
    assert db.get("app/list").value == stored
    assert run("diff", str(folder), "--prefix=app/")[0] == 0


@pytest.mark.parametrize("exact", ["true", "false"])
def test_empty_folders_and_links_are_named(folder, db, run, exact):
    write(folder, {".kvstore.yaml": f"prefix: app/\nexact: {exact}\n", "all/a": "1"})
    write(folder, {"enabled/a": Path("../all/a"), "same": Path("all")})
    (folder / "conf.d").mkdir()
    db.put("app/conf.d/old", "1")
    assert run("apply", str(folder), "--yes", "--prune")[2].splitlines() == [
        "warning: empty folders are skipped: conf.d/; to keep one, add a file to it",
        "warning: links are stored as copies of their targets: enabled/a, same",
    ]
    assert db.get("app/conf.d/old") is None


def test_mounted_config_map_is_silent(folder, run):
    version = "..2026_01_02_03_04_05.6"
    write(folder, {f"{version}/a": "1", f"{version}/b/c": "2", "..data": Path(version)})
    write(folder, {"a": Path("..data/a"), "b": Path("..data/b")})
    assert run("apply", str(folder), *TARGET)[::2] == (0, "")


def test_later_layer_replaces_a_whole_file(db, run):
    db.put("base/a.json", '{"rps": 1}')
    db.put("app/a.json", '{"size": 1}')
    assert "as files" not in run("explain", "base/", "app/")[2]
    report(db, b"base/", b"app/")
    err = run("put", "base/a.json", '{"rps": 2}')[2]
    assert "as files: a changed value has no effect there" in err
    assert run("put", "app/a.json", '{"size": 2}')[2] == ""
    assert "as files, which are not merged" in run("explain", "base/", "app/")[2]
    assert json.loads(run("readers", "-w", "json")[1])["instances"][0]["format"] == "files"
    set_policy(db, b"base/a.json", secret=True)
    assert "overrides the secret base/a.json" in run("put", "app/a.json", '{"size": 3}')[2]


@pytest.mark.parametrize(
    "command", ["del app/b", "del --prefix app/b", "apply . --prefix app/ --prune -y", "revert {}"]
)
def test_direct_deletion_explains_what_happens_to_the_file(db, run, command):
    write(Path(), {"a": "1"})
    db.put("app/a", "1")
    db.put("app/b", "2")
    arguments = command.format(db.get("app/b").revision).split()
    report(db, b"app/", format_name="yaml")
    assert "--dir" not in run(*arguments, "--dry-run")[2]
    report(db, b"base/", b"app/")
    code, _, err = run(*arguments)
    assert code == 0, err
    (warning,) = err.splitlines()
    assert "delivers b: a file leaves with its last key, even if it was there before" in warning
    assert warning.endswith("kvstore rollout status app/")
    assert run("del", "app/b")[2] == ""


def test_only_a_revert_warns_about_files_while_no_instance_runs(db, run):
    assert run("service", "add", "web", "--format", "files")[0] == 0
    write(Path(), {"a": "1", "b": "2", "c": "3"})
    apply = ("apply", ".", "--prefix", "config/web/", "--prune", "-y")
    assert run(*apply)[0] == 0
    for undo in (["revert", str(db.get("config/web/a").revision)], ["undo", "config/web/"]):
        assert "delivers a, b, c: a file leaves" in run(*undo, "--dry-run")[2]
    Path("b").rename("d")
    assert run(*apply)[::2] == (0, "")
    assert run("del", "config/web/c")[::2] == (0, "")


def test_rollout_leaves_deleted_files_to_the_reports(db, run):
    write(Path(), {"a": "1"})
    db.put("app/a", "1")
    db.put("app/b", "2")
    report(db, b"app/")
    code, _, err = run("rollout", ".", "--prefix", "app/", "--prune", "--steps=none", "--dry-run")
    assert (code, "a file leaves" in err) == (0, False), err


def test_mark_of_a_layer_is_no_file(db, run):
    db.put("app/", "")
    db.put("app/a", "1")
    report(db, b"app/")
    assert "delivers a: " in run("del", "--prefix", "app/", "--force", "--dry-run")[2]


def test_file_that_another_layer_supplies_does_not_leave(db, run):
    for key in ("app/base/a", "app/local/a", "app/local/b"):
        db.put(key, "1")
    report(db, b"app/base/", b"app/local/")
    assert "delivers b: a file" in run("del", "--prefix", "app/local/", "--dry-run")[2]
    assert "delivers a: a file" in run("del", "--prefix", "app/", "--dry-run")[2]
    assert run("del", "app/local/a")[::2] == (0, "")


@pytest.mark.parametrize("format_name", ["files", "env", ""])
def test_override_is_named_once_for_a_definition_and_its_instance(db, run, format_name):
    assert run("service", "add", "web", "--format", format_name or "yaml")[0] == 0
    db.put("config/web/a", "x")
    db.put("config/web-local/a", "y")
    layers = json.loads(db.get("service-definitions/web").text)["layers"]
    report(db, *map(str.encode, layers), format_name=format_name)
    (warning,) = run("put", "config/web/a", "z")[2].splitlines()
    assert "service web" in warning
    assert warning.endswith("it is overridden by config/web-local/a")
