"""Instances that expire during a store outage."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from kvstore.client.recipes.drain import deregister
from kvstore.errors import Code, KvError
from kvstore.gateway.discovery import expired, store_cache
from kvstore.types import LeaseGrantRequest, LeaseRevokeRequest, PutRequest, calls
from tests.kvstore.gateway.support import FakeInstance, echo_request
from tests.kvstore.gateway.workers import Gateways, running_gateways, until

KEY = "services/api/1"


@pytest.fixture
async def gateways(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateways]:
    monkeypatch.setattr(expired, "PROBE_SECONDS", 0.01)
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
        await invoke(calls.LEASE_REVOKE, LeaseRevokeRequest(ID=7))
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
        await transport.invoke(calls.LEASE_REVOKE, LeaseRevokeRequest(ID=7))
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
