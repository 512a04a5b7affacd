"""``?children``, ``?search``, ``time=`` and ``/v1/revisions`` from a client's point of view."""

import asyncio
import json
from typing import TYPE_CHECKING, Any

from kvstore.types import CompactionRequest
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.support.scenario import scenario

if TYPE_CHECKING:
    from tests.kvstore.member.api.rest_client import Response
    from tests.support.cluster import Cluster

XSS = "<img src=x onerror=alert(1)>"


def lines(response: Response) -> list[Any]:
    assert response.status == 200, response.body
    assert response.headers["Content-Type"] == "application/x-ndjson"
    return [json.loads(line) for line in response.body.splitlines()]


@scenario()
async def test_children_lists_keys_and_prefixes_with_counts(cluster: Cluster) -> None:
    client = RestClient((await cluster.followers())[0])
    for path in ("config/db/host", "config/db/port", "config/port", "config/%FF/x", "other"):
        await client("PUT", f"/v1/kv/{path}", b"5432")
    result = await client("GET", "/v1/kv/config/?children")
    port = {"version": 1, "create_revision": 4, "mod_revision": 4, "value_bytes": 4}
    written = (await client("GET", "/v1/revisions?revision=4")).json["asked"]["time"]
    details = {"time": written, "preview": "5432"}
    assert result.json == {
        "revision": 6,
        "count": 4,
        "more": False,
        "children": [
            {"prefix": "config/db/", "keys": 2},
            {"key": "config/port", **port, **details},
            {"prefix_base64": "Y29uZmlnL/8v", "keys": 1},
        ],
    }
    assert result.revision == 6
    page = (await client("GET", "/v1/kv/config/?children&limit=1")).json
    assert (page["more"], page["next"], page["count"]) == (True, "config/port", 4)
    page = (await client("GET", "/v1/kv/config/?children&limit=1&from=config/port")).json
    assert (page["children"], page["next_base64"]) == (
        [{"key": "config/port", **port, **details}],
        "Y29uZmlnL/8v",
    )
    past = await client("GET", "/v1/kv/?children&revision=3")
    assert past.json["children"] == [{"prefix": "config/", "keys": 2}]
    assert (past.json["revision"], past.revision) == (3, 3)
    dashed = (await client("GET", "/v1/kv/?children&separator=g/")).json["children"]
    assert [child.get("prefix", child.get("key")) for child in dashed] == ["config/", "other"]
    assert (await client("GET", "/v1/kv/nothing/?children")).json["children"] == []


@scenario()
async def test_skipped_reserved_keys_count_toward_no_total_or_limit(cluster: Cluster) -> None:
    client = RestClient((await cluster.followers())[0])
    for key in ("__kvstore/x", "__kvstore", "__kvstore0"):
        await client("PUT", f"/v1/kv/{key}", b"v")
    _, *hits, end = lines(await client("GET", "/v1/kv/?search=kv&limit=2&skip_reserved"))
    assert [hit["key"] for hit in hits] == ["__kvstore", "__kvstore0"]
    assert (end["of"], end["more"]) == (2, False)
    assert (await client("GET", "/v1/kv/?children&skip_reserved")).json["count"] == 2
    assert (await client("GET", "/v1/kv/__kvstore/?children&skip_reserved")).json["count"] == 0


@scenario()
async def test_search_streams_one_line_per_hit_and_a_summary(cluster: Cluster) -> None:
    client = RestClient((await cluster.followers())[0])
    await client("PUT", "/v1/kv/web/host", b"db1.example")
    await client("PUT", f"/v1/kv/web/{XSS.replace(' ', '%20')}", f"{XSS}\n".encode())
    await client("PUT", "/v1/kv/web/raw", b"\xffhost\xfe")
    result = await client("GET", "/v1/kv/web/?search=host")
    assert result.revision == 4
    begin, *hits, end = lines(result)
    assert begin == {"searched": 0, "of": 3}
    assert hits == [
        {"key": "web/host", "mod_revision": 2, "in": "key"},
        {"key": "web/raw", "mod_revision": 4, "in": "value", "excerpt_base64": "/2hvc3T+"},
    ]
    assert end == {"searched": 3, "of": 3, "found": 2, "more": False}
    _, hit, _ = lines(await client("GET", "/v1/kv/?search=ONERROR&ignore_case&in=values"))
    assert (hit["key"], hit["excerpt"]) == (f"web/{XSS}", f"{XSS}\n")
    *_, end = lines(await client("GET", "/v1/kv/?search=web&in=keys&limit=2"))
    assert (end["found"], end["more"]) == (2, True)
    past = lines(await client("GET", "/v1/kv/?search=web&revision=2"))
    assert past[-1] == {"searched": 1, "of": 1, "found": 1, "more": False}


