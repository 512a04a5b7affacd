"""Every source gives the same result in a member, and in a command whose server lacks the call."""

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.client import RejectedError, run_change
from kvstore.changes.plan import Plan
from kvstore.client import Client, attributed, op
from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.testing import MemoryServer
from kvstore.types import calls


@pytest.fixture
def db():
    with MemoryServer() as server, server.connect() as db:
        yield db


@pytest.fixture(params=["member", "command"])
def change(db, request, monkeypatch):
    """Return the client function, for a store with two keys."""
    db.put("shop/host", "db1")
    with attributed("open the port", "abc123"):
        db.put("shop/port", "80")
    if request.param == "command":
        invoke = type(db.transport).invoke

        async def without_engine(self, row, message, **options):
            if row is calls.CHANGE:
                raise KvError(Code.NOT_FOUND, "Not Found")
            return await invoke(self, row, message, **options)

        monkeypatch.setattr(type(db.transport), "invoke", without_engine)
    return lambda request: run_change(db.transport, request)


def keys(prune: bool = False, **values: str) -> t.ChangeRequest:
    source = [t.SourceKey(name.encode(), value.encode()) for name, value in values.items()]
    return t.ChangeRequest(b"shop/", keys=t.KeysSource(source), prune=prune)


def stored(db) -> dict[str, str]:
    return {item.key: item.text for item in db.items("")}


HOST = {"shop/host": "db1"}


@pytest.mark.parametrize(
    ("request_", "after"),
    [
        (
            t.ChangeRequest(b"shop", t.DocumentSource(b"host: db1\nport: 81", "yaml")),
            HOST | {"shop/port": "81"},
        ),
        (keys(prune=True, host="db1"), HOST),
        (t.ChangeRequest(batch=t.BatchRequest(success=[op.delete("shop/port")])), HOST),
        (t.ChangeRequest(revert=t.RevertSource(undo=3)), HOST),
        (t.ChangeRequest(b"shop", revert=t.RevertSource(revision=2)), HOST),
        (
            t.ChangeRequest(b"shop/port", copy=t.CopySource(b"mail/", move=True)),
            HOST | {"mail/port": "80"},
        ),
        (
            t.ChangeRequest(b"shop", copy=t.CopySource(b"mail", is_folder=True, move=True)),
            {"mail/host": "db1", "mail/port": "80"},
        ),
    ],
)
def test_source_is_previewed_and_then_written_in_one_revision(db, change, request_, after):
    before = stored(db)
    preview = change(replace(request_, dry_run=True))
    assert stored(db) == before
    written = change(replace(request_, planned=preview.planned()))
    assert (written.revision, written.changes, stored(db)) == (4, preview.changes, after)


def test_preview_has_the_replaced_version(change):
    preview = change(replace(keys(port="81"), dry_run=True))
    before = preview.changes[0].before
    assert (before.revision, before.message, before.commit) == (3, "open the port", "abc123")
    assert (preview.kept, Plan.of_response(preview).counts()) == ([b"shop/host"], "1 changed")


def test_commit_of_a_preview_fails_if_a_planned_key_has_changed(db, change):
    request = keys(host="db2", port="81")
    planned = change(replace(request, dry_run=True)).planned()
    db.put("shop/port", "82")
    with pytest.raises(KvError, match="shop/port changed since the plan was made") as raised:
        change(replace(request, planned=planned))
    assert ErrorKind.KEYS_CHANGED.matches(raised.value)
    assert stored(db) == HOST | {"shop/port": "82"}


def test_commit_of_a_preview_changes_no_key_that_it_did_not_show(db, change):
    request = keys(prune=True, host="db1")
    planned = change(replace(request, dry_run=True)).planned()
    db.put("shop/new", "1")
    change(replace(request, planned=planned))
    assert stored(db) == HOST | {"shop/new": "1"}


def test_rejection_comes_with_its_plan(db, change):
    Client.of(db.transport).policy_set(t.Policy(b"shop/", require_message=True))
    with pytest.raises(RejectedError) as raised:
        change(keys(port="81"))
    assert ErrorKind.MESSAGE_REQUIRED.matches(raised.value)
    assert [each.key for each in raised.value.response.changes] == [b"shop/port"]
    with attributed("next port"):
        assert change(keys(port="81")).revision == db.get("shop/port").revision


def test_invalid_source_is_a_usage_error(change):
    with pytest.raises(ConfigError, match="line 2"):
        change(t.ChangeRequest(b"shop/", t.DocumentSource(b"a: 1\na: 2", "yaml")))


@pytest.mark.parametrize(
    "request_",
    [
        t.ChangeRequest(b"shop/"),
        t.ChangeRequest(b"shop/", keys=t.KeysSource(), copy=t.CopySource()),
        t.ChangeRequest(b"shop/", revert=t.RevertSource()),
        t.ChangeRequest(b"shop/", revert=t.RevertSource(revision=2), if_match=["*"]),
        t.ChangeRequest(b"shop/", keys=t.KeysSource(), for_rollout=True),
        t.ChangeRequest(batch=t.BatchRequest(), rollout=t.Rollout()),
    ],
)
def test_contradictory_request_is_invalid(change, request_):
    with pytest.raises(KvError) as raised:
        change(request_)
    assert raised.value.code is Code.INVALID_ARGUMENT


def test_secrets_are_masked_unless_the_request_reveals_them(db):
    client = Client.of(db.transport)
    db.put("shop/pin", "1234")
    client.policy_set(t.Policy(b"shop/pin", secret=True))
    copy = t.ChangeRequest(b"shop/pin", copy=t.CopySource(b"pin"), unmask=True, dry_run=True)
    for request in (replace(keys(pin="1235"), dry_run=True), copy):
        (masked,) = client.call(calls.CHANGE, request).changes
        assert masked.value == t.MASK
        assert masked.before is None or masked.before.value == t.MASK
        (revealed,) = client.call(calls.CHANGE, replace(request, reveal=True)).changes
        assert revealed.value.startswith(b"123")


def test_each_of_several_transactions_has_the_message(db, change):
    with attributed("large files"):
        assert change(keys(a="x" * 900_000, b="x" * 900_000)).transactions == 2
    assert [db.history(key)[-1].message for key in ("shop/a", "shop/b")] == ["large files"] * 2
