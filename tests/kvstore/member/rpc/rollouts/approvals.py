"""Helpers for rollouts that require approval."""

from typing import Any

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, enable
from tests.kvstore.member.rpc.rollouts.support import planned, start, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host


async def set_up(cluster: Cluster) -> tuple[Host, CallContext]:
    """Require approval for shop/, which alice and bob may write. Return root."""
    host = await upgraded(cluster)
    await host.put(b"shop/rps", b"1")
    for name, kind in (("alice", READWRITE), ("bob", READWRITE), ("reader", READ)):
        await add_user(host, name, (kind, b"shop/", b"shop0"))
    root = await enable(host)
    policy = t.Policy(b"shop/", require_rollout=True, require_approval=True)
    await host.call("policy_set", t.PolicySetRequest(policy), root)
    return host, root


async def propose(host: Host, caller: CallContext, value: bytes = b"2", **fields: Any) -> t.Rollout:
    fields = {"id": f"{host.machine.store.revision:08x}", "steps": ["none"]} | fields
    return await start(host, planned(host, {b"shop/rps": value}, by_leader=True, **fields), caller)
