"""Replicated commands and their encoding.

A command is a MessagePack array. Format 1 holds one command, and format 2 holds a *run*::

    [1, member u64, incarnation u64, sequence u64, low_watermark u64, kind u8, user str,
     auth_revision i64, body, time i64 (, policy_revision i64, message str, commit str
     (, [[key, hint], ...] (, [revision, policy_revision, [[detail, key, range_end], ...]])))]

    [2, ...the same fields, with the first command's sequence..., [body, body, ...], time (, ...)]

Concurrent requests usually differ only in their bodies, so a run shares one envelope and one log
entry. Its commands have consecutive sequences and are applied in order, each at its own revision.

- ``member, incarnation, sequence`` identify the proposal. It may be resent and appear in the log
  more than once, but it is applied only once.
- ``low_watermark``: the proposer will never resend a lower sequence, so apply can forget those.
- ``kind`` selects the body type from ``BODIES``. An unknown kind stops the node, because skipping
  it would make members diverge. So does an unknown field. ``command_formats.py`` ties each new kind
  and field to a state format, so that it is not proposed until all members support it.
- ``user`` and ``auth_revision`` are checked again at apply time ("" and 0 while authentication is
  disabled). Internal commands carry ``SYSTEM_AUTH_REVISION``, which no client can obtain.
- ``body`` is the message in array form. IDs, times and random values are chosen before proposing.
- ``time`` is in Unix milliseconds, and becomes the timestamp of the resulting revisions. The leader
  bounds it by the voters' clocks. It was added with state format 3.
- The remaining fields are the ``WriteMetadata``, and are omitted if all of them are empty. Empty
  fields at their end are always omitted, because the hints need state format 7, and the conflict
  ranges need state format 10.
"""

import enum
from collections.abc import Callable, Mapping, Sequence
from types import GenericAlias
from typing import Annotated, Final

import msgspec

import kvstore.types as t
from kvstore.errors import CommandError
from kvstore.types.base import masked

FORMAT: Final = 1
RUN_FORMAT: Final = 2

RUN_COMMANDS_MAX: Final = 64
"""Longer runs gain almost nothing, and delay the response to their first command."""
RUN_BYTES_MAX: Final = 64 * 1024
"""A run that reaches this size accepts no more commands."""

SYSTEM_AUTH_REVISION: Final = -1
"""Marks internal commands, which bypass permission checks and policies."""

EXEMPT: Final = -1
"""The policy revision of a write that policies do not apply to, such as an instance report."""

Hints = tuple[tuple[bytes, str], ...]
"""Keys and their new hints."""


