"""The permissions of files and the users that they apply to, as plain values."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Annotated, Final, NamedTuple, TypeAlias

import msgspec

ROOT: Final = 0
READ: Final = 0o4
WRITE_AND_SEARCH: Final = 0o3
EXECUTABLE: Final = 0o111

Mode: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=0o7777)]
_Id: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=2**32)]


class Permissions(msgspec.Struct, frozen=True, omit_defaults=True):
    """The mode, owner and group of a file or folder.

    Attributes:
        acl: Its Linux access control list, without the permissions that ``mode`` sets.
    """

    mode: Mode
    uid: _Id
    gid: _Id
    acl: bytes = b""

    def with_mode(self, mode: int) -> Permissions:
        """Return the same owners with another mode."""
        return msgspec.structs.replace(self, mode=mode)


@dataclass(frozen=True)
class DiskFile:
    """A regular file as it is, or will be, on disk. An unreadable one has no content."""

    content: bytes = field(repr=False)
    permissions: Permissions
    is_readable: bool = True

    @property
    def mode(self) -> int:
        """Its permission bits."""
        return self.permissions.mode

    def private_copy(self) -> DiskFile:
        """Return a copy that only this file's owner can read."""
        owner = self.permissions
        return DiskFile(self.content, Permissions(self.mode & 0o600, owner.uid, owner.gid))


class User(NamedTuple):
    """A user of this machine."""

    uid: int
    groups: frozenset[int]

    def can(self, access: int, target: Permissions) -> bool:
        """Return whether the user certainly has some access. An owner can grant it to itself."""
        if self.uid in (ROOT, target.uid):
            return True
        is_member = target.gid in self.groups and not target.acl
        granted = target.mode >> 3 if is_member else target.mode
        return granted & access == access

    def can_assign(self, target: Permissions) -> bool:
        """Return whether the user can give a new file this owner and group."""
        return self.uid == ROOT or (self.uid == target.uid and target.gid in self.groups)
