"""Readiness notifications for systemd (``Type=notify``); see sd_notify(3)."""

import logging
import os
import socket
from typing import Final

log = logging.getLogger("kvstore.server")

READY: Final = "READY=1"
STOPPING: Final = "STOPPING=1"
CLEAR_STATUS: Final = "STATUS="

_VARIABLE: Final = "NOTIFY_SOCKET"
_SECONDS_MAX: Final = 1.0
"""The timeout for sending a notification."""


def extend_start(seconds: float, status: str) -> None:
    """Ask for this much more time to start, with a reason for ``systemctl status``."""
    notify(f"EXTEND_TIMEOUT_USEC={round(seconds * 1e6)}\nSTATUS={status}")


def notify(state: str) -> None:
    """Send a state to the service manager, if it asked for notifications."""
    address = os.environ.get(_VARIABLE, "")
    if not address:
        return
    # "@" stands for the NUL byte that starts an abstract socket address on Linux.
    target = "\0" + address[1:] if address.startswith("@") else address
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(_SECONDS_MAX)
            sender.sendto(state.encode(), target)
    except OSError as error:
        log.warning("cannot send %s to %s=%s: %s", state, _VARIABLE, address, error)
