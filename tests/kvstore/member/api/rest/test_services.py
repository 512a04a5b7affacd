"""Service registration, cluster status and leases over REST on a three-member cluster."""

import asyncio
import json

import pytest

from kvstore.member.api.json.encode import SLICE_RECORDS
from kvstore.member.api.rest.service_selection import Filter, Selection
from kvstore.member.rpc.discovery import heartbeats
from kvstore.types import CompactionRequest, KeyValue
from kvstore.types.health_rule import Verdicts
from tests.kvstore.member.api.response_schemas import fits
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario, scenario

WEB = "/v1/services/web"


@scenario()
async def test_instances_are_listed_as_long_as_they_register(cluster: Cluster) -> None:
    one, other = RestClient(cluster[0]), RestClient(cluster[1])
    fields = {"address": "10.0.0.8:80", "tags": ["new"], "metadata": {"a": "b"}, "draining": True}
    assert (await one("PUT", f"{WEB}/1?ttl=6s", b"10.0.0.7:80")).status == 201
    assert (await one("PUT", f"{WEB}/2?ttl=3s", json.dumps(fields).encode())).status == 201
    await one("PUT", "/v1/services/db/10.0.0.9:5432?ttl=3s", b"10.0.0.9:5432")
    result = (await other("GET", WEB)).json
    first = {"service": "web", "instance": "1", "address": "10.0.0.7:80", "status": "passing"}
    second = {"service": "web", "instance": "2", "status": "draining", **fields}
    assert result["instances"] == [first, second]
    assert fits(result, "Instances")
    services = (await other("GET", "/v1/services")).json
    assert services["services"] == [
        {"service": "db", "instances": 1},
        {"service": "web", "instances": 2},
    ]
    assert fits(services, "Services")
    waiting = asyncio.ensure_future(other("GET", f"{WEB}?wait=30s&revision={result['revision']}"))
    await asyncio.sleep(2)
    assert (await one("PUT", f"{WEB}/1?ttl=6s", b"10.0.0.7:80")).revision == result["revision"]
    assert (await waiting).json["instances"] == [first]
    assert (await other("GET", f"{WEB}/1")).json == first
    gone = await other("GET", f"{WEB}/2?wait=1s&revision={result['revision']}")
    assert (gone.status, gone.revision > result["revision"]) == (404, True)
    assert (await other("DELETE", f"{WEB}/1")).status == 204
    assert (await one("GET", WEB)).json["instances"] == []


