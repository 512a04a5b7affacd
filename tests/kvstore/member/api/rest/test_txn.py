"""REST transactions and key history on a three-member cluster."""

import json
from datetime import UTC, datetime
from typing import Any

import pytest

from kvstore.errors import KvError
from kvstore.member.api.rest.txn import parse
from kvstore.member.rpc.history import VERSIONS_MAX
from kvstore.types import CompactionRequest
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario()
async def test_transaction_runs_and_reports_results(cluster: Cluster) -> None:
    client = RestClient((await cluster.followers())[0])

    async def txn(query: str = "", /, **branches: Any) -> Any:
        response = await client("POST", f"/v1/txn{query}", json.dumps(branches).encode())
        assert response.status == 200, response.body
        return response.json

    created = await txn(
        **{"if": [{"key": "a", "exists": False}, {"key": "a", "revision": 0}]},
        then=[{"put": "a", "value": "é"}, {"put": {"base64": "/w=="}, "value": {"base64": "/g=="}}],
    )
    assert created == {"succeeded": True, "revision": 2, "results": [{"revision": 2}] * 2}
    again = await txn(
        **{"if": [{"key": "a", "exists": False}]},
        then=[{"put": "a", "value": "x"}],
        **{"else": [{"get": "", "prefix": True, "limit": 1}, {"delete": "b"}]},
    )
    assert (again["succeeded"], again["results"][1]) == (False, {"deleted": 0})
    ((item,), count) = (again["results"][0]["kvs"], again["results"][0]["count"])
    assert (item["key"], item["value"], count) == ("a", "é", 2)
    changed = await txn(
        "?all",
        **{"if": [{"key": "a", "revision": 2, "value": "é", "exists": True}]},
        then=[{"delete": "", "prefix": True}],
    )
    assert changed == {"succeeded": True, "revision": 3, "results": [{"deleted": 2}]}


@pytest.mark.parametrize(
    ("body", "text"),
    [
        (b"", "the body must be a JSON object"),
        (b"[" * 100_000, "the body must be a JSON object"),
        (b"[]", "Expected `object`, got `array`"),
        (b'{"if":[{"key":"a","exists":true}],"if":[]}', "duplicate field 'if'"),
        (b'{"then":[{"put":"a","value":"1","put":"b","value":"2"}]}', "duplicate field 'put'"),
        (b'{"then":[{"put":"a","value":"\\ud800"}]}', "unpaired surrogate"),
        (b'{"\\udc00":1}', "unpaired surrogate"),
        (b'{"then":[{"get":"a","limit":NaN}]}', "then[0].limit: Expected `int`"),
        (b'{"iff":[]}', "unknown field `iff`; allowed fields: if, then, else"),
        (b'{"if":{}}', "if: Expected `array`"),
        (b'{"if":[5]}', "if[0]: Expected `object`"),
        (b'{"if":[{"key":"a"}]}', "if[0]: needs one of: revision, value, exists"),
        (b'{"if":[{"key":"a","revision":true}]}', "if[0].revision: Expected `int`"),
        (
            b'{"if":[{"key":"a","revision":9223372036854775808}]}',
            "if[0].revision: Expected `int` <=",
        ),
        (b'{"if":[{"exists":true}]}', "if[0]: missing required field `key`"),
        (b'{"then":[{}]}', "then[0]: must have one of: put, get, delete"),
        (b'{"then":[{"put":"a","get":"b"}]}', "then[0]: must have one of"),
        (b'{"then":[{"get":"a"},{"put":"a","valeu":"b"}]}', "then[1]: unknown field `valeu`"),
        (b'{"then":[{"put":"a"}]}', "then[0]: missing required field `value`"),
        (b'{"then":[{"put":"a","value":{"base64":"?"}}]}', "then[0].value: invalid base64"),
        (b'{"then":[{"put":"a","value":"","lease":"7f"}]}', "then[0]: `lease` must be a decimal"),
        (b'{"else":[{"get":"a","prefix":1}]}', "else[0].prefix: Expected `bool`"),
    ],
)
def test_transaction_error_gives_its_location(body: bytes, text: str) -> None:
    with pytest.raises(KvError) as raised:
        parse(body)
    assert text in raised.value.message


@scenario(bcrypt_cost=4)
async def test_history_lists_uncompacted_versions(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    client = RestClient(host)

    async def history(query: str = "") -> list[tuple[int, str | None]]:
        response = await client("GET", f"/v1/kv/a?history{query}")
        assert response.status == 200, response.body
        return [(item["revision"], item.get("value")) for item in response.json["versions"]]

    for value in (b"2", b"3", b"4"):
        await client("PUT", "/v1/kv/a", value)
    await client("DELETE", "/v1/kv/a")
    await client("PUT", "/v1/kv/b", b"6")
    await client("PUT", "/v1/kv/a", b"7")
    assert await history() == [(2, "2"), (3, "3"), (4, "4"), (5, None), (7, "7")]
    assert await history("&revision=4") == [(5, None), (7, "7")]
    times = [item["time"] for item in (await client("GET", "/v1/kv/a?history")).json["versions"]]
    assert times == sorted(times)
    assert all(datetime.fromisoformat(time).tzinfo == UTC for time in times)
    page = (await client("GET", "/v1/kv/a?history&limit=2&revision=2")).json
    assert ([item["revision"] for item in page["versions"]], page["more"]) == ([3, 4], True)
    await host.call("compact", CompactionRequest(4))
    assert await history() == [(4, "4"), (5, None), (7, "7")]
    assert await history("&revision=4") == [(5, None), (7, "7")]
    await host.call("compact", CompactionRequest(6))
    assert await history() == [(7, "7")]
    assert await history("&revision=7&serializable") == []
    assert (await client("GET", "/v1/kv/none?history")).status == 404
    await add_user(host, "reader", (READ, b"b", b""))
    await enable(host)
    reader = RestClient(host, await log_in(host, "reader"))
    assert (await reader("GET", "/v1/kv/a?history")).status == 403
    assert (await reader("GET", "/v1/kv/b?history")).status == 200


@scenario(size=1, max_request_bytes=5000)
async def test_long_history_is_paginated(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    for _ in range(4):
        await client("PUT", "/v1/kv/a", bytes(2000))
    first = (await client("GET", "/v1/kv/a?history")).json
    assert ([item["revision"] for item in first["versions"]], first["more"]) == ([2, 3], True)
    rest = (await client("GET", f"/v1/kv/a?history&limit={VERSIONS_MAX + 1}&revision=3")).json
    assert ([item["revision"] for item in rest["versions"]], rest["more"]) == ([4, 5], False)
