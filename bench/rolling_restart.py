"""The steps of a rolling restart."""

import time
from typing import Final

from bench.systems import System

STOP_SECONDS_MAX: Final = 30.0
"""The stop timeout of the shipped units, after which the node is killed."""
PAUSE_SECONDS: Final = 2.0


def restart_all(system: System) -> float:
    """Restart the nodes in turn, and return the longest time that one took to stop."""
    return max(_restart(system, position) for position in range(len(system.urls)))


def _restart(system: System, position: int) -> float:
    began = time.monotonic()
    system.stop_node(position, STOP_SECONDS_MAX)
    seconds = time.monotonic() - began
    system.restart(position)
    system.wait_ready()
    time.sleep(PAUSE_SECONDS)
    return seconds
