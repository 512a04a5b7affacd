"""An instance that registers again is reached at its host name's new address."""

import json
from collections.abc import AsyncIterator

import pytest

from kvstore import resolver
from kvstore.gateway.discovery.host_names import expire_host_names
from kvstore.gateway.discovery.store_cache import PrefixCache
from kvstore.gateway.proxy.health_checks import check_health
from kvstore.gateway.proxy.load_balancer import LoadBalancer
from kvstore.resolver import RESOLVER
from kvstore.routes.services.instances import ServiceInstance, read_instance
from kvstore.types import LeaseGrantRequest, PutRequest, calls
from kvstore.types.health_check import CheckOptions
from tests.kvstore.gateway.support import FakeInstance, echo_request
from tests.kvstore.gateway.workers import Gateways, running_gateways
from tests.support.expiry import expire
from tests.support.grpc_instance import GrpcInstance
from tests.support.names import Names
from tests.support.waiting import until

KEY, HOST = "services/prices/1", "prices.test"
SERVING, CLOSED = "127.0.0.1", "127.0.0.2"
ROUTE = "{service: prices, by_name: true, timeouts: {connect: 4m}}"


@pytest.fixture
async def gateways(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateways]:
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    monkeypatch.setattr(resolver, "STALE_WAIT_SECONDS", 60)
    async with running_gateways(monkeypatch) as running:
        await running.db.put("gateway/routes/prices", ROUTE)
        yield running


@pytest.fixture
async def instance() -> AsyncIterator[FakeInstance]:
    fake = await FakeInstance(echo_request).start()
    yield fake
    await fake.stop()


@pytest.mark.parametrize("departure", ["deletion", "drain", "other address"])
async def test_old_address_gets_no_request_after_a_new_registration(
    names: Names, gateways: Gateways, instance: FakeInstance, departure: str
) -> None:
    address = f"{HOST}:{instance.port}"
    names.set(HOST, SERVING)
    await gateways.put(KEY, address)
    gateway = await gateways.start()
    assert await gateway.status("http://prices/") == 200
    if departure == "deletion":
        await gateways.db.delete(KEY)
    elif departure == "drain":
        await gateways.put(KEY, json.dumps({"address": address, "draining": True}))
    else:
        await gateways.put(KEY, "127.0.0.1:1")
    names.records[HOST] = (CLOSED,)
    await gateways.put(KEY, address)
    assert await gateway.status("http://prices/") == 502
    assert len(instance.heads) == 1


@pytest.mark.parametrize("is_outage", [False, True])
async def test_while_dns_fails_only_an_instance_that_returns_with_the_store_keeps_its_address(
    names: Names, gateways: Gateways, instance: FakeInstance, monkeypatch, is_outage: bool
) -> None:
    address = f"{HOST}:{instance.port}"
    names.set(HOST, SERVING)
    await gateways.put(KEY, address)
    gateway = await gateways.start()
    await gateways.db.delete(KEY)
    names.records[HOST] = ()
    monkeypatch.setattr(PrefixCache, "is_recovering", is_outage)
    await gateways.put(KEY, address)
    assert await gateway.status("http://prices/") == (200 if is_outage else 502)
    assert len(instance.heads) == is_outage
    names.set(HOST, SERVING)
    assert await gateway.status("http://prices/") == 200


async def test_kept_instance_that_registers_again_is_looked_up(
    names: Names, gateways: Gateways, instance: FakeInstance
) -> None:
    fields = {"address": f"{HOST}:{instance.port}", "health": "/", "health_timeout": 60}
    names.set(HOST, SERVING)
    await gateways.db.transport.invoke(calls.LEASE_GRANT, LeaseGrantRequest(TTL=600, ID=7))
    request = PutRequest(KEY.encode(), json.dumps(fields).encode(), 7)
    await gateways.db.transport.invoke(calls.PUT, request)
    worker = (await gateways.start()).worker
    await until(lambda: worker._is_serving and worker._is_checked)
    expire(gateways.server, 7)
    await until(lambda: worker._describe().kept)
    names.records[HOST] = (SERVING, CLOSED)
    await gateways.put(KEY, json.dumps(fields))
    assert await RESOLVER.resolve_async(HOST, instance.port, 240) == [SERVING, CLOSED]


async def test_renewal_and_new_metadata_cause_no_lookup(
    names: Names, gateways: Gateways, instance: FakeInstance
) -> None:
    address = f"{HOST}:{instance.port}"
    names.set(HOST, SERVING)
    gateway = await gateways.start()
    await gateways.put(KEY, address)
    assert await gateway.status("http://prices/") == 200
    names.lookups.clear()
    await gateways.put(KEY, address, json.dumps({"address": address, "version": "2"}))
    assert await gateway.status("http://prices/") == 200
    assert RESOLVER.peek(HOST)[0].lookup is None
    assert names.lookups == []


@pytest.mark.parametrize(
    ("protocol", "health"), [("http", "/"), ("grpc", "/a.Health/Check"), ("tcp", "tcp")]
)
@pytest.mark.parametrize("dns", ["moves", "fails", "hangs"])
async def test_after_an_outage_every_kind_of_connection_uses_the_new_address_unless_dns_is_down(
    names: Names,
    instance: FakeInstance,
    monkeypatch: pytest.MonkeyPatch,
    protocol: str,
    health: str,
    dns: str,
) -> None:
    monkeypatch.setattr(resolver, "STALE_WAIT_SECONDS", 0.01 if dns == "hangs" else 60)
    grpc, balancer = GrpcInstance(), LoadBalancer()
    await grpc.start()
    address = f"{HOST}:{grpc.port if protocol == 'grpc' else instance.port}"
    fields = {"address": address, "protocol": protocol, "health": health, "health_timeout": 60}
    entry = read_instance(KEY.encode(), json.dumps(fields).encode())
    assert isinstance(entry, ServiceInstance)
    names.set(HOST, CLOSED if dns == "moves" else SERVING)
    names.records[HOST] = (SERVING,) if dns == "moves" else ()
    if dns == "hangs":
        names.hold(HOST)
    expire_host_names({KEY.encode(): entry}, {}, lambda _: True)
    assert await check_health(balancer.of(entry)) == ""
    balancer.close()
    await grpc.stop()


@pytest.mark.parametrize("kind", ["http", "h2c", "tcp"])
async def test_wait_for_dns_leaves_time_to_connect(
    monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    limits = []

    async def resolve(host: str, port: int, seconds: float) -> list[str]:
        limits.append(seconds)
        raise OSError("no address")

    monkeypatch.setattr(RESOLVER, "resolve_async", resolve)
    check = CheckOptions(timeout=0.2)
    health = "tcp" if kind == "tcp" else "/"
    entry = ServiceInstance("prices", "1", f"{HOST}:1", kind, health=health, check=check)
    await check_health(LoadBalancer().of(entry))
    assert limits == [0.2]
