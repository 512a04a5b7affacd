"""``POST /ui/change`` and ``POST /ui/convert/hints``, which may exceed one call."""

import base64
import queue
import threading
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.client import op
from kvstore.errors import ErrorKind
from kvstore.member.api.json.encode import encode
from kvstore.member.console import changes, listings
from kvstore.member.console.queries import Queries
from tests.e2e.processes import wait_for
from tests.rules.changes.site import RejectedError

LARGE = t.KeysSource([t.SourceKey(b"%d" % number, b"x" * 900_000) for number in range(2)])
THREE = t.KeysSource([*LARGE.keys, t.SourceKey(b"2", b"x" * 900_000)])


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def test_large_change_is_split_unless_a_reader_would_see_half_of_it(site):
    site.db.put("shop/port", "80")
    site.define("shop", "shop/")
    assert site.change(t.ChangeRequest(b"mail/", keys=LARGE))["transactions"] == "2"
    with pytest.raises(RejectedError, match="2 transactions, and service shop"):
        site.change(t.ChangeRequest(b"shop/", keys=LARGE))
    assert list(site.contents()) == ["mail/0", "mail/1", "service-definitions/shop", "shop/port"]
    site.change(t.ChangeRequest(b"shop/", keys=LARGE, force=True))
    assert len(site.contents()) == 6


def test_rejection_omits_the_advice_for_commands(site):
    site.db.apply("shop/", {"port": 80, "pin": "1"})
    site.client.policy_set(t.Policy(b"shop/pin", secret=True))
    put = t.ChangeRequest(batch=t.BatchRequest(success=[op.put("shop/port", "many")]))
    copy = t.ChangeRequest(b"shop/pin", copy=t.CopySource(b"pin"))
    put.returns_rejection = copy.returns_rejection = True
    mistyped = site.change(put)["rejection"]
    assert (mistyped["kind"], mistyped["is_forceable"]) == ("wrong_type", True)
    assert mistyped["message"].endswith("as a string. Nothing was written")
    unmasked = site.change(copy)["rejection"]
    assert unmasked["kind"] == "unmasks_secret"
    assert unmasked["message"].endswith("give the target a secret policy first")
    with pytest.raises(RejectedError, match="anyway, pass --force"):
        site.cli("put shop/port many")


@pytest.mark.parametrize(("limit", "enough"), [("KEYS_MAX", 2), ("BYTES_MAX", 3)])
def test_large_change_reads_stored_keys_up_to_the_limits(site, monkeypatch, limit, enough):
    site.db.txn(then=[op.put("mail/a", "1"), op.put("mail/b", "22")])
    request = t.ChangeRequest(b"mail/", keys=LARGE, dry_run=True)
    monkeypatch.setattr(changes, limit, enough)
    assert len(site.change(request)["changes"]) == 2
    monkeypatch.setattr(changes, limit, enough - 1)
    with pytest.raises(RejectedError, match="choose a longer prefix"):
        site.change(request)


def test_dry_run_of_a_selection_has_its_warnings(site):
    revision = site.db.put("services/api/a", "a:80")
    undo = t.ChangeRequest(revert=t.RevertSource(undo=revision))
    undo.dry_run, undo.planned = True, [t.KeyRevision(b"services/api/a", revision)]
    assert [it["kind"] for it in site.change(undo)["notices"]] == [t.NoticeKind.LAST_INSTANCE]


@pytest.mark.parametrize("body", [b"\xff", b'{"batch": 1}', b"{}"])
def test_malformed_change_is_rejected(site, body):
    with pytest.raises(RejectedError, match="400"):
        site.console("POST", "/ui/change", body)


def test_hints_include_type_markers(site):
    site.db.txn(then=[op.put("shop/port", "80"), op.put("shop/.types/port=number/", "")])
    hints = site.console("POST", "/ui/convert/hints", {"prefix": b64("shop/")})
    assert dict(hints)[b64("shop/port")] == "number"


def test_hints_are_read_up_to_the_limit(site, monkeypatch):
    for name in "abcdefghijkl":
        site.db.put(f"shop/{name}", "x" * 1_000_000)
    assert site.console("POST", "/ui/convert/hints", {"prefix": b64("shop/")}) == []
    monkeypatch.setattr(listings, "KEYS_MAX", 1)
    with pytest.raises(RejectedError, match="choose a longer prefix"):
        site.console("POST", "/ui/convert/hints", {"prefix": b64("shop/")})


def on_second_transaction(site, action):
    """Call ``action(proceed, reply)`` on the member's loop instead of writing mail/1 alone."""
    batch = site.server.service.batch

    def intercept(request, caller, reply):
        if [each.request_put.key for each in request.success] == [b"mail/1"] and has_begun:
            return action(partial(batch, request, caller, reply), reply)
        # The probes of a transaction's size come first, and have no effect.
        if not request.success:
            has_begun.append(True)
        return batch(request, caller, reply)

    has_begun = []
    return mock.patch.object(site.server.service, "batch", intercept)


def test_split_change_is_finished_after_the_browser_leaves(site):
    held = queue.SimpleQueue[object]()
    body = encode(t.ChangeRequest(b"mail/", keys=THREE))
    headers = {"Origin": site.url, "X-Kvstore-Console": "1", "Content-Type": "application/json"}
    cancelled, run = threading.Event(), Queries.run

    async def watched(*arguments):
        try:
            return await run(*arguments)
        finally:
            cancelled.set()

    async def resume(proceed):
        proceed()

    with (
        on_second_transaction(site, lambda proceed, _: held.put(proceed)),
        mock.patch.object(Queries, "run", watched),
    ):
        with closing(HTTPConnection(site.url.removeprefix("http://"))) as connection:
            connection.request("POST", "/ui/change", body, headers)
            proceed = held.get(timeout=30)
        assert cancelled.wait(30)
        site.server.run(resume(proceed))
        wait_for("the last key is written", lambda: site.db.get("mail/2") is not None, 10)


def test_split_change_that_fails_reports_how_much_was_written(site):
    failure = ErrorKind.PERMISSION_DENIED.error()
    with (
        on_second_transaction(site, lambda _, reply: reply(failure)),
        pytest.raises(RejectedError, match="1 of 3 transactions were applied"),
    ):
        site.change(t.ChangeRequest(b"mail/", keys=THREE))
    assert list(site.contents()) == ["mail/0"]
