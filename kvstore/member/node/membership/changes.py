"""Membership changes, from the client's request to the committed configuration.

The leader checks a change (``reconfig_check.py``), and the member that received the request
proposes it under a deduplicated command ID. If the member list changed after the check, the state
machine rejects the command and it is checked again. Concurrent changes are therefore serialized.
"""

from collections import Counter
from collections.abc import Callable

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.membership.reconfig_check import ChangeRequest, ReconfigCheck
from kvstore.member.node.replication.proposals import Proposals
from kvstore.member.node.sliced_task import deliver
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.store.apply import CommandOutcome
from kvstore.store.apply.members import MemberList
from kvstore.store.auth.identity import ANONYMOUS, Identity
from kvstore.store.commands import Kind, MembershipAction, MembershipChange
from kvstore.types import Member, MemberListResponse
from kvstore.util.cycles import copy_of
from raft.types import NO_NODE, Configuration, NodeId

RETRY_SECONDS = 0.05
RESPONSE_MARGIN_SECONDS = 0.25
"""A change that is not admitted is rejected this long before its deadline.

The caller then receives "unhealthy cluster", which is safe to retry, instead of timing out.
"""
CHANGES_MAX = 64
"""The limit on pending changes, and on pending checks; further ones get a retryable error."""

_CHECK = "member.check"
"""The peer call that asks the leader to check a request and return the change to propose."""

_encode = msgspec.msgpack.Encoder().encode
_decode_request = msgspec.msgpack.Decoder(ChangeRequest).decode
_decode_change = msgspec.msgpack.Decoder(MembershipChange).decode

_RETRYABLE = (
    ErrorKind.NO_LEADER.error(),
    ErrorKind.TIMEOUT.error(),
    ErrorKind.TIMEOUT_CONNECTION_LOST.error(),
)


class ChangeResult(msgspec.Struct, frozen=True):
    """A completed change: the affected member's ID and the resulting member list."""

    member_id: int
    members: list[Member]


ChangeReply = Callable[[ChangeResult | KvError], None]


class _PendingChange:
    """A change that this member is carrying out for a client."""

    __slots__ = (
        "change",
        "check_deadline",
        "checker",
        "deadline",
        "identity",
        "members",
        "reply",
        "request",
    )

    def __init__(
        self,
        request: ChangeRequest,
        reply: ChangeReply,
        check_deadline: float,
        deadline: float,
        identity: Identity,
    ) -> None:
        self.request = request
        self.identity = identity
        self.reply = reply
        self.check_deadline = check_deadline
        self.deadline = deadline
        self.checker = NO_NODE
        """The leader whose check is in flight, if any."""
        self.change: MembershipChange | None = None
        self.members: list[Member] | None = None


def configuration_of(roster: MemberList) -> Configuration:
    """Return the Raft configuration that matches a member list."""
    voters = [NodeId(key) for key, member in roster.members.items() if not member.isLearner]
    learners = [NodeId(key) for key, member in roster.members.items() if member.isLearner]
    return Configuration(tuple(sorted(voters)), learners=tuple(sorted(learners)))


