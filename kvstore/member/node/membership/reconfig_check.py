"""The leader's safety checks for membership changes, as in etcd.

Raft would carry out any change; these checks keep an operator from losing the quorum by mistake.
"""

from collections.abc import Callable

import msgspec

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.formatting import named
from kvstore.member.node.identity import added_member_id
from kvstore.member.node.membership.data_loss import LostMembers
from kvstore.member.node.status import NodeStatus
from kvstore.store.apply.members import check_promotable
from kvstore.store.commands import MembershipAction, MembershipChange
from kvstore.types import Member, MemberId, Uint64
from raft.types import NodeId

HEALTH_SECONDS = 5.0
"""How long a link must have been up to count as healthy, as in etcd."""
REPLACING_VOTERS_MIN = 3
"""A smaller cluster loses its quorum when one voter fails."""
REPLICAS_MAX = 16
"""The leader sends every entry to every replica, so each one takes some of its write capacity."""
IN_SYNC_TENTHS = 9
"""A learner is in sync once it has this many tenths of the leader's log."""


class ChangeRequest(msgspec.Struct, frozen=True, array_like=True):
    """A requested membership change. ``member_id`` is 0 for an addition."""

    action: MembershipAction
    member_id: Uint64
    peer_urls: list[str]
    is_learner: bool = False


def _quorum(count: int) -> int:
    return count // 2 + 1


def _started(voters: list[Member]) -> int:
    return sum(bool(voter.name) for voter in voters)


def _replacement_error(reason: str) -> KvError:
    return KvError(Code.FAILED_PRECONDITION, f"kvstore: {reason}")


