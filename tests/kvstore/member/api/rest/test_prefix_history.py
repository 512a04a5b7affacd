"""``/v1/history``, ``/v1/state`` and ``/v1/revert``."""

import asyncio
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.member.rpc.documents import worker
from kvstore.member.rpc.documents.host import QUICK_BYTES_MAX, QUICK_ITEMS_MAX
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario, scenario


@scenario()
async def test_prefix_is_read_and_reverted_after_compaction(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    client = RestClient(host)
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"a/", keep_versions=9, secret=True)))
    for key, value in ((b"a/1", b"old"), (b"a/2", b"old"), (b"a/1", b"new"), (b"a/3", b"new")):
        await host.put(key, value)
    await host.call("delete_range", t.DeleteRangeRequest(b"a/2"))
    await host.call("compact", t.CompactionRequest(6, physical=True))

    page = (await client("GET", "/v1/history/a/?limit=2")).json
    assert [each["key"] for each in page["changes"]] == ["a/2", "a/3"]
    assert page["changes"][0]["previous"]["value"] == "********"
    assert page["skipped"] == ["compacted"]
    assert (await client("GET", "/v1/kv/a/1?history")).json["skipped"] == ["compacted"]
    assert "skipped" not in (await client("GET", "/v1/kv/a/1?history&revision=5")).json
    query = f"revision={page['next_revision']}&from={page['next']}"
    page = (await client("GET", f"/v1/history/a/?{query}")).json
    assert [each["written"]["revision"] for each in page["changes"]] == [4, 3, 2]

    page = (await client("GET", "/v1/state/a/?revision=3&limit=1")).json
    assert (page["keys"][0]["past"]["value"], page["next"]) == ("********", "a/2")
    page = (await client("GET", "/v1/state/a/?revision=3&changes&reveal")).json
    assert [each["past"] and each["past"]["value"] for each in page["keys"]] == ["old", "old", None]

    for path in ("a/", "a/?revision=1", "a/?revision=99", "?revision=3"):
        assert 400 <= (await client("POST", f"/v1/revert/{path}")).status < 500, path
    result = (await client("POST", "/v1/revert/a/?revision=3")).json
    assert result == {"revision": 7, "restored_revision": 3, "changed": 3, "warnings": []}
    pairs = (await host.call("range", t.RangeRequest(b"a/", b"a0"))).kvs
    assert [(pair.key, pair.value) for pair in pairs] == [(b"a/1", b"old"), (b"a/2", b"old")]

    report = t.ConfigReportRequest(t.Reporter([b"a/"], "instance", "1"), 7)
    await host.call("config_report", report)
    path = "/v1/revert/a/?revision=6&no_health"
    assert "requires 'steps'" in str((await client("POST", path)).json)
    result = (await client("POST", f"{path}&steps=1,100%25&bake=2m")).json
    (rollout,) = (await client("GET", "/v1/rollouts/a/")).json["rollouts"]
    assert (rollout["id"], rollout["steps"]) == (result["rollout"], ["1", "100%"])
    assert rollout["no_health"]
    assert "the rollout of 'a/' is running" in str(
        (await client("POST", "/v1/revert/a/?revision=7")).json
    )


@scenario(size=1)
async def test_since_takes_an_age_or_a_time(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    for key in (b"old", b"\xff", b"new"):
        await asyncio.sleep(4)
        await cluster[0].put(key, b"v")
    page = (await client("GET", "/v1/history/?since=6s&limit=1")).json
    assert page["revisions"][0]["keys"] == [{"key": "new", "action": "added", "value": "v"}]
    await asyncio.sleep(7)
    assert (await client("GET", "/v1/history/?since=6s&limit=1")).json["revisions"] == []
    query = f"since={page['since']}&revision={page['next_revision']}"
    page = (await client("GET", f"/v1/history/?{query}")).json
    assert [each["keys"][0]["key_base64"] for each in page["revisions"]] == ["/w=="]
    assert (page["more"], page["skipped"]) == (False, [])
    for query in ("since=99999d", "since=9999-12-31T23:59:59-23:00"):
        assert (await client("GET", f"/v1/history/?{query}")).status == 200, query
    for query in ("since", "since=0", "since=-1h", "since=2026-01-01", "since=1h&from=a", "all"):
        assert (await client("GET", f"/v1/history/?{query}")).status == 400, query


@scenario(size=1)
async def test_since_does_not_take_a_revision_or_unix_time_for_an_age(cluster: Cluster) -> None:
    for number in (25, 1798732800, 99999999999999):
        assert (await RestClient(cluster[0])("GET", f"/v1/history/?since={number}")).status == 400


@scenario(size=1)
async def test_empty_prefix_needs_no_slash(cluster: Cluster) -> None:
    await cluster[0].put(b"key", b"v")
    page = (await RestClient(cluster[0])("GET", "/v1/history?since=1h")).json
    assert [each["keys"][0]["key"] for each in page["revisions"]] == ["key"]


@pytest.mark.parametrize(
    ("prefix", "count", "size", "uses_thread"),
    [
        ("shop/", QUICK_ITEMS_MAX, 1, False),
        ("shop/", QUICK_ITEMS_MAX + 1, 1, True),
        ("shop/", 1, QUICK_BYTES_MAX, True),
        ("services/shop/", 1, 1, True),
        ("gateway/", 1, 1, True),
    ],
)
def test_only_a_small_revert_is_planned_on_the_event_loop(prefix, count, size, uses_thread):
    async def check(cluster: Cluster) -> None:
        host = (await cluster.followers())[0]
        for value in (b"a", b"b"):
            for number in range(count):
                await host.put(f"{prefix}{number}".encode(), value * size)
        with mock.patch.object(worker, "compute", wraps=worker.compute) as compute:
            result = await RestClient(host)("POST", f"/v1/revert/{prefix}?revision={count + 1}")
        assert result.json["changed"] == count
        assert compute.called == uses_thread

    run_scenario(check, 1)
