"""Messages, schema checks and secrets in the commands that read and write keys."""

import io
import json
import logging
import sys

import pytest

from kvstore.client.transport import json_codec
from kvstore.errors import Code, ErrorKind
from kvstore.tools.gitops.apply_watch import ApplyLoop
from kvstore.tools.gitops.sources import SourcePoller
from kvstore.types import ChangeRequest, ConfigReportRequest, Reporter, calls
from tests.kvstore.cli.support import set_policy
from tests.kvstore.tools.gitops.repositories import commit, isolate, write
from tests.support.batches import without_calls

pytest_plugins = ["kvstore.testing.fixtures"]

SETTINGS = {".kvstore.yaml": "prefix: app/\n"}


def stored(db) -> dict[str, str]:
    return {item.key: item.text for item in db.items("")}


def feed(monkeypatch, text: bytes) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text)))


@pytest.fixture
def secret(db):
    set_policy(db, b"app/password", secret=True)
    db.put("app/password", "hunter1")
    db.put("app/public/port", "80")


def test_writes_and_their_dry_runs_need_and_record_a_message(run, db, monkeypatch):
    set_policy(db, require_message=True)
    commands = [
        ("put", "app/a", "1"),
        ("txn", "--dry-run"),
        ("txn",),
        ("del", "app/a", "--dry-run"),
        ("del", "app/a"),
        ("revert", "4", "--dry-run"),
        ("revert", "4"),
        ("history", "app/a", "--restore=2"),
    ]
    for command in commands:
        feed(monkeypatch, b"\nput app/a 2\n")
        code, _, err = run(*command)
        assert (code, err.endswith("with -m\n")) == (1, True), (command, err)
        feed(monkeypatch, b"\nput app/a 2\n")
        assert run(*command, "-m", f"é {command[0]}")[0] == 0
    messages = [version.message for version in db.history("app/a")]
    assert messages == ["é put", "é txn", "é del", "é revert", "é history"]


def test_history_shows_messages_and_diffs_without_control_characters(run, db):
    message = "why\n\x1b[2J\x9b\u202e"
    db.put("a", "1")
    db.put("a", "2", message=message)
    lines = run("history", "a")[1].decode().splitlines()
    assert lines[4:] == [r"message: why\n\x1b[2J\u009b\u202e", "-1", "+2", ""]
    assert run("history", "a", "--diff=false")[1].decode().endswith(f"  2  {lines[4]}\n")
    line = run("history", "a", "-w", "json")[1].splitlines()[1].decode()
    assert line.isprintable()
    assert (json.loads(line)["message"], json.loads(line)["diff"]) == (message, ["-1", "+2"])


def test_apply_records_the_commit_and_whether_the_files_differ(run, db, tmp_path, monkeypatch):
    isolate(monkeypatch, tmp_path)
    folder = tmp_path / "repository"
    head = commit(folder, {"app.properties": "a=1", "other": "x"})
    write(folder, {"other": "changed"})
    command = ("apply", "-y", "--prefix=app/", str(folder / "app.properties"), "-m", "why")
    assert run(*command)[::2] == (0, "")
    write(folder, {"app.properties": "a=2"})
    assert "has uncommitted changes" in run(*command)[2]
    assert run(*command, "--branch=main")[::2] == (0, "")
    versions = [(version.message, version.commit) for version in db.history("app/a")]
    assert versions == [("why", head), ("why", f"{head}-dirty"), ("why", head)]
    assert f"commit: {head[:12]}-dirty\n".encode() in run("history", "app/a")[1]


def test_watch_uses_the_commit_subject_as_its_message(db, tmp_path, monkeypatch, caplog):
    isolate(monkeypatch, tmp_path)
    set_policy(db, require_message=True)
    folder = tmp_path / "repository"
    head = commit(folder, {**SETTINGS, "a": "1"})

    def follow(*, uncommitted, message=""):
        states = SourcePoller(folder, "", uncommitted=uncommitted, report=print)
        loop = ApplyLoop(db, states, ChangeRequest(prune=False), message=message)
        for _ in range(3 if uncommitted else 1):
            loop.poll()

    follow(uncommitted=False)
    write(folder, {"a": "2"})
    with caplog.filtering(logging.Filter("kvstore.apply")):
        follow(uncommitted=True)
    assert sum("with -m" in message for message in caplog.messages) == 1
    follow(uncommitted=True, message="why")
    versions = [(version.message, version.commit) for version in db.history("app/a")]
    assert versions == [("test", head), ("why", f"{head}-dirty")]


