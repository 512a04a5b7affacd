"""The limits on bytes that wait in memory for slow readers.

Backpressure bounds each stream, but not their number. Pausing a whole connection would block the
other calls on it, so the streams that have waited longest are canceled instead. A periodic check
does this, and requests pay nothing for it.

A client that keeps reading, as with hundreds of parallel downloads, may exceed its own limit while
the worker has room.
"""

import asyncio
import logging
from collections.abc import Collection, Iterable
from operator import attrgetter
from typing import Final

from kvstore.shared.http.server import Server
from kvstore.shared.http.server_connection import ServerConnection
from kvstore.shared.http.server_http2 import ServerProtocol
from kvstore.shared.runtime.throttled_log import ThrottledLog

log = logging.getLogger("kvstore.gateway")

_MIB: Final = 1024 * 1024
CLIENT_BYTES_MAX: Final = 64 * _MIB
"""For one client connection."""
TOTAL_BYTES_MAX: Final = 512 * _MIB
"""For one worker."""
STALL_SECONDS: Final = 10.0
"""A client counts as reading for this long after it has taken data."""
CHECK_SECONDS: Final = 0.5


class BacklogLimit:
    """Enforces the limits on the connections of a worker's servers."""

    def __init__(self, servers: Collection[Server]) -> None:
        self._servers = servers
        self._warnings = ThrottledLog(log)

    async def run(self) -> None:
        """Check the limits until canceled."""
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            self.check()

    def check(self) -> None:
        """Cancel streams until each client, and all together, are within their limits."""
        behind = [
            each
            for server in self._servers
            for each in server.connections
            if isinstance(each, ServerConnection | ServerProtocol) and each.backlog_bytes
        ]
        now = asyncio.get_running_loop().time()
        total = sum(each.backlog_bytes for each in behind)
        for each in sorted(behind, key=attrgetter("taken_at")):
            before = each.backlog_bytes
            excess = before - CLIENT_BYTES_MAX
            if now < each.taken_at + STALL_SECONDS:
                excess = min(excess, total - TOTAL_BYTES_MAX)
            if excess > 0:
                whose = f"the client {each.peer.address.decode()}"
                self._shed([each], excess, whose, CLIENT_BYTES_MAX)
                total -= before - each.backlog_bytes
        if total > TOTAL_BYTES_MAX:
            self._shed(behind, total - TOTAL_BYTES_MAX, "all clients", TOTAL_BYTES_MAX)

    def _shed(
        self,
        connections: Iterable[ServerConnection | ServerProtocol],
        excess_bytes: int,
        whose: str,
        limit_bytes: int,
    ) -> None:
        backlogs = [one for each in connections for one in each.backlogs() if one.size_bytes]
        for backlog in sorted(backlogs, key=attrgetter("moved_at")):
            if excess_bytes <= 0:
                break
            excess_bytes -= backlog.size_bytes
            backlog.cancel()
        self._warnings.warn(
            str(limit_bytes),
            f"the slow streams of {whose} hold more than {limit_bytes // _MIB} MiB; canceled "
            "those that had waited longest",
        )
