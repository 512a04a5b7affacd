"""``history --prefix``, ``revert --prefix``, and ``diff`` and ``export`` in the past."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from kvstore.cli.common.time_options import PointType
from kvstore.client import Client, KvError, op
from kvstore.member.rpc import history
from kvstore.types import Policy

pytest_plugins = ["kvstore.testing.fixtures"]

BEFORE = {"changed": "old", "deleted": "", "same": "x", "secret/token": "sesame"}


def stored(db):
    return {item.key.removeprefix("shop/"): item.text for item in db.items("shop/")}


def compact(db):
    Client.of(db.transport).compact(db.put("elsewhere", ""), physical=True)


def set_policy(db, prefix=b"shop/", **rules):
    Client.of(db.transport).policy_set(Policy(prefix, **rules))


@pytest.fixture(params=["compacted", "uncompacted"])
def then(request, db, monkeypatch):
    """Return the revision of ``BEFORE``, after which keys were added, changed and deleted."""
    monkeypatch.setattr(history, "VERSIONS_MAX", 3)
    set_policy(db, keep_seconds=3600)
    set_policy(db, b"shop/secret/", keep_seconds=3600, secret=True)
    db.txn(then=[op.put(f"shop/{key}", value) for key, value in BEFORE.items()], message="first")
    first = db.revisions().current
    while db.revisions().current.time == first.time:
        db.put("elsewhere", "")
    writes = [op.put("shop/added", "new"), op.put("shop/changed", "new"), op.delete("shop/deleted")]
    db.txn(then=[*writes, op.put("shop/secret/token", "hunter2")], message="second")
    if request.param == "compacted":
        compact(db)
    return first


@pytest.mark.parametrize("by_time", [False, True])
def test_revert_restores_changed_and_deleted_keys_and_deletes_newer_ones(run, db, then, by_time):
    to = then.time.isoformat() if by_time else str(then.revision)
    code, output, _ = run("revert", "--prefix", "shop/", "--to", to, "--dry-run")
    assert (code, stored(db)["changed"]) == (0, "new")
    assert output.endswith(b"dry run: 1 added, 1 changed, 1 deleted\n")
    assert run("revert", "--prefix", "shop/", "--to", to, "-m", "back")[0] == 0
    assert stored(db) == BEFORE | {"secret/token": "hunter2"}
    output = run("revert", "--prefix", "shop/secret/", "--to", to, "-m", "back")[1]
    assert b"-********\n+********\n" in output
    assert stored(db) == BEFORE
    assert {change.written.message for change in db.prefix_history("shop/", limit=4)} == {"back"}
    assert run("revert", "--prefix", "shop/", "--to", to)[:2] == (0, b"nothing to change\n")


def test_export_and_diff_read_the_past_with_secrets_masked(run, then, tmp_path):
    folder, time = str(tmp_path / "shop"), then.time.isoformat()
    assert run("export", "shop/", folder, "--time", time)[1].startswith(b"4 keys at revision")
    assert (tmp_path / "shop/secret/token").read_text().strip() == "********"
    assert run("diff", folder, "--time", time)[:2] == (0, b"")
    assert run("diff", folder)[0] == 1
    code, output, _ = run("diff", "--prefix", "shop/", "--rev", str(then.revision))
    assert (code, output.decode().split("\n")[:5]) == (
        1,
        ["added shop/added", "+new", "changed shop/changed", "-old", "+new"],
    )
    assert output.endswith(
        b"deleted shop/deleted\n-\nchanged shop/secret/token\n-********\n+********\n"
    )


@pytest.mark.usefixtures("then")
def test_history_groups_changes_by_revision(run):
    output = run("history", "--prefix", "shop/")[1].decode()
    assert output.count("revision ") == 2
    assert "message: second\nadded shop/added\n+new\nchanged shop/changed\n-old\n+new\n" in output
    assert "sesame" not in output
    assert b"-sesame\n+hunter2" in run("history", "--prefix", "shop/", "--reveal")[1]
    lines = run("history", "--prefix", "shop/", "--limit=4", "-w", "json")[1].splitlines()
    assert [json.loads(line).get("value") for line in lines] == ["new", "new", None, "********"]


def test_python_client_reads_and_restores_the_past(db, then):
    state = db.state_at("shop/", then.time)
    assert [item.text for item in state.items] == ["old", "", "x", "********"]
    assert state.masked == [b"shop/secret/token"]
    assert db.revert("shop/", then.revision, message="back") == db.get("shop/changed").revision
    assert stored(db) == BEFORE | {"secret/token": "hunter2"}


@pytest.mark.parametrize(
    ("rules", "nested", "reason"),
    [
        ({}, False, "no policy keeps the history of all keys under 'shop/'"),
        ({"keep_versions": 9}, True, "no policy keeps the history of all keys under 'shop/db/'"),
        ({"keep_versions": 1}, False, "the versions that 'shop/busy' had then are not retained"),
    ],
)
def test_uncovered_revision_is_an_error(run, db, tmp_path, rules, nested, reason):
    set_policy(db, **rules)
    if nested:
        assert run("policy", "set", "shop/db/", "--keep-history", "0")[0] == 0
    then = str(db.txn(then=[op.put("shop/busy", "1"), op.put("shop/calm", "1")]).revision)
    for key in ("shop/busy", "shop/busy", "shop/calm"):
        db.put(key, "2")
    compact(db)
    for command, status in (
        (["revert", "--prefix", "shop/", "--to", then], 1),
        (["export", "shop/", str(tmp_path / "out"), "--rev", then], 1),
        (["diff", "--prefix", "shop/", "--rev", then], 2),
    ):
        code, output, errors = run(*command)
        assert (code, output, reason in errors) == (status, b"", True)
    assert (stored(db), list(tmp_path.glob("out"))) == ({"busy": "2", "calm": "2"}, [])


def test_key_deleted_before_the_policy_was_set_causes_a_warning(run, db, caplog):
    then = db.txn(then=[op.put("shop/kept", "1"), op.put("shop/lost", "1")]).revision
    db.delete("shop/lost")
    compact(db)
    set_policy(db, keep_versions=9)
    covered = db.put("shop/kept", "2") - 1
    compact(db)
    assert "keys that were deleted" in run("revert", "--prefix=shop/", f"--to={then}")[2]
    assert db.state_at("shop/", then).warnings == caplog.messages != []
    assert db.state_at("shop/", covered).warnings == []


def test_revert_skips_leased_keys_and_never_empties_the_prefix(run, db):
    with db.lease(ttl=60) as lease:
        db.put("shop/rps", "1")
        then = db.put("shop/old-lock", "", lease=lease)
        db.txn(then=[op.delete("shop/old-lock"), op.put("shop/rps", "2")])
        db.put("shop/new-lock", "", lease=lease)
        assert "shop/new-lock, shop/old-lock" in run("revert", "--prefix=shop/", f"--to={then}")[2]
        assert "had no keys then" in run("revert", "--prefix=shop/", "--to=1")[2]
        with pytest.raises(KvError, match="had no keys then"):
            db.revert("shop/", 1)
        assert stored(db) == {"new-lock": "", "rps": "1"}


@pytest.mark.parametrize(
    "arguments",
    ["revert", "revert --prefix=a", "revert 2 --to=2", "diff --prefix=a", "history a --limit=1"],
)
@pytest.mark.usefixtures("db")
def test_incomplete_arguments_are_a_usage_error(run, arguments):
    assert run(*arguments.split())[0] == 2


def test_number_is_a_revision_and_days_count_back_from_now():
    assert PointType().convert("7", None, None) == 7
    earliest = datetime.now(UTC) - timedelta(days=7)
    week_ago = PointType().convert("7d", None, None)
    assert isinstance(week_ago, datetime)
    assert earliest <= week_ago <= datetime.now(UTC) - timedelta(7)
