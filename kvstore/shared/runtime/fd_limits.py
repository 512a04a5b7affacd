"""Raises the open file limit and divides it between a server's connections and its own work.

A node stalls if its log cannot open a new file, so clients get only what remains after the node's
own files and its peer connections. Other servers need files and connections to the cluster too.
"""

import errno
import logging
import os
from typing import Final, NamedTuple
lazy import resource

log = logging.getLogger("kvstore.server")

LIMIT_MAX: Final = 1_048_576
"""The highest limit requested, even if the hard limit is much higher."""
OWN_MIN: Final = 64
"""Reserved for the log, snapshots and peer links. A new node uses about twenty."""
OWN_MAX: Final = 1024
INCOMING_PEERS_MAX: Final = 1024
"""Reserved for peer port connections that have not completed their handshake."""
SIDE_MAX: Final = 256


class FdShares(NamedTuple):
    """The number of file descriptors available for each kind of connection."""

    clients: int
    incoming_peers: int


def raise_fd_limit() -> int:
    """Raise the soft limit on open files as far as allowed, and return it.

    Service managers set a soft limit of 1,024 for old programs, and a much higher hard limit.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = LIMIT_MAX if hard == resource.RLIM_INFINITY else min(hard, LIMIT_MAX)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return LIMIT_MAX if soft == resource.RLIM_INFINITY else soft
    while True:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return wanted
        except (OSError, ValueError) as error:
            # macOS reports no hard limit, but rejects values above kern.maxfilesperproc.
            wanted //= 2
            if wanted <= soft:
                log.warning("cannot raise the open file limit above %d: %s", soft, error)
                return soft


def is_caused_by_fd_limit(error: Exception) -> bool:
    """Check an error's text, because a failed import or a wrapped error has no ``errno``."""
    return os.strerror(errno.EMFILE) in str(error)


def _own(limit: int) -> int:
    return min(OWN_MAX, OWN_MIN + limit // 8)


def relayed_connections_max(limit: int) -> int:
    """Return the client limit of a server that may open one more connection for each client."""
    return max(1, (limit - _own(limit)) // 2, limit // 8)


def side_connections_max(limit: int) -> int:
    """Return the connection limit of a secondary port, such as that for metrics or DNS."""
    return max(1, min(SIDE_MAX, limit // 16))


def shares(limit: int, connections_max: int) -> FdShares:
    """Divide the open file limit. Clients get at least a quarter, up to ``connections_max``."""
    incoming_peers = min(INCOMING_PEERS_MAX, limit // 8)
    own = _own(limit)
    clients = min(connections_max, max(limit - own - incoming_peers, limit // 4))
    if clients < connections_max:
        log.warning(
            "limiting clients to %d connections instead of %d (--max-connections) because the open "
            "file limit is %d; raise it with LimitNOFILE= (systemd) or ulimit -Hn",
            clients,
            connections_max,
            limit,
        )
    return FdShares(clients, incoming_peers)
