"""The limits on the instances that an agent keeps."""

import asyncio

import pytest

from kvstore.agent import kept
from kvstore.agent.cluster import Cluster, under
from kvstore.agent.indexes import Indexes
from kvstore.testing import MemoryServer
from kvstore.types import LeaseGrantRequest, PutRequest, calls
from kvstore.types.prefixes import SERVICES
from tests.kvstore.gateway.support import FakeInstance, echo_request
from tests.support.expiry import expire

KEY = b"services/web/1"


@pytest.mark.parametrize("prefix", [SERVICES, b"services/web/"])
@pytest.mark.parametrize("case", ["stops", "deleted", "not needed", "too old", "too many"])
async def test_instance_is_kept_only_while_it_is_needed_and_passes(
    monkeypatch: pytest.MonkeyPatch, prefix: bytes, case: str
) -> None:
    monkeypatch.setattr("kvstore.client.discovery.kept.PROBE_SECONDS", 0.01)
    monkeypatch.setattr(kept, "KEEP_SECONDS", 0 if case == "too old" else 600)
    monkeypatch.setattr(kept, "KEPT_MAX", 0 if case == "too many" else 1)
    program, cluster = await FakeInstance(echo_request).start(), Cluster([], None, 30)
    keeper = kept.KeptInstances(cluster, lambda _: False)

    async def is_kept() -> bool:
        snapshot = await keeper.extend("", prefix, await cluster.read("", under(prefix)))
        return snapshot.statuses.get(KEY) == "kept"

    with MemoryServer() as server:
        async with server.aconnect() as db, asyncio.timeout(60):
            monkeypatch.setattr(cluster, "store", lambda _: db)
            value = b'{"address":"127.0.0.1:%d","health":"/","health_timeout":30}' % program.port
            await db.transport.invoke(calls.LEASE_GRANT, LeaseGrantRequest(600, 7))
            await db.transport.invoke(calls.PUT, PutRequest(KEY, value, 7))
            assert not await is_kept()
            expire(server, 7)
            assert [await is_kept(), await is_kept()] == [not case.startswith("too")] * 2
            if case == "stops":
                await program.stop()
                while await is_kept():
                    pass
            elif case == "deleted":
                await db.delete(KEY)
            elif case == "not needed":
                await db.put("services/web/2", "127.0.0.1:1")
            assert not await is_kept()
    await keeper.close()
    await program.stop()


def test_index_rises_when_a_result_changes_without_a_write() -> None:
    indexes = Indexes({})
    reads = [(b"kept", 5), (b"empty", 5), (b"empty", 5), (b"back", 6), (b"more", 9)]
    assigned = [indexes.assign(b"q", *read, indexes.latest(b"q")) for read in reads]
    assert assigned == [5, 6, 6, 7, 9]
