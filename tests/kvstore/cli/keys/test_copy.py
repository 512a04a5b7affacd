"""``kvstore cp`` and ``mv``."""

import json

import pytest

from kvstore import types as t
from kvstore.changes import planned
from kvstore.changes.send import send_batch
from kvstore.client import Client
from kvstore.errors import Code, KvError
from kvstore.types import calls
from tests.kvstore.cli.support import set_policy

pytest_plugins = ["kvstore.testing.fixtures"]


def stored(db):
    return {item.key: item.text for item in db.items("")}


def hints(db, prefix):
    return {it.key.removeprefix(prefix): db.history(it.key)[-1].hint for it in db.items(prefix)}


@pytest.fixture(autouse=True)
def document(run, db, tmp_path):
    (tmp_path / "app.yaml").write_text("port: 80\ndebug: false\nx.io/team: '7'\n")
    assert run("apply", str(tmp_path / "app.yaml"), "--prefix", "app/", "--yes")[0] == 0
    db.put("apple", "text")


@pytest.mark.parametrize("command", ["cp", "mv"])
def test_prefix_keeps_its_types_in_one_revision_that_can_be_reverted(run, db, command):
    before, expected = stored(db), hints(db, "app/")
    assert b"app/port -> a/b/port\n" in run(command, "--prefix", "app", "a/b", "--dry-run")[1]
    assert stored(db) == before
    revision = json.loads(run(command, "--prefix", "app", "a/b", "-w", "json")[1])["revision"]
    assert hints(db, "a/b/") == expected
    assert hints(db, "app/") == (expected if command == "cp" else {})
    assert run("revert", str(revision))[0] == 0
    assert stored(db) == before


@pytest.mark.parametrize("command", ["cp", "mv"])
def test_mark_of_an_empty_layer_needs_no_overwrite(run, db, command):
    for name in ("shop", "shop-staging"):
        assert run("service", "add", name)[0] == 0
    db.put("config/shop/port", "80")
    line = (command, "--prefix", "config/shop/", "config/shop-staging/")
    db.put("config/shop-staging/port", "")
    assert "replacing config/shop-staging/port requires --overwrite" in run(*line)[2]
    db.delete("config/shop-staging/port")
    assert run(*line)[0] == 0
    assert db.get("config/shop-staging/port").text == "80"


def test_folder_key_with_a_value_needs_overwrite(run, db):
    db.put("app/", "")
    db.put("new/", "text")
    assert "replacing new/ requires --overwrite" in run("cp", "--prefix", "app/", "new/")[2]


def test_mark_does_not_keep_a_secret_policy_from_the_new_name(run, db):
    set_policy(db, b"app/", secret=True)
    db.put("new/", "")
    assert run("mv", "--prefix", "app/", "new/")[0] == 0
    (policy,) = Client.of(db.transport).policy_list(b"new/").policies
    assert policy.secret


def test_key_takes_its_own_type_to_the_target(run, db):
    run("mv", "app/port", "other/")
    run("cp", "apple", "app/debug", "--overwrite")
    run("mv", "app/x.io/team", "app/labels/team")
    assert [db.history(key)[-1].type for key in ("other/port", "app/debug")] == ["number", ""]
    assert not db.history("app/labels/team")[-1].hint.endswith(":0")


def test_type_marker_moves_with_its_key(run, db):
    for key in ("old/a", "old/.types/a=number/", "old/b", "old/.types/b=string/"):
        db.put(key, "" if key.endswith("/") else "1")
    assert run("mv", "old/a", "old/b", "--overwrite")[0] == 0
    assert [item.key for item in db.items("old/")] == ["old/.types/b=number/", "old/b"]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("app/port apple", "requires --overwrite"),
        ("app/ new/", "add --prefix"),
        ("--prefix none/ new/", "no key begins with none/"),
        ("--prefix app app/ --overwrite", "both a source and a target"),
        ("apple __kvstore/a", "reserved"),
        ("apple typed/port --dry-run", "is not an integer"),
    ],
)
def test_rejected_move_writes_nothing(run, db, line, message):
    set_policy(db, b"typed/", schema='{"properties": {"port": {"type": "integer"}}}')
    before = stored(db)
    code, _, err = run("mv", *line.split())
    assert (code, message in err, stored(db)) == (1, True, before), err


