"""A member's notes on which registrations expired, which the keys' history does not show.

The notes follow from the applied commands, but never affect their results. They are in no snapshot
or hash, so a member knows only the expiries since the snapshot that it loaded.
"""

import sys
from collections import OrderedDict, deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.store.commands import Body, TokenRotation
from kvstore.store.lease.lease import Lease
from kvstore.store.mvcc.store import Store
from kvstore.types.prefixes import GATEWAYS, SERVICES

INSTANCES_MAX: Final = 10_000
GATEWAYS_MAX: Final = 100
BYTES_MAX: Final = 16 * 1024 * 1024
"""The limit on the keys and values of the instances."""
LEASE_KEYS_MAX: Final = 1000
"""The expiry of a lease with more keys is not noted, so it counts as a deregistration."""
COMMANDS_MAX: Final = 256
"""The limit on deletions, and on revocations."""


class Expiry(NamedTuple):
    """A key whose lease expired.

    Attributes:
        item: Its last version.
        revision: The revision that deleted it.
        time: The time of that revision, in Unix milliseconds.
        owner: The principal that the lease was granted to, or empty if that is unknown.
    """

    item: t.KeyValue
    revision: int
    time: int
    lease: Lease
    owner: str


class Revocation(NamedTuple):
    """A command that ended the credential ``name`` or, without a name, reduced permissions."""

    name: str
    entry_index: int
    time: int


class ExpiryLog:
    """The latest expiries, and the commands that rule out keeping an expired instance.

    Attributes:
        since: All expiries of instances after this revision are known.
        latest: The revision of the last one.
        instances: The last expiry of each instance, oldest first.
        gateways: The expiries of gateways' status records, oldest first.
        revocations: The revocations, oldest first.
    """

    def __init__(self) -> None:
        self.since = self.latest = 0
        self.instances: OrderedDict[bytes, Expiry] = OrderedDict()
        self.gateways: deque[Expiry] = deque(maxlen=GATEWAYS_MAX)
        self.revocations: deque[Revocation] = deque(maxlen=COMMANDS_MAX)
        self._deletions: deque[tuple[bytes, bytes, int]] = deque(maxlen=COMMANDS_MAX)
        self._owners: dict[int, str] = {}
        self._size_bytes = 0

    def on_grant(self, lease: int, principal: str) -> None:
        """Note who a lease belongs to."""
        if principal:
            self._owners[lease] = sys.intern(principal)

    def on_lease_end(self, lease: int) -> None:
        """Forget a lease's owner."""
        self._owners.pop(lease, None)

    def on_expiry(self, store: Store, lease: Lease, keys: Sequence[bytes]) -> None:
        """Note the keys of a lease, just before its expiry deletes them."""
        for key in keys if len(keys) <= LEASE_KEYS_MAX else ():
            if key.startswith((SERVICES, GATEWAYS)) and (item := store.get(key)):
                owner = self._owners.get(lease.id, "")
                self._add(Expiry(item, store.revision + 1, store.time, lease, owner))

    def on_delete(self, request: t.DeleteRangeRequest, revision: int) -> None:
        """Note a deletion, which leaves no history for a key that has already expired."""
        start, end = request.key, request.range_end
        if start.startswith(SERVICES) and len(start) + len(end) <= 2 * t.INSTANCE_KEY_BYTES_MAX:
            self._deletions.append((start, end or start + b"\0", revision))

    def on_administered(self, body: Body, index: int, time: int) -> None:
        """Note a successful command, if it takes access away."""
        match body:
            case (
                t.TokenRevokeRequest()
                | TokenRotation(overlap_ends_at=0)
                | t.AuthUserDeleteRequest()
                | t.AuthUserChangePasswordRequest()
            ):
                self.revocations.append(Revocation(body.name, index, time))
            case (
                t.AuthUserRevokeRoleRequest()
                | t.AuthRoleRevokePermissionRequest()
                | t.AuthRoleDeleteRequest()
                | t.IssuerDeleteRequest()
            ):
                self.revocations.append(Revocation("", index, time))

    def is_deleted(self, key: bytes, revision: int) -> bool:
        """Return whether a deletion covered a key at or after a revision."""
        for start, end, deleted_at in reversed(self._deletions):
            if deleted_at < revision:
                break
            if start <= key and (key < end or end == b"\0"):
                return True
        return False

    def _add(self, expiry: Expiry) -> None:
        key = expiry.item.key
        if key.startswith(GATEWAYS):
            self.gateways.append(expiry)
            return
        if previous := self.instances.pop(key, None):
            self._size_bytes -= _size(previous)
        self.instances[key], self.latest = expiry, expiry.revision
        self._size_bytes += _size(expiry)
        while len(self.instances) > INSTANCES_MAX or self._size_bytes > BYTES_MAX:
            _, oldest = self.instances.popitem(last=False)
            self._size_bytes -= _size(oldest)
            self.since = oldest.revision


def _size(expiry: Expiry) -> int:
    return len(expiry.item.key) + len(expiry.item.value)
