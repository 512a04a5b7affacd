"""Every member sends the same writes of one key through the engine, decided by stored keys."""

import asyncio

from kvstore import types as t
from kvstore.types.definitions import Definition, definition_key, encode_definition
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import define
from tests.support.cluster import Cluster
from tests.support.restarts import restart
from tests.support.scenario import scenario

type Write = tuple[bytes, bytes | None]

LAYERS = (b"base/", b"prod/")
CHECKED: set[Write] = {
    *((key, b"x") for key in (b"prod/new", b"base/new", b"prod/a", b"base/a")),
    (b"prod/b", b"a\0b"),
    (b"prod/a", None),
    (b"base/a", None),
}
PLAIN: set[Write] = {
    (b"prod/a", b"2"),
    (b"prod/b", b"other text"),
    (b"other/a", b"x"),
    (b"prod/missing", None),
    (b"product/new", b"x"),
    (b"other/a", None),
}


async def store(cluster: Cluster) -> None:
    for key in (b"base/a", b"prod/a", b"other/a"):
        await cluster[0].call("put", t.PutRequest(key, b"1"))
    await cluster[0].call("put", t.PutRequest(b"prod/b", b"text"))


def assert_checked(cluster: Cluster, expected: set[Write], others: set[Write] = CHECKED) -> None:
    for host in cluster.hosts:
        gate = host.service.gate
        checked = {
            (key, value)
            for key, value in expected | others | PLAIN
            if (
                host.run(gate.checks_deletion, [key])
                if value is None
                else host.run(gate.checks_put, key, value)
            )
        }
        assert checked == expected


@scenario()
async def test_definition_counts_on_all_members_and_a_read_on_none(cluster: Cluster) -> None:
    await store(cluster)
    host = cluster[0]
    host.run(host.service.handlers.readers.record, ("", "10.0.0.7"), (LAYERS, "json", False), 5)
    await asyncio.sleep(0.2)
    assert_checked(cluster, set())
    assert [each.node.hub.streams for each in cluster.hosts] == [0] * 3
    await define(host, "shop")
    await asyncio.sleep(0.2)
    assert_checked(cluster, CHECKED)
    await restart(cluster, host, is_graceful=False)
    await asyncio.sleep(1)
    assert_checked(cluster, CHECKED)
    await cluster[0].call("delete_range", t.DeleteRangeRequest(definition_key("shop")))
    await asyncio.sleep(0.2)
    assert_checked(cluster, set())


@scenario(size=1)
async def test_write_is_checked_while_many_definitions_are_being_read(cluster: Cluster) -> None:
    await store(cluster)
    value = encode_definition(Definition(("base/", "prod/")))
    puts = (t.PutRequest(definition_key(f"s{each}"), value) for each in range(2000))
    host = cluster[0]
    await host.call("batch", t.BatchRequest(success=[t.RequestOp(request_put=it) for it in puts]))
    assert host.run(host.service.gate.checks_put, b"prod/new", b"x")
    await asyncio.sleep(1)
    assert_checked(cluster, CHECKED)


@scenario()
async def test_instance_counts_on_all_members_while_it_reports(cluster: Cluster) -> None:
    await store(cluster)
    report = t.Reporter(list(LAYERS), "a", "session")
    await cluster[0].call("config_report", t.ConfigReportRequest(report, ttl=10))
    await asyncio.sleep(0.5)
    assert_checked(cluster, CHECKED)
    await asyncio.sleep(120)
    assert_checked(cluster, set())
    await cluster[0].call("config_report", t.ConfigReportRequest(report, ttl=10))
    await cluster[0].call("config_report", t.ConfigReportRequest(report, remove=True))
    await asyncio.sleep(0.5)
    assert_checked(cluster, set())


@scenario(size=1)
async def test_layout_selects_only_overrides_and_nested_keys(cluster: Cluster) -> None:
    for key in (b"config/shop/a", b"config/shop-local/a", b"secrets/mail/a"):
        await cluster[0].call("put", t.PutRequest(key, b"1"))
    checked: set[Write] = {
        (b"config/shop/a/b", b"x"),
        (b"config/shop-local/new", b"x"),
        (b"secrets/shop/new", b"x"),
        (b"config/shop-local/a", b"x"),
        (b"config/shop-local/a", None),
    }
    plain: set[Write] = {
        (b"config/shop/new", b"x"),
        (b"config/shop/a", b"x"),
        (b"config/shop/a", None),
        (b"config/shop-local/a", b"2"),
        (b"secrets/mail/a/b", b"x"),
        (b"secrets/mail/a", None),
    }
    assert_checked(cluster, checked, plain)


@scenario(size=1)
async def test_secret_selects_only_the_unmasked_new_keys_of_its_layer(cluster: Cluster) -> None:
    host, new = cluster[0], (b"config/shop/new", b"x")
    await host.put(b"config/shop/a", b"text")
    plain: set[Write] = {
        (key, b"x") for key in (b"config/shop/a", b"config/shop/pin", b"config/mail/new")
    }
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"config/shop/pin", secret=True)))
    assert_checked(cluster, {new}, plain)
    await host.call("policy_delete", t.PolicyDeleteRequest(b"config/shop/pin"))
    assert_checked(cluster, set(), {new})


@scenario(1, 2)
async def test_stale_follower_cannot_write_past_the_first_secret_policy(cluster: Cluster) -> None:
    leader, (behind, _) = await cluster.wait_leader(), await cluster.followers()
    await leader.put(b"config/shop/db/pin", b"hunter2")
    await cluster.wait_equal()
    behind.pause(0.3)
    policy = t.Policy(b"config/shop/db/pin", secret=True)
    await leader.call("policy_set", t.PolicySetRequest(policy))
    assert not behind.machine.policies.secrets
    response = await RestClient(behind)("PUT", "/v1/kv/config/shop/DB_PIN", b"hunter3")
    assert response.json["kind"] == "unmasks_secret"


@scenario(size=1)
async def test_updates_in_a_layer_share_log_entries(cluster: Cluster) -> None:
    host = cluster[0]
    await define(host, "shop", "config/shop/")
    keys = [f"config/{name}/k{number}" for name in ("shop", "mail") for number in range(10)]
    for key in keys:
        await host.put(key.encode(), b"old")
    await asyncio.sleep(0.2)
    client, before = RestClient(host), host.machine.applied_index
    responses = await asyncio.gather(*(client("PUT", f"/v1/kv/{key}", b"new") for key in keys))
    assert {each.status for each in responses} == {200}
    assert host.machine.applied_index - before <= 4
