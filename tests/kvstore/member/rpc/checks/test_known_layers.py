"""Every member sends the same writes of one key through the engine, whichever saw their reader."""

import asyncio

from kvstore import types as t
from kvstore.member.rpc.checks.known_layers import KnownLayers
from kvstore.member.rpc.readers.copies import ReaderCopies
from kvstore.member.rpc.readers.table import LastRead, ReaderTable, size_of
from tests.support.cluster import Cluster
from tests.support.restarts import restart
from tests.support.scenario import scenario

LAYERS = (b"base/", b"prod/")
CHECKED = {(b"prod/new", b"x"), (b"prod/a", b"x"), (b"prod/a", None)}
PLAIN = {
    (b"prod/a", b"2"),
    (b"base/a", b"x"),
    (b"other/a", b"x"),
    (b"base/new", b"x"),
    (b"base/a", None),
    (b"prod/missing", None),
    (b"product/new", b"x"),
    (b"other/a", None),
}


async def store(cluster: Cluster) -> None:
    for key in (b"base/a", b"base/b", b"prod/a", b"other/a"):
        await cluster[0].call("put", t.PutRequest(key, b"1"))


def assert_checked(cluster: Cluster, expected: object) -> None:
    for host in cluster.hosts:
        gate = host.service.gate
        checked = {
            (key, value)
            for key, value in CHECKED | PLAIN
            if (gate.checks_deletion([key]) if value is None else gate.checks_put(key, value))
        }
        assert checked == expected


@scenario()
async def test_reader_counts_on_all_members_immediately_and_after_a_restart(
    cluster: Cluster,
) -> None:
    await store(cluster)
    await asyncio.sleep(0.2)
    assert_checked(cluster, set())
    host = cluster[0]
    host.run(host.service.handlers.readers.record, ("", "10.0.0.7"), (LAYERS, "json", False), 5)
    await asyncio.sleep(0.2)
    assert_checked(cluster, CHECKED)
    await restart(cluster, host, is_graceful=False)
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


def test_layer_counts_until_its_last_reader_is_evicted() -> None:
    layers = KnownLayers()
    table, copies = ReaderTable(lambda: 1.0, layers), ReaderCopies(lambda: 1.0, lambda: 1, layers)
    client = "", "10.0.0.7"
    for number in range(1000):
        selection = (b"base/", b"hosts/%d/" % number), "json", False
        table.record(client, selection, 1)
        copies.merge(client, selection, LastRead(size_of(client, selection), number))
    assert layers.read.around(b"base/a") == [b"base/"]
    assert layers.overriding.around(b"base/a") == []
    assert layers.overriding.around(b"hosts/999/a") == [b"hosts/999/"]
    assert layers.read.around(b"hosts/0/a") == []
