"""Every command that warns about routes also notes a call by name to a protected path, once."""

import io
import json
from collections.abc import Callable
from functools import partial
from unittest import mock

import pytest

from kvstore.changes.consequences import KeyChanges, Reader, summary_of
from kvstore.cli.keys.editor import Draft
from kvstore.client import Client, lowlevel
from tests.rules.callers import CHANGE_ROUTES

pytest_plugins = ["kvstore.testing.fixtures"]

ROUTES, KEY = "gateway/routes/", "gateway/routes/calls"
ADMIN = "{service: orders, host: orders.example.com, path: /admin/*, allow: {groups: [admins]}}"
GUARD = ADMIN.replace("orders.example.com", "[orders, orders.internal]")
CALLS = "{service: orders, by_name: true, allow: {groups: [services]}}"
ADMINS_ONLY = CALLS.replace("services", "admins")
NOTE = (
    "route calls admits other callers to the paths of route admin: group services (internal) can "
    "reach service orders at /admin/* through orders.internal/admin/*; unless that is intended, "
    "protect those paths on host orders.internal too"
)
ROLLOUT = ("--rollout", "--steps=none")


class Writer:
    """Changes the route ``calls`` beside ``admin``. Each method returns standard error's lines."""

    def __init__(self, run, db, tmp_path):
        self.run, self.db, self.path = run, db, tmp_path
        db.put("services/orders/1", "127.0.0.1:1")
        db.put(ROUTES + "admin", ADMIN)

    def command(self, *arguments):
        code, output, errors = self.run(*arguments)
        assert code == (1 if "diff" in arguments else 0), errors
        assert b"other callers" not in output
        return errors.splitlines()

    def put(self, route):
        return self.command("put", KEY, route)

    def txn(self, route):
        script = f"\nput {KEY} {json.dumps(route)}\n\n\n".encode()
        with mock.patch("sys.stdin", io.TextIOWrapper(io.BytesIO(script))):
            return self.command("txn")

    def editor(self, text, arguments=(KEY,)):
        with mock.patch.object(Draft, "edit", lambda draft: draft.write(text.encode()) or 10):
            return self.command("edit", *arguments)

    def prefix_editor(self, route, options=()):
        text = json.dumps({"admin": ADMIN, "calls": route})
        return self.editor(text, ("--prefix", ROUTES, *options))

    def folder(self, route, command):
        (self.path / "routes").mkdir()
        (self.path / "routes/admin").write_text(ADMIN)
        (self.path / "routes/calls").write_text(route)
        return self.command(*command, "--prefix=gateway/", str(self.path))

    def document(self, route, command):
        (self.path / "calls.yaml").write_text(route)
        return self.command("gateway", *command, "-f", str(self.path / "calls.yaml"))

    def copy(self, route, command):
        self.db.put("draft", route)
        return self.command(command, "--overwrite", "draft", KEY)

    def restore(self, route, command):
        current = self.db.get(KEY).value
        self.db.put(KEY, route)
        old = self.db.get(KEY).revision
        self.db.put(KEY, current)
        return self.command(*command.format(old=old, new=old + 1).split())

    def delete_guard(self, route, command):
        """Delete the guard, which opens the path only if the route has changed its callers."""
        lease = Client.of(self.db.transport).lease_grant(600).ID
        Client.of(self.db.transport).put(b"gateway/routes/guard", GUARD.encode(), lease=lease)
        self.db.put(KEY, route)
        return self.command(*command.format(lease=lease).split())


WRITES: dict[str, Callable[..., list[str]]] = {
    "put": Writer.put,
    "txn": Writer.txn,
    "edit": Writer.editor,
    "edit: a rollout": partial(Writer.editor, arguments=(KEY, *ROLLOUT)),
    "edit: a prefix": Writer.prefix_editor,
    "edit: a rollout of a prefix": partial(Writer.prefix_editor, options=ROLLOUT),
    "apply": partial(Writer.folder, command=("apply", "--yes")),
    "diff": partial(Writer.folder, command=("diff",)),
    "rollout start": partial(Writer.folder, command=("rollout", "--steps=none")),
    "gateway apply": partial(Writer.document, command=("apply",)),
    "gateway diff": partial(Writer.document, command=("diff",)),
    "cp": partial(Writer.copy, command="cp"),
    "mv": partial(Writer.copy, command="mv"),
    "revert": partial(Writer.restore, command="revert {new}"),
    "revert: a prefix": partial(Writer.restore, command="revert --prefix gateway/ --to {old}"),
    "history": partial(Writer.restore, command=f"history {KEY} --restore {{old}}"),
}
DELETIONS: dict[str, Callable[..., list[str]]] = {
    "del": partial(Writer.delete_guard, command="del gateway/routes/guard"),
    "gateway delete": partial(Writer.delete_guard, command="gateway delete guard"),
    "lease revoke": partial(Writer.delete_guard, command="lease revoke {lease:x}"),
}


@pytest.fixture
def writer(run, db, tmp_path):
    return Writer(run, db, tmp_path)


def notes(lines):
    return [each for each in lines if "other callers to" in each]


def reports(lines):
    return notes(lines) + [each for each in lines if each.startswith("warning:")]


def test_every_caller_has_a_way():
    assert {way.partition(":")[0] for way in WRITES | DELETIONS} == set(CHANGE_ROUTES.commands)


@pytest.mark.parametrize("way", WRITES)
def test_opened_path_gets_one_note_and_no_warning(writer, db, way):
    db.put(KEY, ADMINS_ONLY)
    assert reports(WRITES[way](writer, CALLS)) == [f"note: {NOTE}"]


@pytest.mark.parametrize("way", WRITES)
def test_unrelated_edit_repeats_no_note(writer, db, way):
    db.put(KEY, CALLS)
    edited = CALLS.replace("by_name", "timeouts: {total: 5s}, by_name")
    assert reports(WRITES[way](writer, edited)) == []


@pytest.mark.parametrize("way", DELETIONS)
def test_deleting_the_guard_gets_one_note(writer, way):
    assert notes(DELETIONS[way](writer, CALLS)) == [f"note: {NOTE}"]


@pytest.mark.parametrize("way", DELETIONS)
def test_deleting_a_redundant_guard_gets_no_note(writer, way):
    assert reports(DELETIONS[way](writer, ADMINS_ONLY)) == []


def test_new_route_gets_the_note(writer):
    assert notes(writer.put(CALLS)) == [f"note: {NOTE}"]


def test_added_group_gets_the_note_again(writer, db):
    db.put(KEY, CALLS)
    (note,) = writer.editor(CALLS.replace("services", "services, partners"))
    assert note.startswith("note: route calls admits other callers")


@pytest.mark.usefixtures("writer")
def test_console_summary_has_the_note_once(db):
    changes = KeyChanges.of([(KEY.encode(), CALLS.encode())])
    summary = lowlevel.run(summary_of(Reader.of(db.transport), changes))
    assert notes(summary) == [f"would change access: {NOTE}"]
