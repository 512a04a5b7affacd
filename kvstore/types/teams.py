"""The ``admin`` permission, the teams that follow from it, and their limits.

A team is a name prefix. A role with ``admin`` on ``services/shop.`` owns the services, groups and
tokens whose names start with ``shop.``. The state machine uses the rules for names and permissions,
so changing one needs a new state format.
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from typing import Final

import msgspec

from kvstore.types.auth import Permission, PermissionType
from kvstore.types.definitions import DEFINITIONS
from kvstore.types.policy import SYSTEM_PREFIX
from kvstore.types.prefixes import CONSUMERS, ROUTES, SERVICES, prefix_end

OWNED_FOLDERS: Final = (b"config/", b"secrets/", ROUTES, CONSUMERS, DEFINITIONS, SERVICES)
"""A team administers its names in each of these."""


class TeamLimits(msgspec.Struct, frozen=True):
    """A team's limits on what no quota covers. Members check them, and 0 means no limit.

    Attributes:
        instances: Its registered instances.
        instance_bytes: The size of one instance's name and value.
        lease_percent: The share of the store's size that its leases may take.
        locks: The live lock keys under one prefix that has a quota.
        reports: The processes that report with its tokens.
        rollouts: Its rollouts in progress.
        rollout_prefixes: The prefixes that keep the results of its rollouts.
    """

    instances: int = 0
    instance_bytes: int = 0
    lease_percent: int = 0
    locks: int = 0
    reports: int = 0
    rollouts: int = 0
    rollout_prefixes: int = 0


DEFAULT_LIMITS: Final = TeamLimits(
    instances=20_000,
    instance_bytes=16 * 1024,
    lease_percent=5,
    locks=20_000,
    reports=50_000,
    rollouts=64,
    rollout_prefixes=2000,
)


def limits_key(team: str) -> bytes:
    """Return the key that holds the limits of a name prefix, as a JSON object."""
    return SYSTEM_PREFIX + b"teams/" + team.encode()


@lru_cache(maxsize=256)
def read_limits(value: bytes) -> TeamLimits:
    """Parse stored limits. A team has none if they are missing or invalid."""
    try:
        return msgspec.json.decode(value, type=TeamLimits)
    except msgspec.DecodeError:
        return TeamLimits()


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
