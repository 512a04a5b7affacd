"""``/v1/history``, ``/v1/state`` and ``/v1/revert``."""

from kvstore import types as t
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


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
    assert "is in progress" in str((await client("POST", "/v1/revert/a/?revision=7")).json)
