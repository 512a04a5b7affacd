"""The check of the readers that writes stop being checked for, unless they get a definition."""

import time
from collections.abc import Iterator
from typing import Final

from kvstore import types as t
from kvstore.tools.undefined_readers import describe_unknown, find_undefined
from kvstore.tools.upgrade.cluster import Cluster, skipped_keys
from kvstore.tools.upgrade.findings import Affected, Result, Unchecked
from kvstore.types import calls
from kvstore.util.quoting import escape_bytes, escape_text, some_of

RECENT_SECONDS: Final = 86_400
"""An older read may have been one person's, so it does not stop an upgrade."""


def readers_without_definitions(cluster: Cluster) -> Iterator[Result]:
    """Find the layers whose clients of ``/v1/config`` no definition covers."""
    response = cluster.client.call(calls.CONFIG_READERS, t.ConfigReadersRequest())
    yield from skipped_keys(response.skipped)
    if response.missing_members:
        missing = escape_text(some_of(response.missing_members))
        yield Unchecked("", f"the readers of some members are unknown ({missing})")
    oldest = (time.time() - RECENT_SECONDS) * 1000  # noqa: TID251 - reads have wall clock times
    for layers, readers, add, unknown, _ in find_undefined(cluster.store, response.readers):
        names = some_of(list(dict.fromkeys(escape_text(each.display_name) for each in readers)))
        yield Affected(
            "+".join(map(escape_bytes, layers)),
            f"Writes will no longer be checked for {names}, because reading these layers will not "
            f"protect them.{describe_unknown(unknown)}",
            "If that is a service, define it",
            add,
            is_blocking=any(each.time > oldest for each in readers),
        )
