"""A liveness check that the member serving a stream is still part of a quorum.

A silent stream may be idle, or its member may be frozen, partitioned or unable to apply entries.
Requiring a leader detects only partitions, and etcd's WebSocket proxy drops that header. A
linearizable read on the same member detects all three.
"""

from typing import Any, Final

from kvstore.client.transport.address import Address
from kvstore.client.transport.base import Failover
from kvstore.client.transport.retry import is_transient
from kvstore.errors import KvError
from kvstore.types import RangeRequest, ResponseHeader, calls

CHECK_INTERVAL_SECONDS: Final = 3.0
CHECK_TIMEOUT_SECONDS: Final = 4.0
"""Long enough for an election. With the interval, it bounds how long a failure goes unnoticed."""

REQUIRE_LEADER: Final = {"Grpc-Metadata-Hasleader": "true"}
"""Makes a member without a leader reject or end a stream."""


class UnhealthyMemberError(ConnectionError):
    """The member does not respond, or cannot confirm that its data is current."""


async def check_member(
    transport: Failover[Any], endpoint: Address, key: bytes, seconds: float
) -> ResponseHeader:
    """Read a key linearizably at one member, and return the response header.

    Raises:
        UnhealthyMemberError: The read did not complete in time.
        KvError: The member rejected it, for example because the user may not read the key.
    """
    request = RangeRequest(key=key or b"\0", count_only=True)
    try:
        response = await transport.invoke(calls.RANGE, request, only=endpoint, seconds=seconds)
    except KvError as error:
        if not is_transient(error):
            raise
        raise UnhealthyMemberError(
            "the member did not complete a linearizable read; it is unresponsive or has no quorum"
        ) from error
    return response.header or ResponseHeader()
