"""The steps of a rolling restart."""

import time
from typing import Final

from bench.systems import System

STOP_SECONDS_MAX: Final = 30.0
"""The stop timeout of the shipped units, after which the node is killed."""
PAUSE_SECONDS: Final = 2.0


def restart_node(system: System, position: int) -> float:
    """Restart a node, and return how long it took to stop."""
    began = time.monotonic()
    system.stop_node(position, STOP_SECONDS_MAX)
    seconds = time.monotonic() - began
    system.restart(position)
    system.wait_ready()
    time.sleep(PAUSE_SECONDS)
    return seconds
