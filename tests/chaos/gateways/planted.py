"""Runs ``kvstore`` with a planted gateway bug that the freshness check must detect."""

import sys
from typing import Any, Final

from kvstore.cli.main import main
from kvstore.gateway.discovery.store_cache import PrefixCache
from tests.sim.mutants.planting import Original, mutant


@mutant("watch", PrefixCache._on_status)
def lost_changes(on_status: Original, followed: Any, error: Exception | None) -> None:
    """After its watch was interrupted, a gateway drops changes while it reports being current."""
    if error is not None:
        followed._on_changed = lambda *_: None
    on_status(followed, error)


@mutant("watch", vars(PrefixCache)["is_current"].fget)
def never_stale(_: Original, followed: PrefixCache) -> bool:
    """A gateway reports being current for as long as it has ever read the store."""
    return followed.known.is_set()


FAULTS: Final = {fault.name: fault for fault in (lost_changes, never_stale)}
"""Keyed by the value of ``--planted``."""

if __name__ == "__main__":
    with FAULTS[sys.argv[1]].planted():
        sys.exit(main(sys.argv[2:]))
