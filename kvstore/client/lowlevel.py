"""Building blocks for code that extends the client. Most applications do not need them.

A coroutine that takes a ``Failover`` transport works with both clients: await it with an
``AsyncStore``'s transport, or pass it to ``run`` with that of a ``Store`` or a ``Client``::

    async def count(transport: Failover[Any], key: bytes) -> int:
        return (await transport.invoke(calls.RANGE, RangeRequest(key, count_only=True))).count

    run(count(db.transport, b"greeting"))
"""

from kvstore.client.rpc.lease import keep_alive
from kvstore.client.transport.attribution import checked, has_message, is_emergency
from kvstore.client.transport.background import mark_background
from kvstore.client.transport.base import Failover
from kvstore.client.transport.error_text import describe_error
from kvstore.client.transport.order import BACKOFF_MAX, EndpointOrder, jittered
from kvstore.client.transport.replacements import MemberListCall
from kvstore.client.transport.retry import error_from_response, is_stale_token, is_unknown_call
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import run
from kvstore.client.transport.token import Bearer
from kvstore.client.transport.tracker import ClusterTracker, ConnectionSettings
from kvstore.client.watch.status import FollowStatus
lazy from kvstore.client.discovery.registry import Lookup
lazy from kvstore.client.factory import async_store_factory
lazy from kvstore.client.kv import KeyOperations
lazy from kvstore.client.reloading import SettingsFiles
lazy from kvstore.client.watch.follower import RangeFollower

__all__ = [
    "BACKOFF_MAX",
    "Bearer",
    "ClusterTracker",
    "ConnectionSettings",
    "EndpointOrder",
    "Failover",
    "FollowStatus",
    "KeyOperations",
    "Lookup",
    "MemberListCall",
    "RangeFollower",
    "SettingsFiles",
    "Transport",
    "async_store_factory",
    "checked",
    "describe_error",
    "error_from_response",
    "has_message",
    "is_emergency",
    "is_stale_token",
    "is_unknown_call",
    "jittered",
    "keep_alive",
    "mark_background",
    "run",
]
