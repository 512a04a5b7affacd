"""Decides which plain writes go through the engine, from what the checks say they apply to."""

from collections.abc import Collection, Sequence

from kvstore import types as t
from kvstore.changes.checks.table import CHECKED_PREFIXES
from kvstore.member.rpc.checks.writes import MemberCheck


class Gate:
    """The writes over REST and from Python that some check applies to. This is a hot path."""

    def __init__(self, checks: Sequence[MemberCheck]) -> None:
        self._puts = [each.applies_to_put for each in checks if each.applies_to_put]
        self._deletions = [each.applies_to_deletion for each in checks if each.applies_to_deletion]

    def checks_put(self, key: bytes, value: bytes) -> bool:
        """Return whether a put needs the engine."""
        for applies in self._puts:
            if applies(key, value):
                return True
        return key.startswith(CHECKED_PREFIXES)

    def checks_deletion(self, keys: Collection[bytes]) -> bool:
        """Return whether deleting some keys together needs the engine."""
        is_below = any(key.startswith(CHECKED_PREFIXES) for key in keys)
        return is_below or any(applies(keys) for applies in self._deletions)

    def checks_any(self, operations: Sequence[t.RequestOp]) -> bool:
        """Return whether a transaction needs the engine. The deletion of a range always does."""
        puts = filter(None, (each.request_put for each in operations))
        deletes = list(filter(None, (each.request_delete_range for each in operations)))
        return (
            any(self.checks_put(each.key, each.value) for each in puts)
            or any(each.range_end for each in deletes)
            or self.checks_deletion({each.key for each in deletes})
        )
