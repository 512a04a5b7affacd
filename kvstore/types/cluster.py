"""Messages of the Cluster service, which manages membership."""

from typing import Annotated

from kvstore.types.base import FrozenRecord, Record, ResponseHeader, Uint64, numbered

ReplicaFlag = Annotated[bool, numbered(100)]
"""An extension to etcd's messages, numbered far from etcd's own fields."""


class Member(FrozenRecord, frozen=True):
    """A cluster member. Its name and client URLs are empty until it has started.

    A read replica also has ``isLearner`` set, so that etcd clients do not count it as a voter.
    """

    ID: Uint64 = 0
    name: str = ""
    peerURLs: tuple[str, ...] = ()
    clientURLs: tuple[str, ...] = ()
    isLearner: bool = False
    isReplica: ReplicaFlag = False


class MemberListRequest(Record):
    """List the members, optionally with a linearizable read."""

    linearizable: bool = False


class MemberListResponse(Record):
    """All members, sorted by ID."""

    header: ResponseHeader | None = None
    members: list[Member] = []


class MemberAddRequest(Record):
    """Add a voter, learner or read replica. The cluster assigns its ID."""

    peerURLs: list[str] = []
    isLearner: bool = False
    isReplica: ReplicaFlag = False


class MemberAddResponse(Record):
    """The new member, and all members sorted by ID."""

    header: ResponseHeader | None = None
    member: Member | None = None
    members: list[Member] = []


class MemberRemoveRequest(Record):
    """Remove a member. Its ID is never reused."""

    ID: Uint64 = 0


class MemberRemoveResponse(Record):
    """The remaining members."""

    header: ResponseHeader | None = None
    members: list[Member] = []


class MemberUpdateRequest(Record):
    """Change a member's peer URLs."""

    ID: Uint64 = 0
    peerURLs: list[str] = []


class MemberUpdateResponse(Record):
    """All members, sorted by ID."""

    header: ResponseHeader | None = None
    members: list[Member] = []


class MemberPromoteRequest(Record):
    """Promote a learner to a voter."""

    ID: Uint64 = 0


class MemberPromoteResponse(Record):
    """All members, sorted by ID."""

    header: ResponseHeader | None = None
    members: list[Member] = []
