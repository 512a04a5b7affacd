"""Messages of the Maintenance service: alarms, status, hashes, snapshots and leadership."""

import enum
from typing import Annotated

import msgspec

from kvstore.types.base import (
    FrozenRecord,
    Int64,
    Record,
    ResponseEnum,
    ResponseHeader,
    Uint32,
    Uint64,
    numbered,
)
from kvstore.types.cluster import ReplicaFlag


class AlarmType(ResponseEnum):
    """The condition that an alarm reports."""

    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


class AlarmAction(enum.IntEnum):
    """The operation of an alarm request."""

    GET = 0
    ACTIVATE = 1
    DEACTIVATE = 2


# proto3 enums are open, so request fields accept any number and are interpreted where used.
AnyAlarmType = Annotated[int, msgspec.Meta(extra={"wire": AlarmType})]
AnyAlarmAction = Annotated[int, msgspec.Meta(extra={"wire": AlarmAction})]


class AlarmMember(FrozenRecord, frozen=True):
    """An active alarm on a member."""

    memberID: Uint64 = 0
    alarm: AnyAlarmType = AlarmType.NONE


class AlarmRequest(Record):
    """List, activate or deactivate alarms."""

    action: AnyAlarmAction = AlarmAction.GET
    memberID: Uint64 = 0
    alarm: AnyAlarmType = AlarmType.NONE

    @property
    def is_read_only(self) -> bool:
        """Whether the request only lists the alarms."""
        return self.action == AlarmAction.GET


class AlarmResponse(Record):
    """The listed or affected alarms."""

    header: ResponseHeader | None = None
    alarms: list[AlarmMember] = []


class StatusRequest(Record):
    """Get the status of a member."""


class DowngradeInfo(Record):
    """The downgrade status of the cluster."""

    enabled: bool = False
    targetVersion: str = ""


COMMITS_STALLED = "kvstore: writes are not committing; run 'kvstore doctor' to find the hung disks"
"""The entry of ``StatusResponse.errors`` while a member's pending entries do not commit."""


class StatusResponse(Record):
    """The status of the responding member."""

    header: ResponseHeader | None = None
    version: str = ""
    dbSize: Int64 = 0
    leader: Uint64 = 0
    raftIndex: Uint64 = 0
    raftTerm: Uint64 = 0
    raftAppliedIndex: Uint64 = 0
    errors: list[str] = []
    dbSizeInUse: Int64 = 0
    isLearner: bool = False
    storageVersion: str = ""
    dbSizeQuota: Int64 = 0
    downgradeInfo: DowngradeInfo | None = None
    isReplica: ReplicaFlag = False
    isEncrypted: Annotated[bool, numbered(101)] = False
    """An extension: whether the member encrypts its data directory."""


class DefragmentRequest(Record):
    """Defragment a member. There is no space to reclaim, because all data is in memory."""


class DefragmentResponse(Record):
    """An empty response. As in etcd, the header is never set."""

    header: ResponseHeader | None = None


class HashRequest(Record):
    """Hash the member's entire state."""


class HashResponse(Record):
    """The state hash, comparable between members only at the same applied index."""

    header: ResponseHeader | None = None
    hash: Uint32 = 0


class HashKVRequest(Record):
    """Hash the keys at a revision, or at the current one if it is 0."""

    revision: Int64 = 0


class HashKVResponse(Record):
    """The key hash. ``compact_revision`` is -1 if the store was never compacted."""

    header: ResponseHeader | None = None
    hash: Uint32 = 0
    compact_revision: Int64 = 0
    hash_revision: Int64 = 0


class SnapshotRequest(Record):
    """Stream a snapshot of this member's state."""


class SnapshotResponse(Record):
    """One chunk of a snapshot, followed by ``remaining_bytes``. The last chunk is the SHA-256."""

    header: ResponseHeader | None = None
    remaining_bytes: Uint64 = 0
    blob: bytes = b""
    version: str = ""


class MoveLeaderRequest(Record):
    """Transfer leadership to a voting member. Must be sent to the leader."""

    targetID: Uint64 = 0


class MoveLeaderResponse(Record):
    """An empty response. As in etcd, the header is never set."""

    header: ResponseHeader | None = None


class LogLevelRequest(Record):
    """Set the member's log level, or get it if ``level`` is empty."""

    level: str = ""

    @property
    def is_read_only(self) -> bool:
        """Whether the request only gets the level."""
        return not self.level


class LogLevelResponse(Record):
    """The member's current log level. This is an extension to etcd's API."""

    header: ResponseHeader | None = None
    level: str = ""


class UpgradeRequest(Record):
    """Report the state formats or, with ``finalize``, raise the cluster's to the newest.

    Attributes:
        current_only: Report only ``state_format``, without waiting for members that are down.
    """

    finalize: bool = False
    current_only: bool = False

    @property
    def is_read_only(self) -> bool:
        """Whether the request only reports the formats."""
        return not self.finalize


class UpgradeResponse(Record):
    """The state formats before the request. This is an extension to etcd's API.

    Attributes:
        state_format: The format that the cluster used.
        newest_format: The newest format that any member supports.
        obstacles: The members that prevent raising the format, each with the reason.
    """

    header: ResponseHeader | None = None
    state_format: Int64 = 0
    newest_format: Int64 = 0
    obstacles: list[str] = []


class RepairTimesRequest(Record):
    """Give the current time to the revisions that are dated in the future, unless ``dry_run``."""

    dry_run: bool = False


class RepairTimesResponse(Record):
    """The times before the repair. This is an extension to etcd's API.

    Attributes:
        time: The median of the voters' clocks, in Unix milliseconds.
        ahead_ms: How far the store's time was ahead of it, or 0 if it needed no repair.
    """

    header: ResponseHeader | None = None
    time: Int64 = 0
    ahead_ms: Int64 = 0


class DowngradeAction(enum.IntEnum):
    """The operation of a downgrade request."""

    VALIDATE = 0
    ENABLE = 1
    CANCEL = 2


AnyDowngradeAction = Annotated[int, msgspec.Meta(extra={"wire": DowngradeAction})]


class DowngradeRequest(Record):
    """Validate, enable or cancel a downgrade to the previous minor version."""

    action: AnyDowngradeAction = DowngradeAction.VALIDATE
    version: str = ""

    @property
    def is_read_only(self) -> bool:
        """Whether the request only validates the downgrade."""
        return self.action == DowngradeAction.VALIDATE


class DowngradeResponse(Record):
    """The cluster version, as ``major.minor``."""

    header: ResponseHeader | None = None
    version: str = ""
