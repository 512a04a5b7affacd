"""``revert --from-backup`` and ``export --from-backup``."""

import io
import json
import os
import shlex
import tracemalloc
from pathlib import Path

import pytest
import yaml

from kvstore.changes import planned
from kvstore.changes.checks.pipeline import run_checks
from kvstore.changes.client import ClientHost
from kvstore.changes.writer import ATTEMPTS_MAX
from kvstore.cli.backup import source
from kvstore.cli.backup.source import BackupSource
from kvstore.documents.hints import Hint
from kvstore.documents.planning.changes import always_false
from kvstore.testing import MemoryServer
from kvstore.tools.gitops.past import read_listing
from kvstore.types import PutRequest, calls
from tests.kvstore.cli.conftest import ask_in_memory
from tests.kvstore.cli.support import set_policy
from tests.kvstore.store.apply.support import Rig, captured
from tests.support.backups import snapshot_file

pytest_plugins = ["kvstore.testing.fixtures"]

SOURCE = "--from-backup=backup"
REVERT = ("revert", "--prefix=app/", SOURCE)


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def back_up(kvstore_server):
    """Return a function that writes the server's backup."""

    async def capture():
        return snapshot_file(captured(kvstore_server.node.driver.applier.machine))

    return lambda: Path("backup").write_bytes(kvstore_server.run(capture()))


def back_up_values(values):
    """Write the backup of another cluster."""
    rig = Rig()
    for key, value in values.items():
        rig.run(PutRequest(key, value))
    Path("backup").write_bytes(snapshot_file(captured(rig.machine)))


def state(db, prefix=b"app/"):
    listing = read_listing(db, prefix)
    return {key: (item.value, listing.hints.get(key, "")) for key, item in listing.items.items()}


def apply(run, text):
    Path("app.yaml").write_text(text)
    code, _, err = run("apply", "app.yaml", "--prefix=app/", "--prune", "--yes")
    assert code == 0, err


def test_revert_restores_values_types_and_order_in_one_revertible_revision(db, run, back_up):
    apply(run, "z: '1'\nold: 1\nrecreated: 2\n")
    apply(run, "z: 1\ndebug: false\nregions: [eu]\na: x\n")
    db.put("app/recreated", "2")
    db.put("app/z", "3")
    back_up()
    saved = state(db)
    apply(run, "a: x\nz: '3'\nnew: 1\nrecreated: 2\n")
    revision = db.put("apple", "another team's")
    changed = state(db)

    assert b"dry run: 2 added" in run(*REVERT, "--dry-run")[1]
    assert state(db) == changed
    assert f"revision {revision + 1}" in run(*REVERT, "-m", "Friday")[1].decode()
    assert state(db) == saved
    assert db.get("apple").revision == revision
    assert b"Friday" in run("history", "app/debug")[1]
    assert run(*REVERT)[1] == b"nothing to change\n"
    assert run("revert", str(revision + 1))[0] == 0
    assert state(db) == changed


def test_type_markers_of_an_old_backup_become_hints(db, run):
    back_up_values({b"app/port": b"80", b"app/.types/port=number/": b""})
    assert run(*REVERT)[0] == 0
    assert state(db) == {b"app/port": (b"80", Hint("number").encode())}
    assert run(*REVERT)[1] == b"nothing to change\n"


def test_all_keys_need_a_confirmation_and_leases_stay(db, run, back_up, monkeypatch):
    db.put("a", "1")
    db.put("leased/then", "1", ttl=600)
    back_up()
    db.delete("leased/then")
    db.put("leased/now", "1", ttl=600)
    db.put("b", "2")
    command = ("revert", "--all", SOURCE)
    assert "confirm it with --yes" in run(*command)[2]
    terminal = io.StringIO("n\ny\n")
    monkeypatch.setattr(terminal, "isatty", lambda: True)
    monkeypatch.setattr("sys.stdin", terminal)
    assert run(*command)[0] == 1
    assert db.get("b")
    code, _, err = run(*command)
    assert (code, list(state(db, b""))) == (0, [b"a", b"leased/now"])
    assert "users, tokens and policies stay as they are" in err
    assert "leased/now, leased/then" in err
    assert "only leased keys" in run("revert", "--prefix=leased/", SOURCE)[2]