@scenario(size=1)
async def test_invalid_registration_is_rejected(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    for target, body, text in (
        (f"{WEB}/1", b"a:1", "'ttl' is missing"),
        (f"{WEB}/1?ttl=5", b"", "must be an address"),
        (f"{WEB}/1?ttl=5", b"10.0.0.7:80\n", "without spaces, quotes or line breaks"),
        (f"{WEB}/1?ttl=5", b'"10.0.0.7:80"', "must be an address"),
        (f"{WEB}/1?ttl=5", b'{"address":""}', "must be an address"),
        (f"{WEB}/1?ttl=5", b"\xff", "invalid registration"),
        (f"{WEB}/1?ttl=5", b'{"addres":"a"}', "unknown field `addres`; allowed fields: address"),
        (f"{WEB}/1?ttl=5", b'{"address":"a","weight":"5"}', "Expected `int"),
        (f"{WEB}/1?ttl=5", b"0.0.0.0:80", "is a wildcard address"),
        (f"{WEB}/1?ttl=5", b"10.0.0.7", "must be host:port"),
        (f"{WEB}/1?ttl=5", b'{"address":"a:1","health":"healthz"}', "health must be a path"),
        (f"{WEB}/1?ttl=5", b'{"address":"a:1","protocol":"redis"}', "grpc or tcp, not"),
        (f"{WEB}/1?ttl=5", b'{"address":"[::]:1","zone":"%b"}' % (b"z" * 512), "wildcard"),
        (f"{WEB}?ttl=5", b"a:1", "/v1/services/SERVICE/INSTANCE"),
        (f"{WEB}/%FF?ttl=5", b"a:1", "must be UTF-8"),
        (f"{WEB}/1/2?ttl=5", b"a:1", "without further slashes"),
        (f"{WEB}/1%2F2?ttl=5", b"a:1", "without further slashes"),
    ):
        rejected = await client("PUT", target, body)
        assert (rejected.status, text in rejected.json["message"]) == (400, True), rejected.body
    # A value written directly to the key is listed too.
    await client("PUT", "/v1/kv/services/web/odd", b'{"port":5}')
    assert (await client("GET", f"{WEB}/odd")).json["address"] == '{"port":5}'


@scenario()
async def test_cluster_reports_members_and_leases(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    client = RestClient(host)
    state = (await client("GET", "/v1/cluster")).json
    assert fits(state, "Cluster")
    assert len(state["members"]) == 3
    (leader,) = [member["name"] for member in state["members"] if member["is_leader"]]
    assert leader == (await cluster.wait_leader()).config.name
    assert state["answered_by"]["id"] == f"{host.member_id:x}"
    await client("PUT", "/v1/kv/a?ttl=30", b"v")
    leases = (await client("GET", "/v1/leases")).json
    assert fits(leases, "Leases")
    (lease,) = leases["leases"]
    for name in lease.values():
        result = (await client("GET", f"/v1/leases/{name}")).json
        assert fits(result, "LeaseState")
        assert (result["granted_seconds"], result["keys"]) == (30, [{"key": "a"}])
    assert (await client("GET", "/v1/leases/5")).status == 404
    assert "write 0xab" in (await client("GET", "/v1/leases/ab")).json["message"]


@scenario()
async def test_drained_instance_stays_drained_and_keeps_its_lease(
    cluster: Cluster,
) -> None:
    program, operator = RestClient(cluster[0]), RestClient(cluster[1])
    await program("PUT", f"{WEB}/1?ttl=6s", b"10.0.0.7:80")
    (before,) = (await operator("GET", "/v1/kv/services/web/?prefix")).json["kvs"]
    assert (await operator("PUT", f"{WEB}/1?draining")).status == 200
    drained = await operator("GET", f"{WEB}/1")
    assert drained.json["draining"] is True
    for _ in range(3):
        await asyncio.sleep(3)
        assert (await program("PUT", f"{WEB}/1?ttl=6s", b"10.0.0.7:80")).status == 200
    (after,) = (await operator("GET", "/v1/kv/services/web/?prefix")).json["kvs"]
    assert (after["lease"], after["version"]) == (before["lease"], 2)
    await operator("PUT", f"{WEB}/1?draining=false")
    await program("PUT", f"{WEB}/1?ttl=6s", b"10.0.0.7:80")
    assert "draining" not in (await operator("GET", f"{WEB}/1")).json
    await asyncio.sleep(10)
    assert (await operator("PUT", f"{WEB}/1?draining")).status == 404


@pytest.mark.long
@pytest.mark.parametrize(
    "case",
    ["expired", "deregistered", "deregistered late", "deleted", "undone", "too long", "compacted"],
)
def test_drain_outlasts_the_lease_of_a_heartbeat(case: str, monkeypatch) -> None:
    monkeypatch.setattr(heartbeats, "OUTAGE_SECONDS_MAX", 6)

    async def work(cluster: Cluster) -> None:
        program, operator = RestClient(cluster[0]), RestClient(cluster[1])
        await program("PUT", f"{WEB}/1?ttl=3s", b"10.0.0.7:80")
        await operator("PUT", f"{WEB}/1?draining")
        if case == "deregistered":
            assert (await program("DELETE", f"{WEB}/1")).status == 204
        elif case == "undone":
            await operator("PUT", f"{WEB}/1?draining=false")
        if case == "deleted":
            await operator("DELETE", "/v1/kv/services/web/1")
        else:
            await asyncio.sleep(12 if case == "too long" else 6)
        if case == "deregistered late":
            assert (await program("DELETE", f"{WEB}/1")).status == 404
        elif case == "compacted":
            await cluster[2].call("compact", CompactionRequest(cluster[2].machine.store.revision))
        assert (await operator("GET", f"{WEB}/1")).status == 404
        for status in (201, 200):
            put = await RestClient(cluster[2])("PUT", f"{WEB}/1?ttl=3s", b"10.0.0.7:80")
            instance = (await operator("GET", f"{WEB}/1")).json
            assert (put.status, instance["status"] == "draining") == (status, case == "expired")

    run_scenario(work, 1)


@scenario(size=1)
async def test_only_an_expired_instance_is_deregistered_with_a_last_write(cluster: Cluster) -> None:
    client, store = RestClient(cluster[0]), cluster[0].machine.store
    for name, seconds, count in ((b"live", 0, 1), (b"expired", 10, 2)):
        await client("PUT", f"{WEB}/{name.decode()}?ttl=3s", b"a:1")
        await asyncio.sleep(seconds)
        for _ in range(2):
            await client("DELETE", f"{WEB}/{name.decode()}")
        values = [each.value for each in store.history(b"services/web/" + name, 0)]
        assert values == [b"a:1", b"", b'{"address":"a:1","draining":true}', b""][: 2 * count]


@scenario(size=1)
async def test_draining_rejects_missing_and_invalid_instances(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    await client("PUT", "/v1/kv/services/web/odd", b"\xff")
    await client("PUT", "/v1/kv/services/web/of/go", b"10.0.0.7:80")
    assert (await client("PUT", f"{WEB}/of/go?draining")).status == 200
    for target, status, text in (
        (f"{WEB}/odd?draining", 400, "not a valid instance"),
        (f"{WEB}?draining", 400, "/v1/services/SERVICE/INSTANCE"),
        (f"{WEB}/1?draining&ttl=5", 400, "cannot be combined with"),
        (f"{WEB}/1?draining", 404, "no such instance"),
    ):
        rejected = await client("PUT", target)
        assert (rejected.status, text in rejected.json["message"]) == (status, True), rejected.body


@scenario()
async def test_leases_are_paginated_and_looked_up_by_id(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    for number in range(5):
        await client("PUT", f"/v1/kv/{number}?ttl={60 + number}", b"v")
    whole = (await client("GET", "/v1/leases")).json
    page = (await client("GET", "/v1/leases?limit=2&skip=1")).json
    assert (page["count"], page["leases"]) == (5, whole["leases"][1:3])
    ids = ",".join([lease["id"] for lease in page["leases"]] + ["5"])
    described = (await client("GET", f"/v1/leases?ids={ids}")).json
    assert fits(described, "Leases")
    # Lease 5 does not exist, so it is omitted.
    assert [
        (lease["granted_seconds"], lease["key_count"], lease["keys"])
        for lease in described["leases"]
    ] == [(61, 1, [{"key": "1"}]), (62, 1, [{"key": "2"}])]
    too_many = await client("GET", "/v1/leases?ids=" + ",".join(["5"] * 201))
    assert (too_many.status, "limited to 200" in too_many.json["message"]) == (400, True)


@scenario(size=1)
async def test_instances_are_listed_as_prometheus_targets(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    assert (await client("GET", "/v1/services?format=prometheus")).json == []
    metadata = {"team-name": "x", "team_name": 'Z\u00fcrich "1"', "__address__": "a", "a.b": "c"}
    # These change with an instance's state, so they must not become labels.
    metadata |= {"drained": "by hand", "consul": '{"checks":[]}'}
    fields = {"zone": "b", "version": "2", "tags": ["x", "y"], "metadata": metadata}
    body = json.dumps({"address": "https://10.0.0.8", "draining": True, **fields})
    await client("PUT", f"{WEB}/1?ttl=6s", body.encode())
    await client("PUT", "/v1/kv/services/go/a/b", b'{"Addr":"[fd00::1]:80","Metadata":null}')
    await client("PUT", "/v1/kv/services/web/invalid", b"no address")
    go, web = (await client("GET", "/v1/services?format=prometheus")).json
    assert (go["targets"], go["labels"]["instance"]) == (["[fd00::1]:80"], "a/b")
    assert web == {
        "targets": ["10.0.0.8:443"],
        "labels": {
            "service": "web",
            "instance": "1",
            "zone": "b",
            "version": "2",
            "metadata_team_name": 'Z\u00fcrich "1"',
            "metadata___address__": "a",
            "metadata_a_b": "c",
            "__scheme__": "https",
            "__meta_kvstore_protocol": "http",
            "__meta_kvstore_draining": "true",
            "__meta_kvstore_tags": ",x,y,",
        },
    }
    assert (await client("GET", f"{WEB}?format=prometheus")).json == [web]
    assert fits(go, "TargetGroup")
    for query in ("?format=consul", "?format=prometheus&watch", "/1?format=prometheus"):
        assert (await client("GET", WEB + query)).status == 400


@scenario(size=1)
async def test_tcp_health_check_is_stored_as_metadata(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    for metadata in ({}, {"a": "b"}):
        fields = {"address": "10.0.0.7:5432", "health": "tcp"} | (
            {"metadata": metadata} if metadata else {}
        )
        await client("PUT", f"{WEB}/1?ttl=6s", json.dumps(fields).encode())
        assert (await client("GET", f"{WEB}/1")).json == {
            "status": "unchecked",
            "service": "web",
            "instance": "1",
            **fields,
        }
        stored = (await client("GET", "/v1/kv/services/web/1?raw")).json
        assert stored == {
            "address": "10.0.0.7:5432",
            "metadata": metadata | {"health_check": "tcp"},
        }


@scenario(size=1)
async def test_draining_keeps_the_labels_of_a_prometheus_target(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    await client("PUT", f"{WEB}/1?ttl=6s", b"10.0.0.7:80")
    (before,) = (await client("GET", f"{WEB}?format=prometheus")).json
    await client("PUT", f"{WEB}/1?draining")
    (after,) = (await client("GET", f"{WEB}?format=prometheus")).json
    assert after["labels"] == before["labels"] | {"__meta_kvstore_draining": "true"}


@scenario(size=1)
async def test_instances_are_selected_by_tag_version_and_zone(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    await client("PUT", f"{WEB}/1?ttl=6s", b'{"address":"a:1","tags":["x","y"],"zone":"b"}')
    await client("PUT", f"{WEB}/2?ttl=6s", b'{"address":"a:2","tags":["x"],"version":"1.2"}')
    await client("PUT", "/v1/kv/services/web/3", b'{"Addr":"a:3","Metadata":{"zone":"b"}}')
    await client("PUT", "/v1/kv/services/web/4", b"\xff")
    for query, expected in (
        ("tag=x", ["1", "2"]),
        ("zone=b", ["1", "3"]),
        ("version=1.2", ["2"]),
        ("tag=x&zone=b", ["1"]),
        ("tag=b", []),
    ):
        listed = (await client("GET", f"{WEB}?{query}")).json["instances"]
        assert [each["instance"] for each in listed] == expected
        targets = (await client("GET", f"/v1/services?format=prometheus&{query}")).json
        assert [each["labels"]["instance"] for each in targets] == expected
    events = await client.events(f"{WEB}?watch&zone=b&revision=1", 4)
    assert events == ["put 2", "delete 3", "put 4", "delete 5"]
    for target in ("/v1/services?tag=x", f"{WEB}?tag=", f"{WEB}/1?tag=x", f"{WEB}?tag=x&tag=y"):
        assert (await client("GET", target)).status == 400


def test_selection_pauses_while_it_skips_instances() -> None:
    items = [KeyValue(b"k", value=b"a:1")] * (2 * SLICE_RECORDS)
    selection = Selection(Filter((("tag", "x"),)), Verdicts(), lambda *_: b"1", b"]")
    assert list(selection(items)) == [b" ", b" ", b"]"]


@scenario()
async def test_status_follows_most_of_the_gateways(cluster: Cluster) -> None:
    writer, reader = RestClient(cluster[0]), RestClient(cluster[1])
    for name in "12":
        await writer("PUT", f"{WEB}/{name}?ttl=600", b'{"address":"a:1","health":"/"}')

    async def report(gateway: str, **fields: object) -> int:
        status = json.dumps({"revisions": {"services/": 99}, **fields}).encode()
        return (await writer("PUT", f"/v1/kv/gateway/members/{gateway}/1?ttl=600", status)).revision

    async def statuses(query: str = "") -> list[str]:
        return [each["status"] for each in (await reader("GET", WEB + query)).json["instances"]]

    assert await statuses("?passing") == ["unchecked", "unchecked"]
    await report("a", starting=["services/web/1", "services/web/2"])
    assert await statuses("?passing") == ["starting", "starting"]
    await report("a", starting=["services/web/2"])
    assert await statuses("?passing") == ["passing"]
    revision = max([await report(gateway) for gateway in "abc"])
    waiting = asyncio.ensure_future(statuses(f"?wait=60s&revision={revision}"))
    await report("a", unhealthy=["services/web/2"])
    await asyncio.sleep(2)
    assert not waiting.done()
    changed = await report("b", unhealthy=["services/web/2"])
    assert await waiting == ["passing", "failing"]
    assert await statuses("?passing") == ["passing"]
    assert await reader.events(f"{WEB}?watch&revision={revision}", 1) == [f"put {changed}"]
    resumed = await reader.events(f"{WEB}?watch&passing&revision={revision}", 1)
    assert resumed == [f"delete {changed}"]
    assert (await reader("GET", "/v1/services?passing")).status == 400