def test_prefix_with_a_required_key_can_be_renamed(run, db):
    for prefix in (b"app/", b"new/"):
        set_policy(db, prefix, schema='{"required": ["port"]}')
    assert run("mv", "--prefix", "app/", "new/")[0] == 0


@pytest.mark.parametrize(("command", "secret"), [("cp", b"app/"), ("mv", b"ap")])
def test_secret_leaves_its_policy_only_on_request(run, db, command, secret):
    set_policy(db, secret, secret=True)
    assert run(command, "app/port", "app/listen")[0] == 0
    assert "would not be secret" in run(command, "--prefix", "app/", "new/")[2]
    assert run(command, "--prefix", "app/", "new/", "--unmask")[0] == 0
    assert stored(db)["new/listen"] == "80"


@pytest.mark.parametrize("command", ["cp", "mv"])
def test_plan_names_the_secrets_that_lose_their_values(run, db, command):
    for name, value in {"port": "hunter2", "debug": "false", "x.io/team": ""}.items():
        db.put(f"new/{name}", value)
    line = (command, "--prefix", "app/", "new/", "--overwrite")
    assert "secret" not in run(*line, "--dry-run")[2]
    set_policy(db, b"new/", secret=True)
    warning = "warning: this overwrites the secret new/port\n"
    assert run(*line, "--dry-run")[::2] == run(*line)[::2] == (0, warning)
    assert stored(db)["new/port"] == "80"


def secret_prefixes(db):
    return [each.prefix for each in Client.of(db.transport).policy_list().policies if each.secret]


def test_renamed_folder_gets_its_secret_policies_before_its_keys(run, db, monkeypatch):
    for prefix in (b"app/port", b"app/x.io/", b"apple"):
        set_policy(db, prefix, secret=True)
    old, before = secret_prefixes(db), stored(db)
    assert "set on new/port" in run("mv", "--prefix", "app/", "new/", "--dry-run")[2]
    assert secret_prefixes(db) == old

    async def fail(_send, _batch):
        raise KvError(Code.RESOURCE_EXHAUSTED, "no space")

    with monkeypatch.context() as patch:
        patch.setattr(planned, "send_batch", fail)
        assert "no space" in run("mv", "--prefix", "app/", "new/")[2]
    assert secret_prefixes(db) == [*old, b"new/port", b"new/x.io/"]
    assert stored(db) == before
    assert run("mv", "--prefix", "app/", "new/")[0] == 0
    assert secret_prefixes(db) == [*old, b"new/port", b"new/x.io/"]
    assert (stored(db)["new/port"], db.get("app/port")) == ("80", None)


def test_rename_sets_no_policy_that_masks_other_keys_or_is_not_wanted(run, db):
    set_policy(db, b"app/", secret=True)
    db.put("new/public", "1")
    assert "would not be secret" in run("mv", "--prefix", "app/", "new/")[2]
    assert run("mv", "--prefix", "app/", "plain/", "--unmask")[0] == 0
    assert secret_prefixes(db) == [b"app/"]


def test_lease_is_moved_but_not_copied(run, db):
    run("put", "a", "1", "--ttl=600")
    lease = db.get("a").lease
    assert "b will not expire" in run("cp", "a", "b")[2]
    run("mv", "a", "c")
    assert (db.get("b").lease, db.get("c").lease) == (0, lease)


def write_during_the_plan(monkeypatch, key):
    """Let another client write a key just before the first attempt to commit."""
    pending = [t.PutRequest(key, b"9")]

    async def interrupted(send, batch):
        if pending:
            await send(calls.PUT, pending.pop())
        return await send_batch(send, batch)

    monkeypatch.setattr(planned, "send_batch", interrupted)


def test_concurrent_write_to_a_source_is_moved_too(run, db, monkeypatch):
    write_during_the_plan(monkeypatch, b"app/port")
    assert run("mv", "--prefix", "app/", "new/")[0] == 0
    assert (stored(db)["new/port"], db.get("app/port")) == ("9", None)


def test_concurrent_write_to_a_target_stops_the_move(run, db, monkeypatch):
    write_during_the_plan(monkeypatch, b"new/port")
    assert "requires --overwrite" in run("mv", "--prefix", "app/", "new/")[2]
    assert (stored(db)["new/port"], db.get("new/debug")) == ("9", None)