def test_missing_prefix_or_corruption_writes_nothing(db, run):
    back_up_values({b"app/a": b"old", b"other": bytes(200_000)})
    db.put("app/a", "new")
    db.put("typo/a", "new")
    before = state(db, b"")
    assert "no key begins with 'typo/'" in run("revert", "--prefix=typo/", SOURCE)[2]
    Path("backup").write_bytes(Path("backup").read_bytes()[:-1])
    assert "a corrupt backup cannot be used" in run(*REVERT)[2]
    assert run("export", "app/", "out", SOURCE)[0] == 1
    assert (state(db, b""), Path("out").exists()) == (before, False)


@pytest.mark.parametrize(
    ("rule", "error"),
    [
        ({"require_message": True}, "-m"),
        ({"require_rollout": True}, "add --rollout"),
        ({"schema": '{"properties": {"port": {"type": "integer"}}}'}, "integer"),
    ],
)
def test_policies_apply(db, run, rule, error):
    back_up_values({b"app/port": b"many"})
    db.put("app/port", "80")
    set_policy(db, **rule)
    code, _, err = run(*REVERT)
    assert (code, db.get("app/port").value) == (1, b"80")
    assert error in err


def test_secrets_of_the_backup_need_a_mask_in_another_cluster(db, run, back_up, monkeypatch):
    db.put("app/password", "hunter2")
    set_policy(db, secret=True)
    back_up()
    with MemoryServer() as server, server.connect() as other:
        ask_in_memory(other, monkeypatch)
        code, out, err = run(*REVERT)
        assert (code, state(other)) == (1, {})
        assert "kvstore policy set app/ --secret" in err
        assert "hunter2" not in out.decode() + err
        assert b"hunter2" in run(*REVERT, "--force", "--dry-run", "--reveal")[1]
        for flags in (["--dry-run", "-w", "json"], []):
            _, out, err = run(*REVERT, "--force", *flags)
            assert "hunter2" not in out.decode() + err
        assert state(other) == {b"app/password": (b"hunter2", "")}
        other.delete("app/password")
        set_policy(other, secret=True)
        assert run(*REVERT)[0] == 0
        assert state(other) == {b"app/password": (b"hunter2", "")}
        for flags in ([], ["--reveal"]):
            assert run("export", "app/", "out.yaml", SOURCE, *flags)[0] == 0
            assert ("hunter2" in Path("out.yaml").read_text()) == bool(flags)


def test_large_plan_is_announced_and_can_be_finished_later(db, run, monkeypatch):
    values = {b"app/%d" % number: bytes(700_000) for number in range(3)}
    back_up_values(values)
    progress = ClientHost.progress

    def interrupted(self, done, total):
        progress(self, done, total)
        if done:
            raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(ClientHost, "progress", interrupted)
        assert "using 3 transactions" in run(*REVERT)[2]
    assert len(state(db)) == 1
    assert run(*REVERT, "--keys-only")[0] == 0
    assert state(db) == {key: (value, "") for key, value in values.items()}


def write_before_each_attempt(monkeypatch, db, keys, value="busy"):
    """Change the next of these keys just before each transaction that would succeed."""
    invoke, remaining = db.transport.invoke, list(keys)

    async def interfering(row, request, **options):
        if remaining and getattr(request, "success", None):
            first = request.compare[0]
            if first != always_false(first.key):
                await invoke(calls.PUT, PutRequest(remaining.pop(), value.encode()))
        return await invoke(row, request, **options)

    monkeypatch.setattr(db.transport, "invoke", interfering)


