"""The permissions of files and the users that they apply to, as plain values."""

import stat
import struct
from dataclasses import dataclass, field
from typing import Annotated, Final, NamedTuple

import msgspec

ROOT: Final = 0
READ: Final = 0o4
SEARCH: Final = 0o1
WRITE_AND_SEARCH: Final = 0o3
EXECUTABLE: Final = 0o111
ACL_HEADER_BYTES: Final = 4
ACL_ENTRY: Final = struct.Struct("<HHI")
"""An entry's tag, its access, and the user or group that it names. See acl(5)."""

_ACL_USER, _ACL_OWNING_GROUP, _ACL_GROUP = 0x02, 0x04, 0x08

type Mode = Annotated[int, msgspec.Meta(ge=0, le=0o7777)]
type _Id = Annotated[int, msgspec.Meta(ge=0, lt=2**32)]


def secret_mode(mode: int, *, is_chosen: bool) -> int:
    """Return the mode of a file while it has a secret: only its owner has access.

    If a user chose a mode that is closed to others, such as 640, the group can still read it.
    """
    is_for_group = is_chosen and not mode & stat.S_IRWXO
    return mode & (stat.S_IRWXU | stat.S_IRGRP if is_for_group else stat.S_IRWXU)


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

    def is_granted(self, access: int, target: Permissions) -> bool:
        """Return whether the user has some access, by the algorithm in acl(5).

        After root and the owner, the first of these that matches the user decides, even if a later
        one would grant more:

        1. The ACL's entry for the user.
        2. Its entries for the user's groups. A single entry must grant all of ``access``.
        3. The mode's bits for others.

        The ACL's mask limits the first two. For example, ``user:app:---`` denies ``app`` a file
        that its group and all others can read.
        """
        if not target.acl or self.uid in (ROOT, target.uid):
            return self.can(access, target)
        user_grants, group_grants = [], []
        for tag, grant, named_id in ACL_ENTRY.iter_unpack(target.acl[ACL_HEADER_BYTES:]):
            if tag == _ACL_USER and named_id == self.uid:
                user_grants.append(grant)
            elif tag in (_ACL_GROUP, _ACL_OWNING_GROUP):
                gid = named_id if tag == _ACL_GROUP else target.gid
                if gid in self.groups:
                    group_grants.append(grant)
        grants = user_grants or group_grants
        if not grants:
            return target.mode & access == access
        # With an ACL, the mode's group bits hold the mask.
        mask = target.mode >> 3
        return any(grant & mask & access == access for grant in grants)

    def can_assign(self, target: Permissions) -> bool:
        """Return whether the user can give a new file this owner and group."""
        return self.uid == ROOT or (self.uid == target.uid and target.gid in self.groups)
