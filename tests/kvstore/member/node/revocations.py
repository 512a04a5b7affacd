"""A user whose permission a test revokes."""

from typing import Any

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.host import Host

KEY = b"a"
READ_HERE = t.RangeRequest(KEY, serializable=True)


async def prepare(cluster: Cluster) -> tuple[CallContext, CallContext]:
    """Create a user alice who may read one replicated key, and return root and alice."""
    await cluster[0].put(KEY, b"v")
    await add_user(cluster[0], "alice", (READ, KEY, b""))
    root = await enable(cluster[0])
    alice = await log_in(cluster[0], "alice")
    await cluster.wait_equal()
    return root, alice


async def outcome(host: Host, method: str, request: Any, caller: CallContext) -> KvError | None:
    try:
        await host.call(method, request, caller=caller)
    except KvError as error:
        return error
    return None
