"""``PUT …?ttl=`` on a three-member cluster: a key expires unless it is rewritten."""

import asyncio

from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.shared.ttl import is_lease_of, new_lease
from kvstore.types import LeaseLeasesRequest, LeaseLeasesResponse
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import WRITE, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

TARGET = "/v1/kv/a?ttl=6s"


async def leases(host: Host, caller: CallContext = ANONYMOUS_CALLER) -> list[int]:
    response: LeaseLeasesResponse = await host.call(
        "lease_leases", LeaseLeasesRequest(), caller=caller
    )
    return [lease.ID for lease in response.leases]


@scenario()
async def test_a_key_lives_as_long_as_it_is_written_again(cluster: Cluster) -> None:
    clients = [RestClient(host) for host in cluster.hosts]
    created = await clients[0]("PUT", TARGET, b"v")
    assert created.status == 201
    for client in clients:
        await asyncio.sleep(4)
        renewed = await client("PUT", TARGET, b"v")
        # Nothing was written, so there is no watch event.
        assert (renewed.status, renewed.revision) == (200, created.revision)
        assert renewed.headers["ETag"] == created.headers["ETag"]
    changed = await clients[1]("PUT", TARGET, b"w")
    assert (changed.status, changed.revision) == (200, created.revision + 1)
    assert len(await leases(cluster[0])) == 1
    await asyncio.sleep(9)
    assert (await clients[2]("GET", "/v1/kv/a")).status == 404
    assert await leases(cluster[0]) == []
    assert (await clients[0]("PUT", TARGET, b"v")).status == 201


@scenario()
async def test_key_survives_a_leader_change_and_can_be_renewed(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    client = RestClient((await cluster.followers())[0])
    await client("PUT", TARGET, b"v")
    await asyncio.sleep(4)
    leader.kill()
    await cluster.wait_leader(other_than=leader)
    assert (await client("PUT", TARGET, b"v")).revision == 2
    await asyncio.sleep(4)
    assert (await client("GET", "/v1/kv/a")).status == 200
    await leader.start()


@scenario()
async def test_failed_precondition_does_not_renew(cluster: Cluster) -> None:
    holder, other = RestClient(cluster[0]), RestClient(cluster[1])
    assert (await holder("PUT", TARGET, b"v", If_None_Match="*")).status == 201
    for _ in range(3):
        await asyncio.sleep(1.6)
        assert (await other("PUT", TARGET, b"v", If_None_Match="*")).status == 412
    await asyncio.sleep(3)
    assert (await other("PUT", TARGET, b"v", If_None_Match="*")).status == 201
    assert (await holder("PUT", TARGET, b"v", If_Match='"2"')).status == 412
    assert (await other("PUT", TARGET, b"v", If_Match='"4"')).headers["ETag"] == '"4"'


@scenario()
async def test_different_ttl_or_plain_write_detaches_the_lease(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    await client("PUT", "/v1/kv/a?ttl=2", b"v")
    await client("PUT", TARGET, b"v")
    await client("PUT", "/v1/kv/b?ttl=2", b"v")
    await client("PUT", "/v1/kv/b", b"v")
    await asyncio.sleep(4)
    assert (await client("GET", "/v1/kv/a")).status == 200
    assert len(await leases(cluster[0])) == 1
    await asyncio.sleep(5)
    assert (await client("GET", "/v1/kv/a")).status == 404
    assert (await client("GET", "/v1/kv/b")).status == 200


@scenario()
async def test_concurrent_first_writes_leave_one_lease(cluster: Cluster) -> None:
    clients = [RestClient(host) for host in cluster.hosts]
    asked = [client("PUT", TARGET, b"%d" % n) for n, client in enumerate(clients * 2)]
    assert sorted(response.status for response in await asyncio.gather(*asked)) == [200] * 5 + [201]
    for number in range(3):
        await asyncio.sleep(3)
        assert (await clients[number]("PUT", TARGET, b"%d" % number)).status == 200
    assert len(await leases(cluster[0])) == 1


@scenario(size=1)
async def test_lease_of_other_keys_is_not_renewed(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    await cluster[0].grant(6, 77)
    await client("PUT", "/v1/kv/a?lease=77", b"v")
    await client("PUT", "/v1/kv/b?lease=0x4d", b"v")
    await asyncio.sleep(4)
    await client("PUT", TARGET, b"v")
    await asyncio.sleep(4)
    assert (await client("GET", "/v1/kv/a")).status == 200
    assert (await client("GET", "/v1/kv/b")).status == 404


def test_lease_id_encodes_key_and_ttl() -> None:
    lease = new_lease(b"a", 6)
    assert 0 < lease < 1 << 63
    assert is_lease_of(lease, b"a", 6)
    assert not any(
        is_lease_of(*other) for other in ((lease, b"a", 7), (lease, b"b", 6), (0, b"", 0))
    )
    assert new_lease(b"a", 6) != lease


@scenario(size=1, bcrypt_cost=4)
async def test_write_only_user_can_keep_a_key_alive(cluster: Cluster) -> None:
    host = cluster[0]
    await add_user(host, "writer", (WRITE, b"a", b""))
    root = await enable(host)
    client = RestClient(host, await log_in(host, "writer"))
    for _ in range(3):
        assert (await client("PUT", TARGET, b"v")).status == 200
        await asyncio.sleep(4)
    known = await leases(host, root)
    assert (await client("PUT", "/v1/kv/b?ttl=6s", b"v")).status == 403
    assert await leases(host, root) == known


@scenario(size=1, bcrypt_cost=4)
async def test_write_only_user_ends_a_drain_by_deregistering(cluster: Cluster) -> None:
    host, path = cluster[0], "/v1/services/web/a"
    await add_user(host, "writer", (WRITE, b"services/web/a", b""))
    await add_user(host, "other", (WRITE, b"services/web/b", b""))
    root = RestClient(host, await enable(host))
    writer = RestClient(host, await log_in(host, "writer"))
    other = RestClient(host, await log_in(host, "other"))
    await writer("PUT", f"{path}?ttl=6s", b"10.0.0.7:80")
    drained = await root("PUT", f"{path}?draining")
    assert (await other("DELETE", path)).status == 403
    assert (await root("GET", path)).revision == drained.revision
    assert (await writer("DELETE", path)).status == 204
    await asyncio.sleep(8)
    await writer("PUT", f"{path}?ttl=6s", b"10.0.0.7:80")
    assert b'"status":"passing"' in (await root("GET", path)).body