class ConflictRanges(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The keys that a write's checks have read (``kvstore/store/apply/conflicts.py``).

    Attributes:
        revision: The write is rejected with STALE_CHECK if a later revision changed the ranges.
        policy_revision: The same for the policies of their keys.
        ranges: Each has a ``Detail`` (``kvstore/store/mvcc/footprint.py``), a key and a range end.
    """

    revision: int
    policy_revision: int
    ranges: tuple[tuple[int, bytes, bytes], ...]


class WriteMetadata(msgspec.Struct, frozen=True, gc=False):
    """The policy revision, the attribution and the hints that accompany a write.

    Attributes:
        policy_revision: A put, delete or transaction is rejected with POLICY_CHANGED unless this
            is ``EXEMPT``, or no policy that can affect the write has changed since this revision.
            A policy change carries a digest instead (``kvstore/store/apply/policy_conflicts.py``).
        message: The user's reason for the write.
        commit: The Git commit that the write comes from.
        hints: They apply only to the keys that the write puts.
        conflicts: The keys that its checks have read, if it was checked.
    """

    policy_revision: int = 0
    message: str = ""
    commit: str = ""
    hints: Hints = ()
    conflicts: ConflictRanges | None = None


NO_METADATA: Final = WriteMetadata()


class Kind(enum.IntEnum):
    """The command type.

    The values are stored on disk and must never change. Auth commands start at 32.
    """

    PUT = 1
    DELETE_RANGE = 2
    TXN = 3
    COMPACT = 4
    LEASE_GRANT = 5
    LEASE_REVOKE = 6
    LEASE_EXPIRE = 7
    LEASE_CHECKPOINT = 8
    ALARM = 9
    PUBLISH_MEMBER = 10
    CLUSTER_VERSION = 11
    MEMBERSHIP = 12
    DOWNGRADE = 13
    POLICY_SET = 14
    POLICY_DELETE = 15
    REWIND_TIME = 16
    AUTH_ENABLE = 32
    AUTH_DISABLE = 33
    AUTH_TOKEN = 34
    USER_ADD = 35
    USER_DELETE = 36
    USER_CHANGE_PASSWORD = 37
    USER_GRANT_ROLE = 38
    USER_REVOKE_ROLE = 39
    ROLE_ADD = 40
    ROLE_DELETE = 41
    ROLE_GRANT_PERMISSION = 42
    ROLE_REVOKE_PERMISSION = 43
    TOKEN_ADD = 44
    TOKEN_REVOKE = 45
    ISSUER_SET = 46
    ISSUER_DELETE = 47
    TOKEN_ROTATE = 48


class LeaseExpire(t.Record):
    """Revokes the leases that the leader of ``term`` found expired.

    Ignored if the entry has a different term, because a deposed leader must not expire a lease that
    its successor renewed. ``granted`` holds the grant index for each of ``ids``, to distinguish a
    lease from a later one with the same ID.
    """

    term: t.Uint64
    ids: list[t.Int64]
    granted: list[t.Uint64] = msgspec.field(default_factory=list)


class LeaseCheckpoint(t.Record):
    """Remaining lease TTLs measured by the leader of ``term``, for the next leader to resume from.

    A remaining time of 0 clears the checkpoint after a renewal. See ``LeaseExpire`` for
    ``granted``.
    """

    term: t.Uint64
    ids: list[t.Int64]
    remaining_seconds: list[t.Int64]
    granted: list[t.Uint64] = msgspec.field(default_factory=list)


class PublishMember(t.Record):
    """Announces a member's name, client URLs and log ID.

    ``log_id`` is chosen at random when a log is created, and is 0 if unpublished. A member that
    returns with a different one has lost entries that it acknowledged.
    """

    member_id: t.Uint64
    name: str
    client_urls: list[str]
    log_id: t.Uint64 = 0


class ClusterVersion(t.Record):
    """Sets the cluster version, the lowest ``major.minor.0`` among the members.

    ``state_format`` raises the state format (``kvstore/store/apply/snapshot_format.py``), which all
    members must support. A lower value leaves it unchanged.
    """

    version: str
    state_format: t.Uint64 = 0


class MembershipAction(enum.IntEnum):
    """The type of a membership change."""

    ADD = 1
    REMOVE = 2
    UPDATE = 3
    PROMOTE = 4
    REPLACE = 5
    ADD_REPLICA = 6


class MembershipChange(t.Record):
    """Adds, removes, updates, promotes or replaces one member.

    Rejected at apply time unless the member list is still at version ``based_on``. For a
    replacement, ``member_id`` joins as a learner and takes over the peer URLs of ``replaces``.
    """

    based_on: t.Uint64
    action: MembershipAction
    member_id: t.Uint64
    peer_urls: list[str]
    is_learner: bool = False
    replaces: t.Uint64 = 0


class Downgrade(t.Record):
    """Enables or cancels a downgrade."""

    enabled: bool
    target_version: str = ""


class RewindTime(t.Record):
    """Lowers the store's time, and all timestamps after ``time`` (Unix milliseconds), to it."""

    time: t.Int64


class AuthToken(t.Record):
    """Issues a token to a user.

    Rejected if the auth store has changed since the password was verified at ``auth_revision``.
    """

    name: str
    token: str
    auth_revision: t.Uint64

    def __repr__(self) -> str:
        return masked(self, "token")


class RetiredSecret(t.Record):
    """A secret that a rotation replaced. It works until ``expires_at``, as its own ``creator``."""

    digest: bytes
    expires_at: t.Int64
    creator: str


class ServiceToken(t.Record):
    """Adds a service token, and is also its stored form.

    ``digest`` is the SHA-256 hash of the secret. Times are Unix seconds, and ``expires_at`` is 0 if
    the token never expires. ``creator`` is the user or subject who created it, directly or through
    other tokens, and is empty if unknown. A rotation replaces only these and ``retired``.

    Instead of ``roles``, a token may have a private role with ``permissions``. If an admin created
    it, ``team`` is the name prefix whose admins manage it, and ``grantors`` are the admin's roles
    that provided the permissions. The token never has more than those roles have now.
    """

    name: str
    digest: bytes
    roles: list[str]
    created_at: t.Int64
    expires_at: t.Int64
    creator: Annotated[str, t.since(5)] = ""
    retired: Annotated[list[RetiredSecret], t.since(5)] = msgspec.field(default_factory=list)
    permissions: Annotated[list[t.Permission], t.since(9)] = msgspec.field(default_factory=list)
    team: Annotated[str, t.since(9)] = ""
    grantors: Annotated[list[str], t.since(9)] = msgspec.field(default_factory=list)


class TokenRotation(t.Record):
    """Gives a service token a new secret. The fields are those of ``ServiceToken``.

    With an ``expires_at`` of 0, the new secret has the lifetime of the current one. All earlier
    secrets end at ``overlap_ends_at`` at the latest.
    """

    name: str
    digest: bytes
    created_at: t.Int64
    expires_at: t.Int64
    creator: str
    overlap_ends_at: t.Int64


type Body = (
    t.PutRequest
    | t.DeleteRangeRequest
    | t.TxnRequest
    | t.CompactionRequest
    | t.LeaseGrantRequest
    | t.LeaseRevokeRequest
    | LeaseExpire
    | LeaseCheckpoint
    | t.AlarmRequest
    | PublishMember
    | ClusterVersion
    | MembershipChange
    | Downgrade
    | RewindTime
    | t.PolicySetRequest
    | t.PolicyDeleteRequest
    | t.AuthEnableRequest
    | t.AuthDisableRequest
    | AuthToken
    | t.AuthUserAddRequest
    | t.AuthUserDeleteRequest
    | t.AuthUserChangePasswordRequest
    | t.AuthUserGrantRoleRequest
    | t.AuthUserRevokeRoleRequest
    | t.AuthRoleAddRequest
    | t.AuthRoleDeleteRequest
    | t.AuthRoleGrantPermissionRequest
    | t.AuthRoleRevokePermissionRequest
    | ServiceToken
    | TokenRotation
    | t.TokenRevokeRequest
    | t.IssuerSetRequest
    | t.IssuerDeleteRequest
)

BODIES: Final[dict[Kind, type[Body]]] = {
    Kind.PUT: t.PutRequest,
    Kind.DELETE_RANGE: t.DeleteRangeRequest,
    Kind.TXN: t.TxnRequest,
    Kind.COMPACT: t.CompactionRequest,
    Kind.LEASE_GRANT: t.LeaseGrantRequest,
    Kind.LEASE_REVOKE: t.LeaseRevokeRequest,
    Kind.LEASE_EXPIRE: LeaseExpire,
    Kind.LEASE_CHECKPOINT: LeaseCheckpoint,
    Kind.ALARM: t.AlarmRequest,
    Kind.PUBLISH_MEMBER: PublishMember,
    Kind.CLUSTER_VERSION: ClusterVersion,
    Kind.MEMBERSHIP: MembershipChange,
    Kind.DOWNGRADE: Downgrade,
    Kind.REWIND_TIME: RewindTime,
    Kind.POLICY_SET: t.PolicySetRequest,
    Kind.POLICY_DELETE: t.PolicyDeleteRequest,
    Kind.AUTH_ENABLE: t.AuthEnableRequest,
    Kind.AUTH_DISABLE: t.AuthDisableRequest,
    Kind.AUTH_TOKEN: AuthToken,
    Kind.USER_ADD: t.AuthUserAddRequest,
    Kind.USER_DELETE: t.AuthUserDeleteRequest,
    Kind.USER_CHANGE_PASSWORD: t.AuthUserChangePasswordRequest,
    Kind.USER_GRANT_ROLE: t.AuthUserGrantRoleRequest,
    Kind.USER_REVOKE_ROLE: t.AuthUserRevokeRoleRequest,
    Kind.ROLE_ADD: t.AuthRoleAddRequest,
    Kind.ROLE_DELETE: t.AuthRoleDeleteRequest,
    Kind.ROLE_GRANT_PERMISSION: t.AuthRoleGrantPermissionRequest,
    Kind.ROLE_REVOKE_PERMISSION: t.AuthRoleRevokePermissionRequest,
    Kind.TOKEN_ADD: ServiceToken,
    Kind.TOKEN_ROTATE: TokenRotation,
    Kind.TOKEN_REVOKE: t.TokenRevokeRequest,
    Kind.ISSUER_SET: t.IssuerSetRequest,
    Kind.ISSUER_DELETE: t.IssuerDeleteRequest,
}


RUN_KINDS: Final = frozenset({Kind.PUT, Kind.DELETE_RANGE, Kind.TXN})
"""Kinds allowed in a run: frequent ones that do not depend on their entry's index, as a lease grant
does.
"""


_STEPS_MAX: Final = 8
"""The maximum number of compares and operations for a transaction in a run."""


def may_join(body: Body) -> bool:
    """Return whether a command is one of ``RUN_KINDS`` and cheap enough to join a run.

    A run completes as a whole, so a large command would delay all the others.
    """
    if isinstance(body, t.PutRequest):
        return True
    if isinstance(body, t.DeleteRangeRequest):
        return not body.range_end
    if not isinstance(body, t.TxnRequest):
        return False
    operations = (*body.success, *body.failure)
    if len(body.compare) + len(operations) > _STEPS_MAX:
        return False
    for compare in body.compare:
        if compare.range_end:
            return False
    for operation in operations:
        if operation.request_put is None:
            ranged = operation.request_range or operation.request_delete_range
            if ranged is None or ranged.range_end:
                return False
    return True


class Command(msgspec.Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """A command envelope. Use ``decode_body`` or ``decode_run`` to decode its body."""

    format: int
    member: int
    incarnation: int
    sequence: int
    low_watermark: int
    kind: int
    user: str
    auth_revision: int
    body: msgspec.Raw
    time: int = 0
    policy_revision: int = 0
    message: str = ""
    commit: str = ""
    hints: Hints = ()
    conflicts: ConflictRanges | None = None

    @property
    def metadata(self) -> WriteMetadata:
        """The trailing fields."""
        return WriteMetadata(
            self.policy_revision, self.message, self.commit, self.hints, self.conflicts
        )


_IF_NEWER: Final = "if a newer version added a field, upgrade this member"

_encode = msgspec.msgpack.Encoder().encode
_decode_envelope = msgspec.msgpack.Decoder(Command).decode
_decode_body = {int(kind): msgspec.msgpack.Decoder(body).decode for kind, body in BODIES.items()}
_decode_run: dict[int, Callable[[msgspec.Raw], list[Body]]] = {
    int(kind): msgspec.msgpack.Decoder(GenericAlias(list, BODIES[kind])).decode
    for kind in sorted(RUN_KINDS)
}


def encode(
    member: int,
    incarnation: int,
    sequence: int,
    low_watermark: int,
    kind: Kind,
    body: Body | msgspec.Raw,
    user: str = "",
    auth_revision: int = 0,
    time: int = 0,
    metadata: WriteMetadata = NO_METADATA,
) -> bytes:
    """Encode a command as entry data."""
    return _encode(
        (
            FORMAT,
            member,
            incarnation,
            sequence,
            low_watermark,
            kind,
            user,
            auth_revision,
            body,
            time,
            *_trailer(metadata),
        )
    )


def encode_run(
    member: int,
    incarnation: int,
    sequence: int,
    low_watermark: int,
    kind: Kind,
    bodies: Sequence[Body | msgspec.Raw],
    user: str = "",
    auth_revision: int = 0,
    time: int = 0,
    metadata: WriteMetadata = NO_METADATA,
) -> bytes:
    """Encode a run of commands of one of ``RUN_KINDS``, starting at ``sequence``."""
    return _encode(
        (
            RUN_FORMAT,
            member,
            incarnation,
            sequence,
            low_watermark,
            kind,
            user,
            auth_revision,
            bodies,
            time,
            *_trailer(metadata),
        )
    )


def _trailer(metadata: WriteMetadata) -> tuple[object, ...]:
    if metadata == NO_METADATA:
        return ()
    fields = msgspec.structs.astuple(metadata)
    if metadata.conflicts is not None:
        return fields
    return fields[:-1] if metadata.hints else fields[:-2]


def decode(data: bytes) -> Command:
    """Decode a command envelope.

    Raises:
        CommandError: The data is malformed or has an unsupported format. The node must stop,
            because its peers may have applied the command.
    """
    try:
        command = _decode_envelope(data)
    except msgspec.DecodeError as error:
        raise CommandError(
            f"cannot decode the command in a log entry: {error}; {_IF_NEWER}"
        ) from error
    if command.format != FORMAT and command.format != RUN_FORMAT:
        raise CommandError(
            f"unsupported command format {command.format} (this version reads {FORMAT} and "
            f"{RUN_FORMAT}); upgrade this member"
        )
    return command


def decode_body(command: Command) -> Body:
    """Decode the body of a single command (format 1).

    Raises:
        CommandError: The kind is unknown or the body is malformed.
    """
    return _decode_with(_decode_body, command)


def decode_run(command: Command) -> list[Body]:
    """Decode the bodies of a run (format 2).

    Raises:
        CommandError: The kind is not allowed in a run, or a body is malformed.
    """
    return _decode_with(_decode_run, command)


def _decode_with[T](decoders: Mapping[int, Callable[[msgspec.Raw], T]], command: Command) -> T:
    decoder = decoders.get(command.kind)
    if decoder is None:
        raise CommandError(f"unknown command kind {command.kind}; upgrade this member")
    try:
        return decoder(command.body)
    except msgspec.DecodeError as error:
        raise CommandError(
            f"malformed body in a command of kind {command.kind}: {error}; {_IF_NEWER}"
        ) from error
