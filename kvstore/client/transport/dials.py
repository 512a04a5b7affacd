"""The rules by which concurrent requests connect to an endpoint.

**A caller's request** that finds no idle connection dials in its own thread or task. It never waits
for another dial, which may belong to the code that a signal handler interrupted, and it starts no
thread, which is unsafe with gevent and at exit.

**Background loops** share their dials. A TLS handshake costs a member as much as many requests.
When a member is slow, all of a client's loops retry, and a handshake for each retry would make the
member slower still. So they open at most as many connections at a time as the pool has in use, and
one if it has none. The others wait for a free connection, or for their turn to dial. A dial may
outlast its request, and then its connection goes to the pool.

**A queued request** fails over without a dial of its own if those ahead of it have failed: one for
a background loop, and a whole pool of them for a caller. Otherwise, a burst would wait for an
unreachable member in batches of ``CONNECTIONS_MAX``, until it runs out of time.
"""

import copy
import math
from typing import Final

from kvstore.client.transport.address import Address
from kvstore.client.transport.background import is_background

CONNECT_SECONDS: Final = 2.0
CONNECTIONS_MAX: Final = 32
"""The limit on concurrent requests per endpoint. Further requests wait."""


class Dials:
    """The counters of one pool. The pool provides any locking.

    Attributes:
        pending: The connections that background loops are opening.
        in_use: The open connections that requests have borrowed.
        opened_at: When the last connection opened.
        failures: How many dials have failed. A request notes this number before it is queued.
    """

    def __init__(self) -> None:
        self.pending = self.in_use = self.failures = 0
        self.opened_at = -math.inf
        self._failures_at_open = 0
        self._error = OSError()

    @property
    def may_start(self) -> bool:
        """Whether a background loop that finds no idle connection may open one."""
        return self.pending < max(self.in_use, 1)

    def on_open(self, now: float) -> None:
        """Record that a dial has succeeded."""
        self.opened_at, self._failures_at_open = now, self.failures

    def on_failure(self, error: BaseException, seconds: float) -> None:
        """Record that a dial with this time limit has failed, if the endpoint is to blame."""
        was_hurried = isinstance(error, TimeoutError) and seconds < CONNECT_SECONDS
        if isinstance(error, OSError) and not was_hurried:
            # A copy has no traceback, which would refer to the pool.
            self._error = copy.copy(error)
            self.failures += 1

    def check_reachable(self, failures_before: int) -> None:
        """Raise the last dial's ``OSError`` if enough in a row failed while a request waited."""
        in_a_row = self.failures - max(failures_before, self._failures_at_open)
        if in_a_row >= (1 if is_background() else CONNECTIONS_MAX):
            raise copy.copy(self._error)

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
    """Return whether a background loop's dial should continue once ``seconds`` have passed.

    Looking up a name, or trying several of its addresses, has to follow the request's time limit.
    """
    return seconds < CONNECT_SECONDS and endpoint.is_resolved and endpoint.count_members() == 1
