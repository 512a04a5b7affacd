"""Messages and commits travel with writes as percent-encoded headers."""

from __future__ import annotations

from urllib.parse import unquote

import pytest

from kvstore.client import Client, attributed, op

A = "http://a:1"
WRITTEN = '{"header": {"revision": "2"}, "succeeded": true}'
MESSAGE = "größer, 100%\r\nX-Other: 1"


@pytest.mark.parametrize(
    ("method", "arguments", "options"),
    [
        ("put", ("k", "v"), {}),
        ("put", ("k", "v"), {"if_revision": 1}),
        ("delete", ("k",), {}),
        ("delete_prefix", ("k/",), {}),
        ("txn", (), {"then": [op.put("k", "v")]}),
    ],
)
async def test_message_is_sent_with_its_write_only(
    db, script, http_response, method, arguments, options
):
    script.on(A, http_response(WRITTEN), http_response(WRITTEN))
    await getattr(db, method)(*arguments, **options, message=MESSAGE)
    await db.put("k", "v")
    first, second = script.headers
    assert unquote(first["X-Kvstore-Message"]) == MESSAGE
    assert "X-Other" not in first
    assert "X-Kvstore-Message" not in second


async def test_update_sends_the_message_with_the_write_but_not_the_read(db, script, http_response):
    script.on(A, http_response(WRITTEN), http_response(WRITTEN))
    await db.add("k", message="count")
    assert [each.get("X-Kvstore-Message") for each in script.headers] == [None, "count"]


def test_inner_block_overrides_the_message_and_keeps_the_commit(script, http_response):
    script.on(A, http_response(WRITTEN), http_response(WRITTEN))
    with Client(A) as client, attributed("outer", "abc123"):
        with attributed("inner"):
            client.put("k", "v")
        client.put("k", "v")
    sent = [(each["X-Kvstore-Message"], each["X-Kvstore-Commit"]) for each in script.headers]
    assert sent == [("inner", "abc123"), ("outer", "abc123")]