@pytest.mark.parametrize("count", [1, ATTEMPTS_MAX + 1])
@pytest.mark.parametrize("is_from_backup", [True, False])
def test_restore_of_all_keys_skips_and_names_busy_ones(
    db, run, back_up, monkeypatch, count, is_from_backup
):
    keys = [b"app/%d" % number for number in range(9)]
    revision = max(db.put(key, "saved") for key in keys)
    back_up()
    db.delete_prefix("app/")
    busy, quiet = keys[:count], keys[count:]
    write_before_each_attempt(monkeypatch, db, busy)
    origin = SOURCE if is_from_backup else f"--to={revision}"
    code, out, err = run("revert", "--all", origin, "--yes", "-wjson")
    assert code == 1
    assert state(db) == dict.fromkeys(busy, (b"busy", "")) | dict.fromkeys(quiet, (b"saved", ""))
    assert [key for key in keys if f"skipped {key.decode()}\n" in err] == busy
    assert [each["key"].encode() for each in json.loads(out)["changes"]] == quiet


def test_key_that_gets_the_saved_value_concurrently_is_not_skipped(db, run, monkeypatch):
    back_up_values({b"app/a": b"saved", b"app/b": b"saved"})
    write_before_each_attempt(monkeypatch, db, [b"app/a"], "saved")
    assert run("revert", "--all", SOURCE, "--yes")[0] == 0
    assert list(state(db)) == [b"app/a", b"app/b"]


def test_revert_of_a_prefix_plans_again_after_a_concurrent_write(db, run, monkeypatch):
    back_up_values({b"app/a": b"saved", b"app/b": b"saved"})
    keys = [b"app/a"]

    async def interfere(change):
        findings = await run_checks(change)
        if keys:
            await change.host.send(calls.PUT, PutRequest(keys.pop(), b"busy"))
        return findings

    monkeypatch.setattr(planned, "run_checks", interfere)
    assert b"changed app/a\n" in run(*REVERT)[1]
    assert state(db) == {b"app/a": (b"saved", ""), b"app/b": (b"saved", "")}


@pytest.mark.parametrize("existing", [[], ["app/0", "app/other"]])
@pytest.mark.parametrize("prefix", ["", "app/"])
def test_printed_command_undoes_every_revision_of_a_split_plan(db, run, existing, prefix):
    for key in existing:
        db.put(key, "before")
    before = state(db)
    back_up_values({b"app/%d" % number: b"x" * 900_000 for number in range(2)})
    err = run(
        "revert", f"--prefix={prefix}" if prefix else "--all", SOURCE, "--keys-only", "--yes"
    )[2]
    assert len({item.revision for item in db.items("app/")}) == 2
    assert run(*shlex.split(err.partition(": kvstore ")[2].splitlines()[0]))[0] == 0
    assert state(db) == before


def test_export_needs_no_cluster(fake, run):
    back_up_values({b"app/a": b"x", b"other": b"y"})
    assert run("export", "app/", "out.yaml", SOURCE)[0] == 0
    assert yaml.safe_load(Path("out.yaml").read_text())["keys"] == {"a": "x"}
    assert [call[0] for call in fake.calls] == ["connect"]


def test_memory_follows_the_prefix_and_progress_is_shown(monkeypatch, capsys):
    value = bytes(20_000)
    back_up_values({b"app/a": b"x"} | {b"other/%d" % number: value for number in range(1000)})
    backup = BackupSource("backup", (), ())
    monkeypatch.setattr(source, "PROGRESS_BYTES", 8_000_000)
    backup.read(b"app/")
    assert capsys.readouterr().err.count("verifying the backup") == 2
    tracemalloc.start()
    try:
        backup.read(b"app/")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < Path("backup").stat().st_size / 5


def test_oversized_rollout_names_the_alternatives(db, run):
    back_up_values({b"app/%d" % number: b"x" * 1_000_000 for number in range(3)})
    code, _, err = run(*REVERT, "--rollout", "--keys-only")
    assert (code, state(db)) == (1, {})
    assert "Roll out smaller prefixes" in err


def test_pipe_is_rejected_with_advice(run):
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb"), os.fdopen(writer, "wb"):
        err = run("export", "app/", "out", f"--from-backup=/dev/fd/{reader}")[2]
    assert "is a pipe; save it to a file first" in err


def test_prefix_without_a_slash_leaves_its_neighbors_alone(run, db):
    back_up_values({b"app/a": b"1"})
    db.put("apple/a", "1")
    out = run("revert", "--prefix=app", SOURCE, "--dry-run", "--keys-only")[1]
    assert b" app/" in out
    assert b"apple" not in out
