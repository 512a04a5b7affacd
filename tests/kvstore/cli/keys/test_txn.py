"""Tests for ``kvstore txn``."""

import io
import sys

import click
import pytest

from kvstore.cli.keys.txn import compare_of, request_of
from kvstore.types import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseOp,
    SortOrder,
    SortTarget,
    TxnResponse,
)

TYPED = """mod("k") > "0"
value("k") = "a\\n\\x00\\"b"

put k new
get --prefix k

del k
"""


def typed(data):
    return io.TextIOWrapper(io.BytesIO(data))


def test_three_sections_are_sent_as_one_transaction(fake, run, monkeypatch):
    pair = KeyValue(b"k", 1, 1, 1, b"v", 0)
    fake.responses["txn"] = TxnResponse(
        succeeded=True,
        responses=[
            ResponseOp(response_put=PutResponse(prev_kv=pair)),
            ResponseOp(response_range=RangeResponse(kvs=[pair])),
            ResponseOp(response_delete_range=DeleteRangeResponse(deleted=1, prev_kvs=[pair])),
        ],
    )
    monkeypatch.setattr(sys, "stdin", typed(TYPED.encode()))
    assert run("txn") == (0, b"SUCCESS\n\nOK\nk\nv\n\nk\nv\n\n1\nk\nv\n", "")
    compare, success, failure = fake.calls[-1][1]
    assert compare == [
        Compare(CompareResult.GREATER, CompareTarget.MOD, b"k", mod_revision=0),
        Compare(CompareResult.EQUAL, CompareTarget.VALUE, b"k", value=b'a\n\0"b'),
    ]
    assert success == [
        RequestOp(request_put=PutRequest(b"k", b"new")),
        RequestOp(request_range=RangeRequest(b"k", b"l")),
    ]
    assert failure == [RequestOp(request_delete_range=DeleteRangeRequest(b"k"))]


def test_interactive_mode_prompts_for_each_section(fake, run, monkeypatch):
    fake.responses["txn"] = TxnResponse()
    monkeypatch.setattr(sys, "stdin", typed(b"\n\n\n"))
    assert run("txn", "-i")[1] == (
        b"compares:\nsuccess requests (get, put, del):\nfailure requests (get, put, del):\n"
        b"FAILURE\n"
    )
    assert fake.calls[-1][1] == ([], [], [])


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "standard input is empty"),
        ("\nput k é\n".encode("cp1252"), "standard input: line 2 is not UTF-8"),
        ("\nput\u00a0k v\n".encode(), r"'put\xa0k' is not get, put or del"),
    ],
)
def test_unreadable_input_is_rejected_with_the_reason(run, monkeypatch, data, message):
    monkeypatch.setattr(sys, "stdin", typed(data))
    code, _, err = run("txn")
    assert code == 2
    assert message in err


def test_utf_16_input_is_accepted(fake, run, monkeypatch):
    fake.responses["txn"] = TxnResponse()
    monkeypatch.setattr(sys, "stdin", typed("\r\nput k é\r\n\r\n\r\n".encode("utf-16")))
    assert run("txn")[0] == 0
    assert fake.calls[-1][1][1] == [RequestOp(request_put=PutRequest(b"k", "é".encode()))]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('ver("k") != "2"', Compare(CompareResult.NOT_EQUAL, CompareTarget.VERSION, b"k", 2)),
        (
            'create ( "k" ) < 3',
            Compare(CompareResult.LESS, CompareTarget.CREATE, b"k", create_revision=3),
        ),
        ('lease("k") = "4d"', Compare(CompareResult.EQUAL, CompareTarget.LEASE, b"k", lease=0x4D)),
        ('val("k") = "\\101\\\\é"', Compare(CompareResult.EQUAL, CompareTarget.VALUE, b"k",
                                            value="A\\é".encode())),
    ],
)  # fmt: skip
def test_comparisons(line, expected):
    assert compare_of(line) == expected


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('put "a key" "a value" --lease=4d', PutRequest(b"a key", b"a value", 0x4D)),
        ("put k --ignore-value", PutRequest(b"k", ignore_value=True)),
        ("del --from-key k --prev-kv", DeleteRangeRequest(b"k", b"\0", True)),
        (
            "get k z --rev=4 --limit 2 --order descend --sort-by create --consistency s",
            RangeRequest(b"k", b"z", 2, 4, SortOrder.DESCEND, SortTarget.CREATE, serializable=True),
        ),
    ],
)
def test_requests(line, expected):
    operation = request_of(line)
    assert expected in (
        operation.request_put,
        operation.request_range,
        operation.request_delete_range,
    )


@pytest.mark.parametrize(
    "line", ["mod(k) > 0", 'mod("k") >= "0"', 'size("k") = "1"', 'mod("k") = "x"', ""]
)
def test_error_quotes_an_invalid_comparison(line):
    with pytest.raises(click.UsageError):
        compare_of(line)


@pytest.mark.parametrize(
    "line",
    [
        *("", "txn", "put k", "get", 'put "k', "del k l --prefix", "get k --nonsense"),
        *("put k v --rollout", "put k v --bake 1s", "put k v --dry-run"),
        *("put k two words", "put k 'it's'", 'put k "a"b'),
    ],
)
def test_error_quotes_an_invalid_request(line):
    with pytest.raises(click.UsageError):
        request_of(line)
