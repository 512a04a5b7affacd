"""The process entry point, for the ``kvstore`` script and ``python -m kvstore.cli``."""

import gc
import sys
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
    code = main()
    # Skip the collection at exit too. It takes an eighth of the time of `kvstore get`.
    gc.freeze()
    return code


def run_as_module() -> int:
    """Run under ``python -m``, without importing modules from the current directory."""
    if not sys.flags.safe_path and not runs_from_checkout():
        del sys.path[0]
    return run()


if __name__ == "__main__":
    sys.exit(run_as_module())
