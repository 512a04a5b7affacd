"""The rule by which concurrent requests share their attempts to connect to an endpoint.

A TLS handshake costs a member as much as many requests. When a member is slow, all of a client's
background work retries, and a handshake for each retry would make the member slower still.

So a pool opens at most as many connections at a time as it has in use, and one if it has none. The
other requests wait for a free connection, or for their turn to dial. A burst of slow requests still
gets 1, 2, 4, 8, 16 and 32 connections in successive rounds.
"""

from __future__ import annotations

import math
from typing import Final

from kvstore.client.transport.address import Address

CONNECT_SECONDS: Final = 2.0


class Dials:
    """The counters of one pool. The pool provides any locking.

    Attributes:
        pending: The connections that are being opened.
        in_use: The open connections that requests have borrowed.
        opened_at: When the last connection opened.
    """

    def __init__(self) -> None:
        self.pending = self.in_use = 0
        self.opened_at = -math.inf

    @property
    def may_start(self) -> bool:
        """Whether a request that finds no idle connection may open one."""
        return self.pending < max(self.in_use, 1)

    def seconds_left(self, began: float, seconds: float, now: float) -> float:
        """Return how much longer a request may wait. It fails over early if no connection opens.

        Raises:
            TimeoutError: No time is left.
        """
        left = min(seconds, max(self.opened_at - began, 0) + CONNECT_SECONDS) - (now - began)
        if left <= 0:
            raise TimeoutError("timed out")
        return left


def may_outlast_request(endpoint: Address, seconds: float) -> bool:
    """Return whether a dial should continue for the next request, once ``seconds`` have passed.

    Looking up a name, or trying several of its addresses, has to follow the request's time limit.
    """
    return seconds < CONNECT_SECONDS and endpoint.is_resolved and endpoint.count_members() == 1
