"""``kvstore put`` and ``del``."""

import io
import sys

import pytest

from kvstore.cli.keys import kv
from kvstore.client import Client
from kvstore.client.transport.json_codec import from_object
from kvstore.types import (
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    ResponseHeader,
)

pytest_plugins = ["kvstore.testing.fixtures"]


B = KeyValue(b"b", 2, 2, 1, b"2", 0)


@pytest.mark.parametrize("arguments", [["k", "-"], ["k"]])
def test_put_reads_standard_input(fake, run, monkeypatch, arguments):
    fake.responses["put"] = PutResponse(ResponseHeader(), prev_kv=B)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"\xff\n")))
    assert run("put", *arguments, "--prev-kv", "--lease=2a") == (0, b"OK\nb\n2\n", "")
    _, [request], _ = fake.calls[-1]
    assert from_object(PutRequest, request) == PutRequest(b"k", b"\xff\n", 42, prev_kv=True)


def test_put_with_ignore_value_takes_none(fake, run):
    fake.responses["put"] = PutResponse(ResponseHeader())
    assert run("put", "k", "--ignore-value")[0] == 0
    assert from_object(PutRequest, fake.calls[-1][1][0]) == PutRequest(b"k", ignore_value=True)
    code, _, err = run("put", "k", "v", "--ignore-value")
    assert code == 2
    assert "omit VALUE" in err


def test_del_prints_how_many(fake, run):
    fake.responses["delete_range"] = DeleteRangeResponse(ResponseHeader(), deleted=2, prev_kvs=[B])
    assert run("del", "a", "c", "--prev-kv") == (0, b"2\nb\n2\n", "")
    assert fake.calls[-1][1] == ({"key": "YQ==", "range_end": "Yw==", "prev_kv": True},)


def test_put_with_the_same_value_and_ttl_only_renews(db, run):
    def put(*arguments):
        assert run("put", "k", *arguments)[:2] == (0, b"OK\n")
        return db.get("k")

    first = put("a", "--ttl=1m")
    assert Client.of(db.transport).lease_time_to_live(first.lease).grantedTTL == 60
    assert put("a", "--ttl=60") == first
    changed = put("b", "--ttl=1m")
    assert (changed.text, changed.lease) == ("b", first.lease)
    assert put("b", "--ttl=2m").lease != first.lease
    assert not put("b").lease


def test_rejected_put_leaves_no_lease(db, run):
    assert run("put", "missing", "--ignore-value", "--ttl=1m")[0] == 1
    assert run("lease", "list")[1] == b"found 0 leases\n"


@pytest.mark.parametrize(
    ("options", "typed", "is_deleted"),
    [([], "\n", False), ([], None, False), ([], "y\n", True), (["--range"], None, True)],
)
def test_two_keys_are_not_deleted_as_a_range_unasked_at_a_terminal(
    db, run, monkeypatch, options, typed, is_deleted
):
    db.put("m", "1")
    monkeypatch.setattr(kv, "is_interactive", lambda: True)
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    monkeypatch.setattr(sys.stdin, "isatty", lambda: typed is not None)
    code, _, err = run("del", "a", "z", *options)
    assert (code == 0, db.get("m") is None) == (is_deleted, is_deleted)
    assert ("two arguments are a range" in err) == (not options)
