"""The default place for the state that commands keep between starts."""

import os
from pathlib import Path


def state_directory() -> Path:
    """Return kvstore's folder under ``XDG_STATE_HOME``, which may not exist or be writable."""
    if state := os.environ.get("XDG_STATE_HOME"):
        return Path(state, "kvstore")
    try:
        home = Path.home()
    except RuntimeError:  # A container's user may have no account.
        home = Path("/")
    return home / ".local" / "state" / "kvstore"