@scenario()
async def test_every_read_accepts_a_time(cluster: Cluster) -> None:
    client = RestClient((await cluster.followers())[0])
    times = {}
    for number in range(2, 5):
        await client("PUT", "/v1/kv/a/b", b"%d" % number)
        revisions = (await client("GET", "/v1/revisions")).json
        times[number] = revisions["current"]["time"]
        assert revisions["current"]["revision"] == number
        assert revisions["oldest"] == {"revision": 1, "time": None}
        await asyncio.sleep(1)
    moment = f"time={times[3]}"
    assert (await client("GET", f"/v1/revisions?{moment}")).json["asked"]["revision"] == 3
    assert (await client("GET", "/v1/revisions?revision=3")).json["asked"]["time"] == times[3]
    one = await client("GET", f"/v1/kv/a/b?{moment}")
    assert (one.body, one.revision) == (b"3", 3)
    listed = await client("GET", f"/v1/kv/?prefix&{moment}")
    assert (listed.json["kvs"][0]["value"], listed.json["revision"], listed.revision) == ("3", 3, 3)
    streamed = await client("GET", f"/v1/kv/?{moment}&prefix", Accept="application/x-ndjson")
    assert (lines(streamed)[0]["value"], streamed.revision) == ("3", 3)
    assert (await client("GET", f"/v1/kv/?children&{moment}")).json["revision"] == 3
    assert lines(await client("GET", f"/v1/kv/?search=3&{moment}"))[1]["excerpt"] == "3"
    zoned = times[3].replace("Z", "+00:00")
    assert (await client("GET", f"/v1/kv/a/b?time={zoned}")).body == b"3"
    assert (await client("GET", "/v1/kv/a/b?time=1969-01-01T00:00:00Z")).status == 404
    assert (await client("GET", "/v1/kv/a/b?time=2999-01-01T00:00:00Z")).body == b"4"
    await cluster[0].call("compact", CompactionRequest(4))
    await cluster.wait_equal()
    gone = await client("GET", f"/v1/kv/a/b?{moment}")
    assert gone.status == 400
    assert gone.json["detail"] == (
        f"revision 4, written at {times[4]}, is the oldest that can be read"
    )


REJECTED = [
    ("children&separator=", "'separator' must not be empty"),
    ("children&prefix", "'prefix' cannot be combined with 'children'"),
    ("children&search=x", "'search' cannot be combined with 'children'"),
    ("children&from=b", "a full key that starts with the path"),
    ("separator=/", "'separator' requires 'children'"),
    ("prefix&ignore_case", "'ignore_case' requires 'search'"),
    ("search=", "the search string is empty"),
    ("search=x&in=names", "'in' must be 'keys' or 'values'"),
    ("search=x&watch", "'watch' cannot be combined with 'search'"),
    ("time=yesterday", "a time with a time zone"),
    ("time=2026-12-22T14:03:00", "a time with a time zone"),
    ("time=2026-12-22T14:03:00Z&revision=3", "'revision' cannot be combined with 'time'"),
    ("time=2026-12-22T14:03:00Z&watch", "'time' cannot be combined with 'watch'"),
]


@scenario(size=1)
async def test_invalid_query_is_rejected_with_a_reason(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    for query, text in REJECTED:
        rejected = await client("GET", f"/v1/kv/a?{query}")
        assert rejected.status == 400, query
        assert text in rejected.json["message"]


@scenario(size=1, bcrypt_cost=4)
async def test_user_sees_only_readable_keys(cluster: Cluster) -> None:
    host = cluster[0]
    for key in (b"app/x", b"secret"):
        await host.put(key, b"word")
    await add_user(host, "reader", (READ, b"app/", b"app0"))
    await enable(host)
    client = RestClient(host, await log_in(host, "reader"))
    level = (await client("GET", "/v1/kv/?children")).json
    assert (level["children"], level["count"]) == ([{"prefix": "app/", "keys": 1}], 1)
    assert [line["key"] for line in lines(await client("GET", "/v1/kv/?search=word"))[1:-1]] == [
        "app/x"
    ]
    assert (await client("GET", "/v1/kv/secret?children")).status == 403
    assert (await client("GET", "/v1/revisions")).status == 200
    stranger = RestClient(host)
    for path in ("kv/?children", "kv/?search=word", "revisions"):
        assert (await stranger("GET", f"/v1/{path}")).status == 401
