"""The Lease service."""

from typing import Any

import kvstore.types as t
from kvstore.client.base import ClientMethods, parse_stream_line
from kvstore.client.transport import json_codec
from kvstore.client.transport.base import Failover
from kvstore.client.transport.retry import is_repeatable
from kvstore.client.transport.sync_bridge import run
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import calls


class LeaseMethods(ClientMethods):
    """Lease methods. A lease's keys are deleted unless it is kept alive."""

    def lease_grant(self, ttl: int, lease_id: int = 0) -> t.LeaseGrantResponse:
        """Grant a lease of ``ttl`` seconds. If ``lease_id`` is 0, the server chooses the ID."""
        return self.call(calls.LEASE_GRANT, t.LeaseGrantRequest(TTL=ttl, ID=lease_id))

    def lease_revoke(self, lease_id: int) -> t.LeaseRevokeResponse:
        """Revoke a lease and delete its keys."""
        return self.call(calls.LEASE_REVOKE, t.LeaseRevokeRequest(ID=lease_id))

    def lease_keep_alive(self, lease_id: int) -> t.LeaseKeepAliveResponse:
        """Renew a lease once.

        Raises:
            KvError: The lease has expired or never existed (LEASE_NOT_FOUND).
        """
        return run(keep_alive(self.transport, lease_id))

    def lease_time_to_live(self, lease_id: int, *, keys: bool = False) -> t.LeaseTimeToLiveResponse:
        """Return a lease's remaining time. ``TTL`` is -1 if the lease does not exist."""
        return self.call(calls.LEASE_TIME_TO_LIVE, t.LeaseTimeToLiveRequest(ID=lease_id, keys=keys))

    def lease_list(self) -> t.LeaseLeasesResponse:
        """List all leases, ordered by expiration."""
        return self.call(calls.LEASE_LEASES, t.LeaseLeasesRequest())


async def keep_alive(
    transport: Failover[Any], lease_id: int, seconds: float | None = None
) -> t.LeaseKeepAliveResponse:
    """Renew a lease with a keep-alive stream that carries one request.

    Raises:
        KvError: The lease has expired or never existed (LEASE_NOT_FOUND).
    """
    row, request = calls.LEASE_KEEP_ALIVE, t.LeaseKeepAliveRequest(ID=lease_id)
    path, body = json_codec.path_of(row), json_codec.encode(request)
    reply = await transport.request(path, body, safe=is_repeatable(row, request), seconds=seconds)
    content = parse_stream_line(reply.split(b"\n", 1)[0])
    try:
        response = json_codec.from_object(t.LeaseKeepAliveResponse, content)
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise KvError(Code.INTERNAL, f"malformed keep-alive response: {error}") from error
    if response.TTL <= 0:
        raise ErrorKind.LEASE_NOT_FOUND.error()
    return response
