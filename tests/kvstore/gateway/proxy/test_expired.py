"""Instances that a gateway keeps after they expire."""

from collections.abc import AsyncIterator

import pytest

from kvstore.client.discovery.drain import deregister, drain_expired
from kvstore.errors import Code, KvError
from kvstore.gateway.discovery import store_cache
from kvstore.gateway.proxy import expired
from kvstore.types import LeaseGrantRequest, LeaseRevokeRequest, PutRequest, calls
from kvstore.types.service_drain import mark_draining
from tests.kvstore.gateway.support import FakeInstance, echo_request
from tests.kvstore.gateway.workers import Gateways, running_gateways
from tests.support.expiry import expire
from tests.support.waiting import until

KEY = "services/api/1"


@pytest.fixture
async def gateways(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateways]:
    monkeypatch.setattr(expired, "ASK_SECONDS", 0.01)
    monkeypatch.setattr("kvstore.client.discovery.kept.PROBE_SECONDS", 0.01)
    monkeypatch.setattr(store_cache, "RECOVERY_SECONDS", 600)
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    async with running_gateways(monkeypatch) as running:
        yield running


@pytest.mark.parametrize("case", ["stops", "times out", "deregistered", "no outage", "too many"])
async def test_expired_instance_is_kept_only_while_it_may_return(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    monkeypatch.setattr(expired, "KEEP_SECONDS", 0.01 if case == "times out" else 600)
    monkeypatch.setattr(expired, "KEPT_MAX", 0 if case == "too many" else 1)
    invoke, fake = gateways.db.transport.invoke, await FakeInstance(echo_request).start()
    await invoke(calls.LEASE_GRANT, LeaseGrantRequest(TTL=600, ID=7))
    await invoke(calls.PUT, PutRequest(KEY.encode(), b"127.0.0.1:%d" % fake.port, 7))
    gateway = await gateways.start()
    await until(lambda: gateway.worker._is_serving)
    if case != "no outage":
        gateway.worker._caches[0]._on_status(KvError(Code.UNAVAILABLE, "cut off"))
    if case == "deregistered":
        await gateways.db.delete(KEY)
    else:
        expire(gateways.server, 7)
    await gateways.put("services/other/1", "127.0.0.1:1")
    if case == "stops":
        assert await gateway.status("http://api/") == 200
        assert gateway.worker._describe().kept == [KEY]
        await fake.stop()
    await until(lambda: not gateway.worker._describe().kept)
    assert await gateway.status("http://api/") == 503
    await fake.stop()


@pytest.mark.parametrize("is_missed", [False, True])
async def test_deregistration_after_expiry_takes_effect(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, is_missed: bool
) -> None:
    monkeypatch.setattr(expired, "KEEP_SECONDS", 600)
    transport, fake = gateways.db.transport, await FakeInstance(echo_request).start()
    value = b"127.0.0.1:%d" % fake.port
    await transport.invoke(calls.LEASE_GRANT, LeaseGrantRequest(TTL=600, ID=7))
    await transport.invoke(calls.PUT, PutRequest(KEY.encode(), value, 7))
    gateway = await gateways.start()
    await until(lambda: gateway.worker._is_serving)
    cache = gateway.worker._caches[0]
    cache._on_status(KvError(Code.UNAVAILABLE, "cut off"))
    with monkeypatch.context() as patch:
        if is_missed:
            patch.setattr(cache, "_apply", lambda *_, **__: None)
        expire(gateways.server, 7)
        await until(lambda: is_missed or gateway.worker._describe().kept)
        await deregister(transport, KEY.encode(), value, 7, 30, is_lost=False)
        await gateways.put("services/other/1", "127.0.0.1:1")
    if is_missed:
        # A reload shows only that the key is gone.
        cache._replace_all({})
        assert gateway.worker._describe().kept == [KEY]
    await until(lambda: not gateway.worker._describe().kept)
    assert (await gateway.status("http://api/"), await gateways.db.get(KEY)) == (503, None)
    await fake.stop()


@pytest.mark.parametrize("case", ["stops", "revoked", "drained", "address taken", "not needed"])
async def test_checked_instance_is_kept_without_an_outage(gateways: Gateways, case: str) -> None:
    db, fake = gateways.db, await FakeInstance(echo_request).start()
    value = b'{"address":"127.0.0.1:%d","health":"/","health_timeout":30}' % fake.port
    await db.transport.invoke(calls.LEASE_GRANT, LeaseGrantRequest(TTL=600, ID=7))
    await db.transport.invoke(calls.PUT, PutRequest(KEY.encode(), value, 7))
    gateway, reader = await gateways.start(), gateways.server.connect()
    await until(lambda: gateway.worker._is_serving and gateway.worker._is_checked)
    if case == "revoked":
        await db.transport.invoke(calls.LEASE_REVOKE, LeaseRevokeRequest(ID=7))
    else:
        expire(gateways.server, 7)
        await until(lambda: gateway.worker._describe().kept)
        assert await gateway.status("http://api/") == 200
        await until(lambda: [it.status for it in reader.instances("api", passing=True)] == ["kept"])
        assert await db.instances("api") == []
    if case == "stops":
        await fake.stop()
    elif case == "drained":
        assert await drain_expired(db.transport, KEY.encode(), mark_draining)
    port = fake.port if case == "address taken" else 1
    await gateways.put(f"services/{'api' if case == 'not needed' else 'b'}/2", f"127.0.0.1:{port}")
    await until(lambda: not gateway.worker._describe().kept)
    await until(lambda: all(it.status != "kept" for it in reader.instances("api", passing=True)))
    await fake.stop()
