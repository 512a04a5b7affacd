"""The shared wording of problem reports."""

import re
from typing import Final

MINUTE: Final = 60
HOUR: Final = 3600
DAY: Final = 86400

SYSTEMD_NOTE: Final = (
    "The command below assumes systemd. For 'kvstore cluster', see the log path and restart "
    "command that it printed when the node exited."
)
"""Members do not report how they were started."""
RENEWAL_NOTE: Final = (
    "If 'kvstore init' created the cluster, run 'kvstore init renew DIR', and copy server.pem and "
    "peer.pem to each member."
)

_PLAIN: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


def listed(names: list[str]) -> str:
    """Join names as in a sentence: ``n1, n2 and n3``."""
    return " and ".join(filter(None, [", ".join(names[:-1]), *names[-1:]]))


def argument(name: str, member_id: str) -> str:
    """Return a member's name for use in a command, or its ID if the name needs shell quoting."""
    return name if _PLAIN.fullmatch(name) else member_id
