"""Shared handler infrastructure: headers, deadlines, admission, proposals and reads."""

import logging
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import msgspec

from kvstore.errors import ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.internal_errors import INTERNAL_ERRORS
from kvstore.member.node.maintenance.prefix_quotas import PrefixQuotas
from kvstore.member.node.replication.applier import Applier
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.replication.proposals import Proposals
from kvstore.member.node.replication.reads import Reads
from kvstore.member.node.sliced_task import SlicedTask
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.storage.rebuild import Rebuild
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.credentials.authorization import Authorizer
from kvstore.member.rpc.renewal_batches import RenewalBatches
from kvstore.routes.kept_routes import KeptRoutes
from kvstore.shared.runtime.json_log import timestamp
from kvstore.store.apply import CommandOutcome, StateMachine
from kvstore.store.auth.authorize import ANONYMOUS, Identity
from kvstore.store.commands import NO_METADATA, Body, Kind, WriteMetadata
from kvstore.types import (
    ChildrenRequest,
    HistoryRequest,
    PolicyListRequest,
    PrefixHistoryRequest,
    PrefixStateRequest,
    RangeRequest,
    RecentChangesRequest,
    Record,
    ResponseHeader,
    RevisionsRequest,
    SearchRequest,
    StatusRequest,
    TxnRequest,
)
from kvstore.types.calls import CALLS
from kvstore.types.rows import Learners
from kvstore.util.quorum_advice import RESTORE_MAJORITY
from kvstore.util.time_slicing import Budget, RoundRobin, Sliced
from raft.types import Role

log = logging.getLogger("kvstore.service")

_TIMEOUT: Final = ErrorKind.TIMEOUT.error()
_NO_LEADER_HINT: Final = f"this member has no leader: {RESTORE_MAJORITY}"
_POLICY_CHANGED: Final = ErrorKind.POLICY_CHANGED.error()
_CLOCK_ERROR_SECONDS: Final = 0.002
"""uvloop rounds its clock down to milliseconds; a caller's deadline must never expire early."""

ADMISSIONS_MAX: Final = 32
"""How often a write is proposed again, before its deadline, because users or tokens changed."""

_LEARNERS: Final = {row.request: row.learners for row in CALLS}

AnyRead = (
    RangeRequest
    | ChildrenRequest
    | SearchRequest
    | RecentChangesRequest
    | HistoryRequest
    | RevisionsRequest
    | PrefixHistoryRequest
    | PrefixStateRequest
    | PolicyListRequest
)
"""The requests that have a ``serializable`` option."""


class PendingProposal(msgspec.Struct):
    """A command proposed for a caller. ``deliver`` receives its outcome.

    Attributes:
        backend: The backend that proposed it.
        caller: The waiting caller.
        reply: Receives the response.
        kind: The command's kind.
        body: The command.
        finish: Optionally modifies the response before it is sent.
        identity: The user it was proposed as.
        admissions_left: The remaining retries after a stale identity.
        deadline: When the proposal times out, on the loop's clock.
        metadata: The policy revision that it was validated against, and its message.
    """

    backend: Backend
    caller: CallContext
    reply: Reply[Any]
    kind: Kind
    body: Body
    finish: Callable[[Any], None] | None
    identity: Identity
    admissions_left: int
    deadline: float
    metadata: WriteMetadata

    def deliver(self, outcome: CommandOutcome | KvError) -> None:
        """Reply with the command's outcome, or retry it if its identity or policy was stale."""
        reply = self.reply
        if not isinstance(outcome, CommandOutcome):
            reply(self.backend.error_for(self.caller, self.deadline, outcome))
            return
        response: Any = outcome.response
        if response is None:
            # An earlier command with the same ID was applied, and its response is lost.
            reply(ErrorKind.TIMEOUT.unknown_outcome())
            return
        if isinstance(response, KvError):
            if self.backend.retry_stale(self, response):
                return
        else:
            response.header = self.backend.header(outcome.revision)
            if self.finish is not None:
                self.finish(response)
        reply(response)


