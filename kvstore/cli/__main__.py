"""The process entry point, for the ``kvstore`` script and ``python -m kvstore.cli``."""

import atexit
import gc
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvstore.shared.runtime.first_process import leave_first_process
from kvstore.shared.runtime.hangup import block_hangup
lazy from kvstore.cli.common.import_path import runs_from_checkout
lazy from kvstore.cli.main import main

YOUNG_OBJECTS_MAX: Final = 50_000
"""Loading modules creates little garbage, so collecting every 700 objects would waste time.

A node sets its own threshold after its modules have loaded.
"""


def run() -> int:
    """Run the command line, and return the process's exit code."""
    block_hangup()
    leave_first_process()
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    codes: list[int] = []
    # This handler is the first, so it runs after all others, and after the threads have ended.
    atexit.register(_exit_without_teardown, codes, os._exit)
    codes.append(main())
    return codes[0]


def _exit_without_teardown(codes: list[int], exit_now: Callable[[int], object]) -> None:
    """Exit once the command has returned. Freeing its modules would take a fifth of a ``get``."""
    # If output is lost, the interpreter's own exit reports that.
    with suppress(OSError, ValueError):
        for stream in filter(None, (sys.stdout, sys.stderr)):
            stream.flush()
        if codes:
            exit_now(codes[0])


def run_as_module() -> int:
    """Run under ``python -m``, without importing modules from the current directory."""
    if not sys.flags.safe_path and not runs_from_checkout():
        del sys.path[0]
    return run()


if __name__ == "__main__":
    sys.exit(run_as_module())
