"""Atomic prefix deletion and single-revision listings on a three-member cluster."""

import json

from kvstore.types import CompactionRequest
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

LINES = "application/x-ndjson"


@scenario()
async def test_a_prefix_is_deleted_as_one_revision_unless_a_key_changed(cluster: Cluster) -> None:
    client = RestClient((await cluster.followers())[0])
    for key in ("a/1", "a/2", "a/3", "b"):
        await client("PUT", f"/v1/kv/{key}", b"v")
    late = await client("DELETE", "/v1/kv/a/?prefix", If_Match='"3"')
    assert late.status == 412
    assert late.json["message"] == "precondition failed: 'a/3' is at \"4\""
    assert late.json["detail"].startswith("Nothing was written. Read again")
    assert "?prefix" in (await client("GET", "/v1/kv/a/")).json["detail"]
    gone = await client("DELETE", "/v1/kv/a/?prefix", If_Match='W/"4"')
    assert (gone.status, gone.json) == (200, {"revision": 6, "deleted": 3})
    assert (await client("DELETE", "/v1/kv/a/?prefix")).json == {"revision": 6, "deleted": 0}
    for tag in ("*", '"x"'):
        assert (await client("DELETE", "/v1/kv/a/?prefix", If_Match=tag)).status == 412
    rejected = await client("DELETE", "/v1/kv/?prefix")
    assert (rejected.status, "'all'" in rejected.json["detail"]) == (400, True)
    assert (await client("DELETE", "/v1/kv/?prefix", If_None_Match="*")).status == 400
    assert (await client("DELETE", "/v1/kv/?prefix", If_Match="*")).json["deleted"] == 1
    last = await client("DELETE", "/v1/kv/?prefix", If_Match=f'"{(1 << 63) - 1}"')
    assert last.json["deleted"] == 0
    await cluster.wait_equal()


@scenario()
async def test_lines_and_pages_show_the_state_of_one_revision(cluster: Cluster) -> None:
    client = RestClient((await cluster.followers())[0])
    keys = [f"k{number:02}" for number in range(25)]
    for key in keys:
        await client("PUT", f"/v1/kv/{key}", b"v")
    listed = await client("GET", "/v1/kv/k?prefix", Accept=LINES)
    lines = [json.loads(line) for line in listed.body.splitlines()]
    assert ([line["key"] for line in lines], listed.revision) == (keys, 26)
    first = (await client("GET", "/v1/kv/?prefix&limit=10")).json
    await client("DELETE", "/v1/kv/k?prefix")
    past = f"revision={first['revision']}"
    page = (await client("GET", f"/v1/kv/?prefix&limit=20&from={first['next']}&{past}")).json
    assert [item["key"] for item in (*first["kvs"], *page["kvs"])] == keys
    listed = await client("GET", f"/v1/kv/?prefix&keys_only&limit=3&{past}", Accept=LINES)
    assert [json.loads(line)["key"] for line in listed.body.splitlines()] == keys[:3]
    assert (await client("GET", "/v1/kv/?prefix", Accept=LINES)).body == b""
    assert (await client("HEAD", "/v1/kv/?prefix", Accept=LINES)).status == 200
    await cluster[0].call("compact", CompactionRequest(27))
    assert (await client("GET", f"/v1/kv/?prefix&{past}", Accept=LINES)).status == 400
