"""``POST /ui/change`` and ``POST /ui/convert/hints``, which may exceed one call."""

import base64

import pytest

from kvstore import types as t
from kvstore.client import op
from kvstore.member.console import changes, listings
from tests.rules.changes.site import RejectedError

LARGE = t.KeysSource([t.SourceKey(b"%d" % number, b"x" * 900_000) for number in range(2)])


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def test_large_change_is_split_unless_a_reader_would_see_half_of_it(site):
    site.db.put("shop/port", "80")
    site.rest("GET", "/v1/config?prefix=shop/&format=json")
    assert site.change(t.ChangeRequest(b"mail/", keys=LARGE))["transactions"] == "2"
    with pytest.raises(RejectedError, match="2 transactions, and a client at"):
        site.change(t.ChangeRequest(b"shop/", keys=LARGE))
    assert list(site.contents()) == ["mail/0", "mail/1", "shop/port"]
    site.change(t.ChangeRequest(b"shop/", keys=LARGE, force=True))
    assert len(site.contents()) == 5


def test_rejection_names_the_control_that_overrides_it(site):
    site.db.apply("shop/", {"port": 80, "pin": "1"})
    site.client.policy_set(t.Policy(b"shop/pin", secret=True))
    put = t.ChangeRequest(batch=t.BatchRequest(success=[op.put("shop/port", "many")]))
    with pytest.raises(RejectedError, match=r'anyway, select "Force this change"$'):
        site.change(put)
    with pytest.raises(RejectedError, match=r'or select "Unmask secrets"$'):
        site.change(t.ChangeRequest(b"shop/pin", copy=t.CopySource(b"pin")))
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
