"""The Lease service: Grant, Revoke, KeepAlive, TimeToLive, Leases."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.lease_manager import LeaseManager, TimeLeft
from kvstore.member.node.maintenance.alarms import Alarms
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, forward_errors
from kvstore.member.rpc.credentials.authorization import STALE
from kvstore.member.rpc.ownership.limits import check_revocation, lease_rejection
from kvstore.member.rpc.policy.rollout_rules import check_rollout_rules
from kvstore.store.auth.authorize import ANONYMOUS, Identity
from kvstore.store.commands import Kind, WriteMetadata
from kvstore.store.mvcc.validation import request_cost

LIST_SECONDS_MAX = 1.0
"""How long a lease listing waits for the leader before falling back to local state."""
NO_RESPONSE_CODES = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)


class LeaseHandlers:
    """Handlers for the Lease service. Grants and revocations are replicated; the leader keeps the
    timers.
    """

    def __init__(self, backend: Backend, leases: LeaseManager, alarms: Alarms) -> None:
        self._backend = backend
        self.manager = leases
        """The node's lease manager."""
        self._alarms = alarms

    def lease_grant(
        self, request: t.LeaseGrantRequest, caller: CallContext, reply: Reply[t.LeaseGrantResponse]
    ) -> None:
        """Grant a lease.

        A zero ID and a TTL below the minimum are replaced before proposing, so that all members
        grant the same lease.
        """
        self._backend.admit(request, caller, reply, partial(self._grant, request, caller, reply))

    def _grant(
        self,
        request: t.LeaseGrantRequest,
        caller: CallContext,
        reply: Reply[t.LeaseGrantResponse],
        identity: Identity,
        *,
        is_current: bool = False,
    ) -> None:
        backend = self._backend
        if error := lease_rejection(backend.machine, identity.user, backend.config.quota_bytes):
            if is_current:
                reply(error)
            else:
                # A lease may just have been revoked, or the limit raised.
                again = partial(self._grant, request, caller, reply, identity, is_current=True)
                backend.read(caller, reply, again)
        elif backend.machine.would_exceed(request_cost(request)):
            self._alarms.raise_own(t.AlarmType.NOSPACE)
            reply(ErrorKind.NO_SPACE.error())
        else:
            lease = request.ID or self.manager.new_id()
            body = t.LeaseGrantRequest(max(request.TTL, self.manager.seconds_min), lease)
            backend.propose(Kind.LEASE_GRANT, body, caller, reply, identity=identity)

    def lease_revoke(
        self,
        request: t.LeaseRevokeRequest,
        caller: CallContext,
        reply: Reply[t.LeaseRevokeResponse],
    ) -> None:
        """Revoke a lease and delete its keys. Policies do not apply, as when it expires."""
        metadata = WriteMetadata(0, caller.message, caller.commit)
        lease = t.LeaseId(request.ID)

        def admitted(identity: Identity) -> None:
            machine = self._backend.machine
            if machine.lessor.exists(lease) or not machine.auth.team_of_user(identity.user):
                revoke(identity)
            else:
                # This member may not have applied the grant, which assigns the lease to a team.
                self._backend.read(caller, reply, partial(revoke, identity))

        def revoke(identity: Identity) -> None:
            try:
                check_revocation(self._backend.machine, identity.user, lease)
                check_rollout_rules(self._backend.machine, request, caller, identity)
            except KvError as error:
                reply(error)
                return
            self._backend.propose(
                Kind.LEASE_REVOKE, request, caller, reply, identity=identity, metadata=metadata
            )

        self._backend.admit(request, caller, reply, admitted)

    def lease_keep_alive(
        self,
        request: t.LeaseKeepAliveRequest,
        caller: CallContext,
        reply: Reply[t.LeaseKeepAliveResponse],
    ) -> None:
        """Renew a lease. The response has a TTL of 0 if the lease does not exist."""
        if self._backend.reject_if_unavailable(caller, reply):
            return
        header = self._backend.header()

        def done(granted: int | KvError) -> None:
            if isinstance(granted, KvError):
                reply(granted)
            else:
                reply(t.LeaseKeepAliveResponse(header, request.ID, granted))

        timeout = caller.timeout_seconds
        leases = self.manager

        def admit() -> None:
            self._call_leader(
                request,
                caller,
                done,
                lambda user, then: leases.keep_alive(request.ID, then, timeout, user),
            )

        authorizer = self._backend.authorizer
        if not (authorizer.revocations.pending and self._backend.machine.auth.enabled):
            admit()
            return

        # Admission would wait for this member to catch up, perhaps behind a large command. Let the
        # leader verify instead that this member's users and permissions are current.
        def verified(result: int | KvError) -> None:
            if isinstance(result, KvError) and result in STALE:
                admit()
            else:
                done(result)

        try:
            identity = authorizer.authorize(request, caller)
        except KvError:
            admit()
        else:
            leases.keep_alive(request.ID, verified, timeout, identity, is_strict=True)

    def lease_time_to_live(
        self,
        request: t.LeaseTimeToLiveRequest,
        caller: CallContext,
        reply: Reply[t.LeaseTimeToLiveResponse],
    ) -> None:
        """Get a lease's remaining TTL, which is -1 if the lease does not exist."""
        if self._backend.reject_if_unavailable(caller, reply):
            return

        def done(left: TimeLeft) -> None:
            response = t.LeaseTimeToLiveResponse(
                self._backend.header(),
                request.ID,
                left.remaining_seconds,
                left.granted_seconds,
                left.keys,
            )
            reply(response)

        timeout = caller.timeout_seconds
        leases = self.manager
        self._call_leader(
            request,
            caller,
            forward_errors(done, reply),
            lambda user, then: leases.time_to_live(
                request.ID, keys=request.keys, reply=then, timeout_seconds=timeout, identity=user
            ),
        )

    def lease_leases(
        self,
        request: t.LeaseLeasesRequest,
        caller: CallContext,
        reply: Reply[t.LeaseLeasesResponse],
    ) -> None:
        """List leases, soonest expiry first. Without a leader, list the locally known ones."""
        if self._backend.reject_if_unavailable(caller, reply):
            return
        leases = self.manager
        seconds = caller.timeout_seconds
        timeout = LIST_SECONDS_MAX if seconds is None else min(seconds / 2, LIST_SECONDS_MAX)

        def done(ids: Sequence[int]) -> None:
            statuses = [t.LeaseStatus(lease) for lease in ids]
            reply(t.LeaseLeasesResponse(self._backend.header(), statuses))

        def send(identity: Identity, then: Reply[Sequence[int]]) -> None:
            def received(ids: Sequence[int] | KvError) -> None:
                if isinstance(ids, KvError) and ids.code in NO_RESPONSE_CODES:
                    leases.leases_here(then, identity)
                else:
                    then(ids)

            if self._backend.driver.is_leaderless:
                leases.leases_here(then, identity)
            else:
                leases.leases(received, timeout, identity)

        self._call_leader(request, caller, forward_errors(done, reply), send)

    def _call_leader(
        self,
        request: t.Record,
        caller: CallContext,
        reply: Reply[Any],
        send: Callable[[Identity, Callable[[Any], None]], None],
    ) -> None:
        """Send a request to the leader as the caller's user.

        If the leader has applied an auth change that this member has not, catch up, authorize the
        caller again and retry.
        """

        def responded(result: Any) -> None:
            if isinstance(result, KvError) and result in STALE:
                deadline = self._backend.deadline(caller)
                self._backend.authorizer.recheck(
                    result, request, caller, deadline, reply, lambda user: send(user, reply)
                )
            else:
                reply(result)

        if self._backend.machine.auth.enabled:
            self._backend.admit(request, caller, reply, lambda identity: send(identity, responded))
        else:
            send(ANONYMOUS, responded)
