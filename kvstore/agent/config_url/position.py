"""A cluster's position, which distinguishes a revocation from a loss of data."""

import asyncio
from typing import Final

import msgspec

from kvstore.agent.config_url.members import AUTH_STATUS, Members, UnavailableError

RESTORE_BUMP: Final = 1_000_000_000
"""The least that a cluster's first recovery or documented restore adds to the revision."""


class Position(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A point in a cluster's history. A field is 0 if it is unknown, as in a copy from 0.6.0."""

    cluster_id: int = 0
    revision: int = 0
    auth_revision: int = 0

    def includes(self, earlier: Position) -> bool:
        """Return whether a cluster at this position knows the tokens that it knew at another.

        An empty cluster can have the ID of the lost one, but has lower revisions. A restored
        cluster has a new ID and a bumped revision, and the auth revision of its backup.
        """
        if self.is_restored_since(earlier):
            # Creating a token does not raise the auth revision, so a backup with an equal one may
            # predate the token. A revocation does raise it.
            return self.auth_revision > earlier.auth_revision
        return (
            earlier.cluster_id in (0, self.cluster_id)
            and self.revision >= earlier.revision
            and self.auth_revision >= earlier.auth_revision
        )

    def is_restored_since(self, earlier: Position) -> bool:
        """Return whether the revision has been bumped since another position."""
        if earlier.cluster_id not in (0, self.cluster_id) and earlier.revision >= RESTORE_BUMP:
            # A restore soon after another one adds less.
            return self.revision > earlier.revision
        return self.revision // RESTORE_BUMP > earlier.revision // RESTORE_BUMP

    def __str__(self) -> str:
        return (
            f"cluster {self.cluster_id:x} at revision {self.revision} "
            f"and auth revision {self.auth_revision}"
        )


class _Header(msgspec.Struct):
    cluster_id: int
    revision: int = 0


class _AuthStatus(msgspec.Struct, rename="camel"):
    header: _Header
    auth_revision: int = 0


async def read_position(members: Members, url: str, seconds: float) -> Position | None:
    """Return the position of one member's cluster, or None if no quorum confirms it in time."""
    try:
        async with asyncio.timeout(seconds):
            body = b"".join([chunk async for chunk in members.stream(url, AUTH_STATUS)])
        # The JSON API writes 64-bit integers as strings.
        status = msgspec.json.decode(body, type=_AuthStatus, strict=False)
    except UnavailableError, TimeoutError, msgspec.DecodeError:
        return None
    return Position(status.header.cluster_id, status.header.revision, status.auth_revision)
