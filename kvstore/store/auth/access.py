"""The keys and names that some permissions give access to."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import upper_bound
from kvstore.types import OPEN_END, Permission, PermissionType
from kvstore.types.teams import admin_prefixes, team_prefixes

READING: Final = (PermissionType.READ, PermissionType.READWRITE)
WRITING: Final = (PermissionType.WRITE, PermissionType.READWRITE)


class Access:
    """The combined permissions of a user's roles, or of a token's private role.

    Attributes:
        admin: The administered prefixes, sorted.
        teams: The name prefixes that they own, sorted.
    """

    __slots__ = ("admin", "read", "teams", "write")

    def __init__(self, permissions: Sequence[Permission]) -> None:
        self.read = Coverage((p.key, p.range_end) for p in permissions if p.permType in READING)
        self.write = Coverage((p.key, p.range_end) for p in permissions if p.permType in WRITING)
        self.admin = admin_prefixes(permissions)
        self.teams = team_prefixes(permissions)

    def limit(self, permissions: Iterable[Permission]) -> Iterator[Permission]:
        """Yield the parts of some permissions that this access includes."""
        sides = (
            (PermissionType.READ, READING, self.read),
            (PermissionType.WRITE, WRITING, self.write),
        )
        for each in permissions:
            needed = [(kind, coverage) for kind, kinds, coverage in sides if each.permType in kinds]
            if all(coverage.covers(each.key, each.range_end) for _, coverage in needed):
                yield each
                continue
            for kind, coverage in needed:
                for low, high in coverage.within((each.key, upper_bound(each.key, each.range_end))):
                    yield Permission(kind, low, b"" if high == low + b"\0" else high or OPEN_END)


def is_range(key: bytes, range_end: bytes) -> bool:
    """Return whether the key and range end form a valid, non-empty range."""
    return bool(key) and (not range_end or range_end == OPEN_END or key < range_end)
