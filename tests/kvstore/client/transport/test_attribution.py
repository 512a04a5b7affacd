"""Messages and commits travel with writes as percent-encoded headers."""

from urllib.parse import unquote

import pytest

from kvstore.client import Client, attributed, op

A = "http://a:1"
WRITTEN = (
    '{"header": {"revision": "2"}, "succeeded": true,'
    ' "result": {"responses": [{"response_delete_range": {}}]}}'
)
"""A response to any of these writes. The engine makes the deletion of a prefix."""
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
    script.on(A, *[http_response(WRITTEN)] * 3)
    await getattr(db, method)(*arguments, **options, message=MESSAGE)
    await db.put("k", "v")
    first, _, second = script.headers
    assert unquote(first["X-Kvstore-Message"]) == MESSAGE
    assert "X-Other" not in first
    assert "X-Kvstore-Message" not in second


async def test_update_sends_the_message_with_the_write_but_not_the_read(db, script, http_response):
    script.on(A, *[http_response(WRITTEN)] * 3)
    await db.add("k", message="count")
    assert [each.get("X-Kvstore-Message") for each in script.headers] == [None, "count", None]


def test_inner_block_overrides_the_message_and_keeps_the_commit(script, http_response):
    script.on(A, *[http_response(WRITTEN)] * 3)
    with Client(A) as client, attributed("outer", "abc123"):
        with attributed("inner"):
            client.put("k", "v")
        client.put("k", "v")
    sent = [(each["X-Kvstore-Message"], each["X-Kvstore-Commit"]) for each in script.headers[::2]]
    assert sent == [("inner", "abc123"), ("outer", "abc123")]


@pytest.mark.parametrize(("status", "warnings"), [(404, 1), (200, 0), (403, 0)])
def test_member_that_ignores_messages_causes_one_warning(
    script, http_response, caplog, status, warnings
):
    script.on(A, http_response(WRITTEN), http_response("{}", status), http_response(WRITTEN))
    with Client(A) as client, attributed("why"):
        client.put("k", "v")
        client.put("k", "v")
    assert [path for _, path, _ in script.requests] == [
        "/v3/kv/put",
        "/v3/policy/list",
        "/v3/kv/put",
    ]
    assert caplog.text.count("its message was not recorded") == warnings