class MembershipChanges:
    """Carries out this member's change requests and, on the leader, checks those of its peers.

    Attributes:
        promotions_total: The number of promotions that this member admitted as leader.
        rejected_promotions: The number that it rejected, by reason.
    """

    def __init__(
        self, view: NodeStatus, peers: Peers, proposals: Proposals, reconfig_check: ReconfigCheck
    ) -> None:
        self._view = view
        self._peers = peers
        self._proposals = proposals
        self._reconfig_check = reconfig_check
        self._changes: dict[int, _PendingChange] = {}
        self._last_request = 0
        self._checks: list[tuple[ChangeRequest, CallReply, float]] = []
        self.promotions_total = 0
        self.rejected_promotions: Counter[str] = Counter()
        peers.serve(_CHECK, self._on_check)

    def tick(self, now: float) -> None:
        """Advance the pending checks and changes."""
        checks, self._checks = self._checks, []
        for request, reply, deadline in checks:
            self._check(request, reply, deadline)
        for number, pending in list(self._changes.items()):
            self._advance(number, pending, now)

    # --- on the member with the request -----------------------------------------------------------

    def change(
        self,
        request: ChangeRequest,
        reply: ChangeReply,
        deadline: float,
        identity: Identity = ANONYMOUS,
    ) -> None:
        """Change the member list, and wait for the Raft configuration to follow.

        Args:
            request: The request. Its URLs are already validated.
            reply: Receives the result once the new configuration is committed. For an addition it
                only has to be in effect, because a cluster's second voter must start before
                anything can commit. An error has an unknown outcome if the change may still happen.
            deadline: The deadline on the event loop's clock.
            identity: The user, whose permissions are checked again at apply time.
        """
        if len(self._changes) >= CHANGES_MAX:
            reply(ErrorKind.TOO_MANY_REQUESTS.error())
            return
        self._last_request = number = self._last_request + 1
        check_deadline = deadline - min(RESPONSE_MARGIN_SECONDS, (deadline - self._view.now()) / 2)
        self._changes[number] = _PendingChange(request, reply, check_deadline, deadline, identity)
        self._attempt(number)

    def _attempt(self, number: int) -> None:
        pending = self._changes.get(number)
        if pending is None:
            return
        pending.checker = leader = self._view.leader

        def checked(result: bytes | KvError) -> None:
            if self._changes.get(number) is not pending or pending.checker != leader:
                return
            pending.checker = NO_NODE
            if not isinstance(result, KvError):
                pending.change = change = _decode_change(result)
                self._proposals.submit(
                    Kind.MEMBERSHIP,
                    change,
                    lambda outcome: self._on_outcome(number, pending, outcome),
                    pending.deadline,
                    identity=pending.identity,
                )
            elif result in _RETRYABLE:
                self._retry(number)
            else:
                self._settle(number, result)

        if self._view.leads:
            self._check(pending.request, checked, pending.check_deadline)
        elif leader != NO_NODE:
            remaining = max(0.0, pending.deadline - self._view.now())
            self._peers.call(leader, _CHECK, _encode(pending.request), remaining, checked)
        elif self._reconfig_check.reaches_quorum():
            self._retry(number)
        else:
            self._settle(number, ErrorKind.UNHEALTHY.error())

    def _retry(self, number: int) -> None:
        self._view.loop.call_later(RETRY_SECONDS, self._attempt, number)

    def _on_outcome(
        self, number: int, pending: _PendingChange, outcome: CommandOutcome | KvError
    ) -> None:
        if self._changes.get(number) is not pending:
            return
        response = outcome if isinstance(outcome, KvError) else outcome.response
        if isinstance(response, MemberListResponse):
            pending.members = response.members
            self._advance(number, pending, self._view.now())
        elif response is not outcome and response == ErrorKind.UNHEALTHY.error():
            # Another change came first, so check this one again.
            pending.change = None
            self._attempt(number)
        elif isinstance(response, KvError):
            self._settle(number, response)
        else:
            self._settle(number, ErrorKind.TIMEOUT.unknown_outcome())

    def _advance(self, number: int, pending: _PendingChange, now: float) -> None:
        if pending.members is not None and self._is_complete(pending):
            self._finish(number, pending)
        elif pending.change is None and pending.check_deadline <= now:
            self._settle(number, ErrorKind.UNHEALTHY.error())
        elif pending.checker not in (NO_NODE, self._view.leader):
            # A former leader that is frozen or partitioned never responds.
            self._attempt(number)
        elif pending.members is not None and pending.deadline <= now:
            self._settle(number, ErrorKind.TIMEOUT.unknown_outcome())

    def _is_complete(self, pending: _PendingChange) -> bool:
        change = pending.change
        assert change is not None, "an applied change was proposed"
        if change.action == MembershipAction.UPDATE:
            return True
        if change.action in (MembershipAction.ADD, MembershipAction.ADD_REPLICA):
            return change.member_id in self._view.raft.configuration.members()
        return self._is_settled()

    def _is_settled(self) -> bool:
        """Return whether the configuration that matches the member list is committed."""
        raft = self._view.raft
        target = configuration_of(self._view.roster)
        return raft.configuration == target and raft.configuration_is_committed

    def _finish(self, number: int, pending: _PendingChange) -> None:
        """Report success. A member that was itself removed may have only its local member list."""
        members = pending.members
        if members is None:
            members = [
                each for each in self._view.roster.listed() if self._view.member_id != each.ID
            ]
        change = pending.change
        member_id = pending.request.member_id if change is None else change.member_id
        self._settle(number, ChangeResult(member_id, members))

    def finish_own_removal(self) -> None:
        """Report success to the callers that requested this member's removal, before it stops."""
        for number, pending in list(self._changes.items()):
            if pending.request.member_id == self._view.member_id:
                self._finish(number, pending)

    def _settle(self, number: int, result: ChangeResult | KvError) -> None:
        deliver(self._changes.pop(number).reply, result)

    def fail_all(self, kind: ErrorKind) -> None:
        """Fail all pending changes at shutdown."""
        for number, pending in list(self._changes.items()):
            self._settle(number, kind.error() if pending.change is None else kind.unknown_outcome())

    # --- checks, on the leader --------------------------------------------------------------------

    def _on_check(self, body: bytes, reply: CallReply) -> None:
        self._check(_decode_request(body), reply, self._view.now() + self._view.timeout_seconds)

    def _check(self, request: ChangeRequest, reply: CallReply, deadline: float) -> None:
        """Reply with the change to propose or an error, or queue the check if it must wait."""
        view = self._view
        if not view.leads:
            reply(ErrorKind.NO_LEADER.error())
            return
        is_current = view.machine.applied_term == view.raft.term
        try:
            change = self._reconfig_check.admit(request) if is_current else None
        except KvError as error:
            if request.action is MembershipAction.PROMOTE:
                self.rejected_promotions[error.message] += 1
            reply(copy_of(error))
            return
        if change is not None and self._is_settled():
            self.promotions_total += change.action is MembershipAction.PROMOTE
            reply(_encode(change))
        elif view.now() >= deadline:
            # The previous change is still in progress, or the links are too new to count as
            # healthy.
            reply(ErrorKind.UNHEALTHY.error())
        elif len(self._checks) >= CHANGES_MAX:
            reply(ErrorKind.TOO_MANY_REQUESTS.error())
        else:
            self._checks.append((request, reply, deadline))