class ReconfigCheck:
    """Checks change requests against the member list on the leader."""

    def __init__(
        self,
        config: ServerConfig,
        view: NodeStatus,
        lost: LostMembers,
        unix_seconds: Callable[[], float],
    ) -> None:
        self._config = config
        self._view = view
        self._lost = lost
        self._unix_seconds = unix_seconds
        self._linked_since: dict[int, float] = {}

    def on_link(self, member: int, *, up: bool) -> None:
        """Record when a link came up; its age shows whether the peer is healthy."""
        if up:
            self._linked_since[member] = self._view.now()
        else:
            self._linked_since.pop(member, None)

    def admit(self, request: ChangeRequest) -> MembershipChange | None:
        """Return the change to propose, or None if the links are still too new.

        Raises:
            KvError: The change is unsafe or invalid.
        """
        ready = True
        member_id, urls = request.member_id, request.peer_urls
        is_learner, replaces = request.is_learner, 0
        match request.action:
            case MembershipAction.ADD:
                ready = self._admit_addition(request)
                member_id = added_member_id(urls, int(self._unix_seconds()))
            case MembershipAction.ADD_REPLICA:
                self._admit_replica(request)
                member_id = added_member_id(urls, int(self._unix_seconds()))
            case MembershipAction.REMOVE:
                ready = self._admit_removal(self._known(request))
            case MembershipAction.PROMOTE:
                self._admit_promotion(self._known(request))
            case MembershipAction.REPLACE:
                lost = self._known(request)
                ready = self._admit_replacement(lost)
                urls, is_learner, replaces = list(lost.peerURLs), True, lost.ID
                member_id = added_member_id(urls, int(self._unix_seconds()))
            case MembershipAction.UPDATE:
                self._check_urls_unused(request, ignored_id=self._known(request).ID)
        if not ready:
            return None
        version = self._view.roster.version
        return MembershipChange(version, request.action, member_id, urls, is_learner, replaces)

    def reaches_quorum(self) -> bool:
        """Return whether this member is linked to a majority of the voters."""
        voters = self._voters()
        return self._linked(voters, 0.0) >= _quorum(len(voters))

    # --- the members ------------------------------------------------------------------------------

    def _voters(self) -> list[Member]:
        return [member for member in self._view.roster.listed() if not member.isLearner]

    def _known(self, request: ChangeRequest) -> Member:
        member = self._view.roster.members.get(MemberId(request.member_id))
        if member is None:
            raise ErrorKind.MEMBER_NOT_FOUND.error()
        return member

    def _linked(self, voters: list[Member], seconds: float) -> int:
        """Count this member and the voters that have been linked for at least ``seconds``."""
        now, since = self._view.now(), self._linked_since
        return sum(
            self._view.member_id == voter.ID
            or (voter.ID in since and now - since[voter.ID] >= seconds)
            for voter in voters
        )

    def _is_healthy(self, voters: list[Member], needed: int) -> bool:
        """Return True if ``needed`` voters are healthy, or False if their links are too new.

        Raises:
            KvError: Too few voters are linked (UNHEALTHY).
        """
        if self._linked(voters, HEALTH_SECONDS) >= needed:
            return True
        if self._linked(voters, 0.0) < needed:
            raise ErrorKind.UNHEALTHY.error()
        return False

    # --- the checks -------------------------------------------------------------------------------

    def _admit_addition(self, request: ChangeRequest) -> bool:
        ready = True
        voters = self._voters()
        # A second member must be admitted, even though two voters tolerate no failure.
        if self._config.strict_reconfig_check and len(voters) > 1:
            # Count the new member as a voter that is down. A learner will also vote soon.
            needed = _quorum(len(voters) + 1)
            if not request.is_learner and _started(voters) < needed:
                raise ErrorKind.MEMBER_NOT_ENOUGH_STARTED.error()
            # A learner does not change the quorum, so it need not wait for new links to age.
            ready = self._is_healthy(voters, needed) or request.is_learner
        self._check_urls_unused(request, ignored_id=0)
        learners = sum(row.isLearner and not row.isReplica for row in self._view.roster.listed())
        if request.is_learner and learners >= self._config.max_learners:
            raise ErrorKind.TOO_MANY_LEARNERS.error()
        return ready

    def _admit_replica(self, request: ChangeRequest) -> None:
        """Check the addition of a replica. It never votes, so the quorum needs no checks."""
        self._check_urls_unused(request, ignored_id=0)
        if sum(member.isReplica for member in self._view.roster.listed()) >= REPLICAS_MAX:
            raise ErrorKind.TOO_MANY_REPLICAS.error()

    def _check_urls_unused(self, request: ChangeRequest, ignored_id: int) -> None:
        others = [member for member in self._view.roster.listed() if ignored_id != member.ID]
        if any(url in request.peer_urls for other in others for url in other.peerURLs):
            raise ErrorKind.PEER_URL_EXIST.error()

    def _admit_removal(self, member: Member) -> bool:
        if member.isLearner:
            return True
        rest = [voter for voter in self._voters() if member.ID != voter.ID]
        if not rest:
            # Regardless of the flags, the last voter cannot be removed.
            raise ErrorKind.MEMBER_NOT_ENOUGH_STARTED.error()
        if not self._config.strict_reconfig_check:
            return True
        if _started(rest) < _quorum(len(rest)):
            raise ErrorKind.MEMBER_NOT_ENOUGH_STARTED.error()
        if self._view.member_id != member.ID and member.ID not in self._linked_since:
            # Removing a member that is down does not reduce availability.
            return True
        return self._is_healthy(rest, _quorum(len(rest)))

    def _admit_replacement(self, lost: Member) -> bool:
        """Check an automatic replacement. The strict checks apply regardless of the flags."""
        roster = self._view.roster
        name = named(roster, lost.ID)
        if self._view.member_id == lost.ID or lost.ID in self._linked_since:
            raise _replacement_error(f"cannot replace {name}: it is alive")
        if not self._lost.has_requested(lost.ID):
            raise _replacement_error(f"cannot replace {name}: it has not requested replacement")
        in_flight = [learner for learner in roster.successors if learner != lost.ID]
        if in_flight:
            raise _replacement_error(
                f"cannot replace {name} until {named(roster, in_flight[0])} is promoted"
            )
        if lost.isLearner:
            return True
        voters = self._voters()
        if len(voters) < REPLACING_VOTERS_MIN:
            raise _replacement_error(
                f"cannot replace {name}: a cluster of {len(voters)} voters has no majority "
                "without it"
            )
        # Ignore ``max_learners``: a forgotten learner would leave the cluster one failure away from
        # an outage.
        rest = [voter for voter in voters if lost.ID != voter.ID]
        if _started(rest) < _quorum(len(voters)):
            raise ErrorKind.MEMBER_NOT_ENOUGH_STARTED.error()
        return self._is_healthy(rest, _quorum(len(voters)))

    def _admit_promotion(self, member: Member) -> None:
        check_promotable(member)
        progress = self._view.raft.progress().get(NodeId(member.ID))
        match = int(progress["match"]) if progress is not None else 0
        if 10 * match < IN_SYNC_TENTHS * self._view.raft.last_index:
            raise ErrorKind.LEARNER_NOT_READY.error()
        if self._config.strict_reconfig_check:
            voters = self._voters()
            if 1 + _started(voters) < _quorum(len(voters) + 1):
                raise ErrorKind.MEMBER_NOT_ENOUGH_STARTED.error()
