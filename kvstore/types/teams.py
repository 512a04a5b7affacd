"""The ``admin`` permission, and the teams that follow from it.

A team is a name prefix. A role with ``admin`` on ``services/shop.`` owns the services, groups and
tokens whose names start with ``shop.``. The state machine uses these rules, so changing one needs
a new state format.
"""

from collections.abc import Iterable
from contextlib import suppress

from kvstore.types.auth import Permission, PermissionType
from kvstore.types.prefixes import SERVICES, prefix_end


def admin_permission(prefix: bytes) -> Permission:
    """Return the permission to read, write and administer a prefix."""
    return Permission(PermissionType.READWRITE, prefix, prefix_end(prefix), admin=True)


def admin_prefixes(permissions: Iterable[Permission]) -> tuple[bytes, ...]:
    """Return the prefixes that some permissions administer, sorted."""
    return tuple(sorted({each.key for each in permissions if each.admin}))


def team_prefixes(permissions: Iterable[Permission]) -> tuple[str, ...]:
    """Return the name prefixes that some permissions own, sorted."""
    teams = []
    for prefix in admin_prefixes(permissions):
        name = prefix.removeprefix(SERVICES)
        if name and name != prefix and b"/" not in name:
            with suppress(UnicodeDecodeError):
                teams.append(name.decode())
    return tuple(teams)


def team_of(name: str, teams: Iterable[str]) -> str:
    """Return the longest of some teams that a name starts with, or "" if there is none."""
    return max(filter(name.startswith, teams), key=len, default="")