class Backend:
    """The handlers' shared access to the node: admission, proposals and reads.

    It reads the driver and the applier directly, to save a property call per request.
    """

    def __init__(
        self,
        config: ServerConfig,
        view: NodeStatus,
        driver: Driver,
        applier: Applier,
        proposals: Proposals,
        reads: Reads,
        authorizer: Authorizer,
        rebuild: Rebuild,
        round_robin: RoundRobin,
        prefix_quotas: PrefixQuotas,
    ) -> None:
        self.cluster_id = view.identity.cluster_id
        self.member_id = view.member_id
        self.config = config
        self.view = view
        self.loop = view.loop
        self.raft = view.raft
        self.driver = driver
        self.applier = applier
        self.proposals = proposals
        self.reads = reads
        self.authorizer = authorizer
        self.rebuild = rebuild
        self.round_robin = round_robin
        self.prefix_quotas = prefix_quotas
        self.kept_routes = KeptRoutes()
        self.renewal_batches = RenewalBatches(config.warning_unary_request_duration_ms / 1000)
        self.on_policy_changed: Callable[[PendingProposal], None] | None = None
        """Validates and proposes a write again. The ``WriteGuard`` sets it."""
        self.on_readmitted: Callable[..., None] | None = None
        """Checks a write again for a user's new permissions. The ``OwnershipGuard`` sets it."""

    @property
    def machine(self) -> StateMachine:
        """This member's applied state."""
        return self.applier.machine

    def header(self, revision: int | None = None) -> ResponseHeader:
        """Build a response header, by default at the store's current revision."""
        if revision is None:
            revision = self.applier.machine.store.revision
        return ResponseHeader(self.cluster_id, self.member_id, revision, self.raft.term)

    def deadline(self, caller: CallContext) -> float:
        """Return the event loop time at which the next step of a call times out."""
        own = caller.timeout_seconds
        limit = self.view.timeout_seconds
        seconds = limit if own is None else min(own, limit) + _CLOCK_ERROR_SECONDS
        return self.loop.time() + seconds

    def error_for(self, caller: CallContext, deadline: float, error: KvError) -> KvError:
        """Report a timeout as DeadlineExceeded only if the caller's own deadline has passed.

        While its context is live, etcd's Go client retries DeadlineExceeded even for writes
        (clientv3, retry_interceptor.go), which would apply a proposed write twice. If this member
        has no leader, the hint of a timeout names that cause.

        Args:
            caller: The caller.
            deadline: The result of ``deadline`` for the step that failed.
            error: Why the step failed.
        """
        if error != _TIMEOUT:
            return error
        own = caller.timeout_seconds
        is_callers_deadline = own is not None and own <= self.view.timeout_seconds
        has_passed = is_callers_deadline and self.loop.time() >= deadline
        kind = ErrorKind.DEADLINE_EXCEEDED if has_passed else ErrorKind.TIMEOUT
        timeout = kind.unknown_outcome() if isinstance(error, UnknownOutcomeError) else kind.error()
        timeout.hint = _NO_LEADER_HINT if self.driver.is_leaderless else error.hint
        return timeout

    def reject_if_unavailable(
        self, caller: CallContext, reply: Reply[Any], *, learners_may: bool = False
    ) -> bool:
        """Reply with an error and return True if this member cannot serve the call.

        That is the case if it is rebuilding, has a full disk or is a learner (which a leader never
        is), or if the caller requires a leader and there is none.
        """
        if self.rebuild.active:
            reply(ErrorKind.REBUILDING.error())
        elif self.driver.is_out_of_space:
            reply(ErrorKind.DISK_FULL.error())
        elif not (learners_may or self.driver.role is Role.LEADER) and self.view.is_learner:
            reply(ErrorKind.NOT_SUPPORTED_FOR_LEARNER.error())
        elif caller.has_leader and self.driver.is_leaderless:
            reply(ErrorKind.NO_LEADER.error())
        else:
            return False
        return True

    def admit(
        self,
        request: Record,
        caller: CallContext,
        reply: Reply[Any],
        then: Callable[[Identity], None],
    ) -> None:
        """Authenticate and authorize a call, then continue or reject it.

        Exactly one of ``then`` and ``reply`` is called, either immediately or later on the loop.

        Args:
            request: An API request, or the body of a command.
            caller: The caller and its credentials.
            reply: Receives the ``KvError`` on rejection.
            then: Receives the identity to propose with, or ``ANONYMOUS`` if auth is disabled.
        """
        if self.rebuild.active and not isinstance(request, StatusRequest):
            # The state is old or missing, so even the set of users is unknown.
            reply(ErrorKind.REBUILDING.error())
        elif self.view.is_learner and not _is_for_learners(request):
            reply(ErrorKind.NOT_SUPPORTED_FOR_LEARNER.error())
        elif self.view.is_stale and isinstance(request, AnyRead | TxnRequest):
            reply(ErrorKind.NOT_CAUGHT_UP.error())
        elif self.authorizer.is_active:
            self.authorizer.admit(request, caller, self.deadline(caller), reply, then)
        else:
            then(ANONYMOUS)

    # --- proposing and reading --------------------------------------------------------------------

    def propose(
        self,
        kind: Kind,
        body: Body,
        caller: CallContext,
        reply: Reply[Any],
        finish: Callable[[Any], None] | None = None,
        *,
        identity: Identity = ANONYMOUS,
        admissions_left: int = ADMISSIONS_MAX,
        metadata: WriteMetadata = NO_METADATA,
        deadline: float = 0.0,
    ) -> None:
        """Propose a command, and reply with its response once it is applied.

        ``finish`` may modify the response before it is sent. ``identity`` comes from ``admit``. If
        apply rejects it because users have changed since, the call is admitted and proposed again,
        up to ``admissions_left`` times. ``deadline`` defaults to a new one.
        """
        if self.reject_if_unavailable(caller, reply):
            return
        deadline = deadline or self.deadline(caller)
        if caller.reads is not None:
            metadata = caller.reads.added_to(metadata)
        proposal = PendingProposal(
            self, caller, reply, kind, body, finish, identity, admissions_left, deadline, metadata
        )
        machine = self.applier.machine
        if machine.alarms and machine.lacks_space_for(body):
            # Catch up first, because the alarm may just have been cleared.
            self.read(caller, reply, partial(self._propose_if_space, proposal))
            return
        deliver = proposal.deliver
        self.proposals.submit(kind, body, deliver, deadline, identity=identity, metadata=metadata)

    def _propose_if_space(self, proposal: PendingProposal) -> None:
        """Keep rejected writes out of the log, whose last space is for deletes and compactions."""
        if self.machine.lacks_space_for(proposal.body):
            proposal.reply(ErrorKind.NO_SPACE.error())
            return
        self.proposals.submit(
            proposal.kind,
            proposal.body,
            proposal.deliver,
            proposal.deadline,
            identity=proposal.identity,
            metadata=proposal.metadata,
        )

    def retry_stale(self, proposal: PendingProposal, rejection: KvError) -> bool:
        """Retry a proposal whose identity or policy was stale, and return whether it was."""
        if rejection == _POLICY_CHANGED and self.on_policy_changed is not None:
            self.on_policy_changed(proposal)
            return True
        may_retry = proposal.admissions_left and self.loop.time() < proposal.deadline
        if not (may_retry and self.authorizer.is_stale(proposal.identity, rejection)):
            return False
        # The command had no effect, and the local state includes the change that rejected it.
        call = proposal.body, proposal.caller, proposal.reply
        again = partial(self._propose_again, proposal)
        then: Callable[[Identity], None] = partial(again, proposal.caller, proposal.reply)
        if self.on_readmitted is not None:
            then = partial(self.on_readmitted, *call, again)
        self.admit(*call, then)
        return True

    def _propose_again(
        self, proposal: PendingProposal, caller: CallContext, reply: Reply[Any], identity: Identity
    ) -> None:
        self.propose(
            proposal.kind,
            proposal.body,
            caller,
            reply,
            proposal.finish,
            identity=identity,
            admissions_left=proposal.admissions_left - 1,
            metadata=proposal.metadata,
            deadline=proposal.deadline,
        )

    def read(self, caller: CallContext, reply: Reply[Any], then: Callable[[], None]) -> None:
        """Call ``then`` once the local store includes every write acknowledged before now."""
        if self.reject_if_unavailable(caller, reply):
            return
        if self.view.is_stalled:
            # The read could only time out.
            reply(ErrorKind.NOT_CAUGHT_UP.error())
            return
        deadline = self.deadline(caller)

        def current(error: KvError | None) -> None:
            if error is not None:
                reply(self.error_for(caller, deadline, error))
            elif self.applier.machine.auth.services.issuers:
                self.authorizer.when_verifiable(caller.token, then)
            else:
                then()

        self.reads.submit(current, deadline)

    def read_for(
        self,
        request: AnyRead,
        caller: CallContext,
        reply: Reply[Any],
        then: Callable[[], None],
    ) -> None:
        """Like ``read``, but only admit the call if the request is serializable."""
        if request.serializable:
            self.admit(request, caller, reply, lambda _: then())
        else:
            self.read(caller, reply, then)

    def when_readable(
        self, request: AnyRead, caller: CallContext, reply: Callable[[KvError | None], None]
    ) -> None:
        """Reply with None once the local state is fresh enough for the request."""
        self.read_for(request, caller, reply, lambda: reply(None))

    def check_stream(self, identity: Identity, caller: CallContext) -> None:
        """Check that a streaming read may continue.

        Raises:
            KvError: This member is rebuilding its state, users have changed, or the caller has
                logged out.
        """
        if self.rebuild.active:
            raise ErrorKind.REBUILDING.error()
        rejection = self.authorizer.stale_error(identity)
        if rejection is not None:
            raise rejection
        self.authorizer.credential_check(caller, identity)()

    def with_compaction_hint(self, error: KvError) -> KvError:
        """Add the oldest readable revision as a hint to a compaction error, and return it."""
        if error == ErrorKind.COMPACTED.error():
            store = self.machine.store
            oldest = store.oldest_revision
            time = store.time_of(oldest)
            written = f", written at {timestamp(time)}," if time else ""
            error.hint = f"revision {oldest}{written} is the oldest that can be read"
        return error

    def run_sliced(
        self,
        work: Sliced[Any],
        budget: Budget,
        reply: Reply[Any],
        identity: Identity = ANONYMOUS,
        round_robin: RoundRobin | None = None,
    ) -> None:
        """Run a long read in time slices, and reply with its result or error.

        ``budget`` is the one that ``work`` checks, and is renewed for each slice. As in etcd, the
        read fails at the end if users changed while it ran. ``round_robin`` overrides the default
        slice scheduler.
        """
        revision = self.machine.store.revision

        def done(result: Any) -> None:
            if isinstance(result, KvError):
                reply(self.with_compaction_hint(result))
            elif isinstance(result, BaseException):
                log.error("internal error during a read", exc_info=result)
                reply(INTERNAL_ERRORS.error())
            else:
                # Report the revision that was read, so a watch from the next one misses nothing.
                result.header = self.header(revision)
                reply(self.authorizer.stale_error(identity) or result)

        SlicedTask(round_robin or self.round_robin, work, budget, done)


def _is_for_learners(request: Any) -> bool:
    """Return whether a learner may serve a request: local operations and stale reads."""
    rule = _LEARNERS.get(type(request))
    return rule is Learners.YES or (rule is Learners.IF_SERIALIZABLE and request.serializable)