def test_apply_checks_all_values_and_rules_that_span_keys_first(run, db, tmp_path):
    schema = {"required": ["host"], "additionalProperties": {"type": "integer"}}
    schema["properties"] = {"host": {"type": "string"}}
    set_policy(db, schema=json.dumps(schema))
    file = tmp_path / "app.properties"
    many = "".join(f"k{number}=1\n" for number in range(130))
    for text, problem in (("port=1", "host"), (f"host=a\n{many}port=x", "app/port")):
        file.write_text(text)
        for command in (("diff",), ("apply", "--dry-run"), ("apply", "-y")):
            code, _, err = run(*command, "--prefix=app/", str(file))
            assert (code, "violate a policy" in err, problem in err) == (1, True, True), err
    assert stored(db) == {}
    file.write_text("host=a\nport=1")
    assert run("apply", "-y", "--prefix=app/", str(file))[0] == 0
    file.write_text("port=1")
    assert run("apply", "-y", "--prune", "--prefix=app/", str(file))[0] == 1


@pytest.mark.parametrize("limit", [1, 100])
def test_apply_checks_rules_that_span_keys_beyond_the_request_limit(
    run, db, tmp_path, monkeypatch, limit
):
    invoke = db.transport.invoke

    def limited(row, request, **options):
        if row is calls.POLICY_VALIDATE and len(request.puts) + len(request.deletes) > limit:
            raise ErrorKind.REQUEST_TOO_LARGE.error()
        return invoke(row, request, **options)

    monkeypatch.setattr(db.transport, "invoke", limited)
    set_policy(db, schema=json.dumps({"required": ["host", "port", "tls"]}))
    set_policy(db, b"app/tls/")
    write(tmp_path, {**SETTINGS, "a": "1", "b": "2", "tls/key": "k"})
    code, _, err = run("apply", "-y", str(tmp_path))
    assert (code, "app/host: this required" in err, stored(db)) == (1, True, {})
    db.put("app/port", "1")
    code, _, err = run("apply", "--dry-run", str(tmp_path))
    assert (code, "warning: the schema requires app/host," in err) == (0, True)
    write(tmp_path, {"host": "h"})
    assert "app/port: this required" in run("apply", "-y", "--prune", str(tmp_path))[2]
    assert run("apply", "-y", str(tmp_path))[0] == 0


def test_wait_needs_every_instance_to_confirm(run, db, tmp_path):
    def report(name, revision, error=""):
        reporter = Reporter(name=name, session=name, prefixes=[b"app/"])
        request = ConfigReportRequest(reporter, revision, error=error)
        db.transport.call("/v3/config/report", json_codec.encode(request), safe=True)

    write(tmp_path, {**SETTINGS, "a": "1"})
    command = ("apply", "-y", "--wait", "--wait-timeout=0", str(tmp_path))
    code, _, err = run(*command)
    assert (code, "no instance reports" in err, stored(db)) == (1, True, {})
    report("one", 1)
    code, _, err = run(*command)
    assert (code, "not applied within 0s by one" in err) == (1, True)
    revision = db.get("app/a").revision
    report("one", revision, "too low")
    assert "rejected by one (too low)" in run(*command)[2]
    report("one", revision)
    assert run(*command) == (0, b"nothing to change\n", "applied by 1 instance: one\n")


def test_gateway_documents_take_a_message(run, db):
    set_policy(db, b"gateway/", require_message=True)
    for command in (
        ("consumer", "add", "a"),
        ("consumer", "add-key", "a"),
        ("delete", "consumers/a"),
    ):
        assert "with -m" in run("gateway", *command)[2]
        assert run("gateway", *command, "-m", "why")[0] == 0


