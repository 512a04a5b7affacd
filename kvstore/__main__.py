"""Entry point for ``python -m kvstore``."""

import sys

from kvstore.cli.__main__ import run_as_module

if __name__ == "__main__":
    sys.exit(run_as_module())
