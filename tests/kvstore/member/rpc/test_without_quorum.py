"""The calls that a leaderless member serves, with and without authentication."""

from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from tests.kvstore.member.rpc.keyring import enable
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

OF_ITSELF: list[tuple[str, Any]] = [
    ("status", t.StatusRequest()),
    ("member_list", t.MemberListRequest()),
    ("lease_leases", t.LeaseLeasesRequest()),
]
LEASE = 7


async def leave_alone(cluster: Cluster) -> Host:
    """Stop all members but one, and return it."""
    alone = (await cluster.followers())[0]
    for host in cluster.hosts:
        if host is not alone:
            host.crash()
    return alone


async def error_of(host: Host, method: str, request: Any, caller: CallContext) -> KvError:
    with pytest.raises(KvError) as error:
        await host.call(method, request, caller=caller)
    return error.value


@scenario(1)
async def test_lone_member_reports_status_without_a_token(cluster: Cluster) -> None:
    await cluster[0].grant(600, LEASE)
    root = await enable(cluster[0])
    await cluster.wait_equal()
    for method, request in OF_ITSELF:
        error = await error_of(cluster[0], method, request, ANONYMOUS_CALLER)
        assert error == ErrorKind.USER_EMPTY.error(), method
    alone = await leave_alone(cluster)
    # This also works before it notices the lost leader, and with a token that cannot be renewed.
    for caller in (ANONYMOUS_CALLER, root, CallContext("worn out")):
        began = cluster.loop.now
        responses = [await alone.call(method, request, caller) for method, request in OF_ITSELF]
        assert cluster.loop.now - began < 5.0
        assert len(responses[1].members) == 3
        assert [lease.ID for lease in responses[2].leases] == [LEASE]
    assert alone.node.driver.is_leaderless
    await alone.call("hash_kv", t.HashKVRequest(), root)
    for method, request in (
        ("range", t.RangeRequest(b"k", serializable=True)),
        ("hash_kv", t.HashKVRequest()),
    ):
        assert (
            await error_of(alone, method, request, ANONYMOUS_CALLER) == ErrorKind.USER_EMPTY.error()
        )
    for host in cluster.hosts:
        if not host.up:
            await host.start()


@scenario(1)
async def test_lone_member_lists_locally_known_leases(cluster: Cluster) -> None:
    await cluster[0].grant(600, LEASE)
    await cluster.wait_equal()
    alone = await leave_alone(cluster)
    await cluster.wait(lambda: alone.node.driver.is_leaderless)
    began = cluster.loop.now
    listed = await alone.call("lease_leases", t.LeaseLeasesRequest())
    assert [lease.ID for lease in listed.leases] == [LEASE]
    assert cluster.loop.now - began < 0.1
    for host in cluster.hosts:
        if not host.up:
            await host.start()