@pytest.mark.parametrize("code", [Code.NOT_FOUND, Code.UNIMPLEMENTED, Code.INTERNAL])
def test_only_a_server_without_policies_counts_as_having_none(run, db, tmp_path, monkeypatch, code):
    without_calls(monkeypatch, db, calls.CHANGE)
    without_calls(monkeypatch, db, calls.POLICY_LIST, code=code)
    write(tmp_path, {**SETTINGS, "a": "1"})
    assert run("apply", "-y", str(tmp_path))[0] == (1 if code is Code.INTERNAL else 0)


def test_secrets_are_masked_unless_revealed(run, db, secret, tmp_path):
    revision = db.put("app/password", "hunter2")
    write(tmp_path, {**SETTINGS, "password": "hunter3", "public/port": "81"})
    commands = [
        ("history", "app/password"),
        ("history", "app/password", "--diff"),
        ("search", "unter"),
        ("diff", str(tmp_path)),
        ("apply", "--dry-run", str(tmp_path)),
        ("revert", "--dry-run", str(revision)),
    ]
    for command in commands:
        for form in ("-wsimple", "-wjson"):
            assert "hunter" not in str(run(*command, form)), command
            assert b"hunter2" in run(*command, form, "--reveal")[1], command
    assert "secret values were not searched" in run("search", "unter")[2]
    assert "secret" not in run("search", "unter", "other/")[2]
    assert run("diff", str(tmp_path))[1] == (
        b"changed app/password\n-********\n+********\nchanged app/public/port\n-80\n+81\n"
    )


def test_export_keeps_the_secrets_that_files_already_have(run, db, secret, tmp_path):
    file, folder = tmp_path / "keys.yaml", tmp_path / "folder"
    for location in (file, folder):
        code, _, err = run("export", "app/", str(location), "--reveal")
        assert (code, err) == (0, "")
    (folder / "password").write_text("edited\n")
    for location in (file, folder):
        assert run("export", "app/", str(location), "--prune", "-y")[0] == 0
    assert "password: hunter1" in file.read_text()
    assert (folder / "password").read_text() == "edited\n"
    db.put("app/password/old", "hunter0")
    assert run("export", "app/", str(folder))[0] == 0
    assert (folder / "password" / "%value").read_text() == "edited"


def test_reserved_namespace_is_not_exported_applied_or_pruned(run, db, tmp_path):
    db.put("__kvstore/reports/a", "x")
    db.put("a", "1")
    file = tmp_path / "all.yaml"
    assert run("export", "", str(file))[0] == 0
    assert "__kvstore" not in file.read_text()
    file.write_text(f"{file.read_text()}  __kvstore/new: x\n")
    assert run("apply", "-y", "--prune", str(file))[0] == 0
    assert stored(db) == {"__kvstore/reports/a": "x", "a": "1"}


def test_advice_for_removing_a_required_override_works(run, db, tmp_path):
    db.put("app/password", "temporary")
    db.put("app/a", "0")
    set_policy(db, schema=json.dumps({"required": ["password"]}))
    write(tmp_path, {**SETTINGS, "a": "1"})
    apply = ("apply", "-y", "--prune", str(tmp_path))
    assert "remove app/password with 'kvstore del'" in run(*apply)[2]
    assert "unless another layer supplies it" in run("del", "app/password")[2]
    assert run(*apply)[0] == 0


def test_mark_of_a_layer_is_exported_only_without_other_keys(run, db, tmp_path):
    marked, filled = tmp_path / "marked", tmp_path / "filled"
    db.put("app/", "")
    assert run("export", "app/", str(marked))[::2] == (0, "")
    db.put("app/a", "1")
    db.put("app/b", "2")
    for folder in (marked, filled):
        assert run("export", "app/", str(folder))[::2] == (0, "")
        assert run("diff", "--prune", str(folder))[0] == 0
    assert (marked / "%value").exists()
    assert sorted(path.name for path in filled.glob("[!.]*")) == ["a", "b"]
    (filled / "b").unlink()
    assert run("apply", "-y", "--prune", str(filled))[::2] == (0, "")
    assert stored(db) == {"app/": "", "app/a": "1"}
