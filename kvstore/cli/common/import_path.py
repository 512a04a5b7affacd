"""The current directory on the import path, where a user's ``secrets.py`` would hide Python's."""

import os
import sys

import kvstore


def runs_from_checkout() -> bool:
    """Return whether kvstore itself was found in the directory that ``python -m`` adds."""
    return os.path.join(sys.path[0], "kvstore") in kvstore.__path__
