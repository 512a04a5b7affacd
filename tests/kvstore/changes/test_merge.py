"""An edit of a document is merged by key with the changes since its text was read."""

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.client import RejectedError, run_change
from kvstore.client import Client
from kvstore.testing import MemoryServer

BASE = "host: a\nport: 1\ntoken: '********'\n"


@pytest.fixture
def db():
    with MemoryServer() as server, server.connect() as db:
        Client.of(db.transport).policy_set(t.Policy(b"shop/token", secret=True))
        yield db


def edit(text: str, **fields) -> t.ChangeRequest:
    return t.ChangeRequest(b"shop/", t.DocumentSource(text.encode(), "yaml", stored=True), **fields)


def edit_after(db, theirs: str, mine: str) -> t.ChangeRequest:
    """Save their text, and return the request for mine, which was read before that."""
    base = run_change(db.transport, edit(BASE.replace("********", "old")))
    run_change(db.transport, edit(theirs))
    return edit(mine, if_match=[base.etag], merge_base=base.revision)


def stored(db) -> str:
    return " ".join(f"{item.key.removeprefix('shop/')}={item.text}" for item in db.items("shop/"))


def having(old: str, new: str) -> str:
    return BASE.replace(old, new)


@pytest.mark.parametrize(
    ("theirs", "mine", "result"),
    [
        (having(": a", ": b"), having("1", "2"), "host=b port=2 token=old"),
        (having("********", "new"), having("1", "2"), "host=a port=2 token=new"),
        (having("1", "2"), having("1", "2"), "host=a port=2 token=old"),
        (having("host: a\n", ""), BASE + "new: 1", "new=1 port=1 token=old"),
        (BASE + "new: 1", having("port: 1\n", ""), "host=a new=1 token=old"),
        (BASE + "new: 1", "{}", "new=1"),
        (having("1", "2"), "port: 1\n" + having("port: 1\n", ""), "host=a port=2 token=old"),
        ("port: 1\n" + having("port: 1\n", ""), having("1", "2"), "host=a port=2 token=old"),
    ],
)
def test_changes_of_different_keys_are_both_kept(db, theirs, mine, result):
    run_change(db.transport, edit_after(db, theirs, mine))
    assert stored(db) == result


@pytest.mark.parametrize(
    ("theirs", "mine", "key", "result"),
    [
        (having("********", "x"), having("********", "y"), b"token", "host=a port=1 token=y"),
        (having("1", "'1'"), having("1", "2"), b"port", "host=a port=2 token=old"),
        (having("port: 1\n", ""), having("1", "2"), b"port", "host=a port=2 token=old"),
        (having("1", "2"), having("port: 1\n", ""), b"port", "host=a token=old"),
        (BASE + "new: 1", BASE + "new: 2", b"new", "host=a new=2 port=1 token=old"),
    ],
)
def test_conflict_is_rejected_until_its_key_is_selected(db, theirs, mine, key, result):
    request = edit_after(db, theirs, mine)
    before = stored(db)
    with pytest.raises(RejectedError, match="another client has also changed") as raised:
        run_change(db.transport, replace(request, force=True))
    plan = raised.value.response
    assert [it.key for it in plan.notices if it.kind == t.NoticeKind.CONFLICT] == [b"shop/" + key]
    assert stored(db) == before
    run_change(db.transport, replace(request, planned=plan.planned()))
    assert stored(db) == result


def test_sides_that_form_no_document_together_are_rejected(db):
    request = edit_after(db, BASE + "db: x", BASE + "db: {host: x}")
    with pytest.raises(RejectedError, match="as one document"):
        run_change(db.transport, request)


def test_compacted_base_matters_only_if_the_document_has_changed(db):
    request = edit_after(db, BASE, having("1", "2"))
    Client.of(db.transport).compact(db.put("elsewhere", "x"))
    run_change(db.transport, request)
    with pytest.raises(RejectedError, match="was compacted; read it again"):
        run_change(db.transport, request)


@pytest.mark.parametrize(
    ("key", "value", "edited", "is_deleted"),
    [
        ("db/port", "5", "db: {port: 2}\nhosts: [a]", True),
        ("db.port", "5", "db: {port: 2}\nhosts: [a]", True),
        ("db/port", "5", "hosts: [a]", True),
        ("db", "off", "db: {port: 2}\nhosts: [a]", True),
        ("hosts[0]", "c", "db: {port: 1}\nhosts: [b]", True),
        ("db/port", "5", "db: {port: 1}\nhosts: [b]", False),
        ("db/user", "ann", "db: {port: 2}\nhosts: [a]", False),
        ("db", '{"user": "ann"}', "db: {port: 2}\nhosts: [a]", False),
        ("token", "old", "db: {port: 1}\nhosts: [a]", False),
    ],
)
def test_edit_of_a_whole_file_deletes_only_the_overrides_of_its_changes(
    db, key, value, edited, is_deleted
):
    db.put("shop/", "db: {port: 1}\nhosts: [a]\ntoken: ''")
    db.put(f"shop/{key}", value)
    source = t.DocumentSource(edited.encode(), "yaml", whole=True, keep=True)
    run_change(db.transport, t.ChangeRequest(b"shop/", source, drops_overrides=True))
    assert db.get("shop/").text == edited
    assert (db.get(f"shop/{key}") is None) == is_deleted
