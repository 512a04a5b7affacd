"""A plan is written exactly once, despite lost responses and concurrent writes."""

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.client import run_change
from kvstore.client import UnknownOutcomeError
from kvstore.errors import Code, KvError
from tests.support.batches import without_batches

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def db(kvstore_server):
    with kvstore_server.connect() as store:
        yield store


def previewed(db, count, hint=""):
    """Return the request that commits the dry run of some keys."""
    keys = [t.SourceKey(b"%03d" % number, b"1", hint) for number in range(count)]
    request = t.ChangeRequest(b"a/", keys=t.KeysSource(keys, types="always"))
    preview = run_change(db.transport, replace(request, dry_run=True))
    return replace(request, planned=preview.planned())


def again(call):
    """Retry a call until its outcome is known."""
    while True:
        try:
            return call()
        except UnknownOutcomeError:
            continue


@pytest.mark.parametrize(("is_local", "count"), [(False, 2), (True, 2), (True, 200)])
def test_lost_response_is_not_mistaken_for_a_conflict(db, monkeypatch, is_local, count):
    if is_local:
        without_batches(monkeypatch, db)
    request, invoke = previewed(db, count), db.transport.invoke
    revisions = [db.put("other", "1")]

    async def lose_each_write(*arguments, **options):
        response = await invoke(*arguments, **options)
        if response.header.revision > revisions[-1]:
            revisions.append(response.header.revision)
            raise UnknownOutcomeError(Code.UNAVAILABLE, "lost")
        return response

    monkeypatch.setattr(db.transport, "invoke", lose_each_write)
    assert run_change(db.transport, request, retry=again).revision == revisions[-1]
    assert [item.text for item in db.items("a/")] == ["1"] * count
    assert len(revisions) == (3 if count > 128 else 2)


def test_change_of_only_a_type_is_not_done_by_another_put(db):
    db.put("a/000", "1")
    request = previewed(db, 1, "number")
    db.put("a/000", "1")
    with pytest.raises(KvError, match="a/000 changed since the plan was made"):
        run_change(db.transport, request)


def test_nothing_is_written_if_a_key_of_any_later_transaction_has_changed(db, monkeypatch):
    without_batches(monkeypatch, db)
    request = previewed(db, 200)
    db.put("a/199", "mine")
    with pytest.raises(KvError, match="a/199 changed since the plan was made, and nothing was"):
        run_change(db.transport, request)
    assert [item.key for item in db.items("a/")] == ["a/199"]
