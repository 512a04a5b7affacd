"""The Election service: Campaign, Proclaim, Leader, Observe, Resign."""

from collections.abc import AsyncGenerator, Callable

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, forward_errors, nothing
from kvstore.member.rpc.election_observe import observe
from kvstore.member.rpc.kv import KvHandlers
from kvstore.member.rpc.lease import LeaseHandlers
from kvstore.member.rpc.lock_waiters import (
    LEASE_SECONDS,
    Candidate,
    FirstPlace,
    LockWaiters,
    created_at,
    first_of,
    on_success,
)
from kvstore.member.rpc.policy.write_guard import ElectionContext


class ElectionHandlers:
    """Handlers for the Election service. The oldest key under a name is its leader."""

    def __init__(
        self, backend: Backend, kv: KvHandlers, lease: LeaseHandlers, waiters: LockWaiters
    ) -> None:
        self._backend = backend
        self._kv = kv
        self._lease = lease
        self._waiters = waiters

    def campaign(
        self, request: t.CampaignRequest, caller: CallContext, reply: Reply[t.CampaignResponse]
    ) -> Callable[[], None]:
        """Wait to be elected. Campaigning again with the same lease updates the value.

        Returns:
            A callback to call if the client disconnects first, which withdraws the candidate.
        """

        def done(result: FirstPlace) -> None:
            leader = t.LeaderKey(request.name, result.key, result.revision, result.lease)
            reply(t.CampaignResponse(result.entered, leader))

        if self._backend.reject_if_unavailable(caller, reply):
            return nothing
        candidate = Candidate(
            self._waiters,
            request.name,
            request.lease,
            request.value,
            ErrorKind.ELECTION_NOT_LEADER,
            ElectionContext.of(caller),
            forward_errors(done, reply),
        )
        return self._waiters.begin("Campaign", candidate, caller.timeout_seconds)

    def proclaim(
        self, request: t.ProclaimRequest, caller: CallContext, reply: Reply[t.ProclaimResponse]
    ) -> None:
        """Update the leader's value if ``request.leader`` is still the leader."""
        leader = request.leader
        if self._backend.reject_if_unavailable(caller, reply):
            return
        if leader is None:
            reply(ErrorKind.ELECTION_LEADER_MISSING.error())
            return

        def done(result: t.TxnResponse) -> None:
            if result.succeeded:
                reply(t.ProclaimResponse(result.header))
            else:
                reply(ErrorKind.ELECTION_NOT_LEADER.error())

        def put(lease: int) -> None:
            operation = t.RequestOp(request_put=t.PutRequest(leader.key, request.value, lease))
            compare = created_at(leader.key, leader.rev)
            txn = t.TxnRequest(compare=[compare], success=[operation])
            self._kv.txn(txn, ElectionContext.of(caller), on_success(done, reply))

        if leader.lease:
            put(leader.lease)
        else:
            granted = on_success(lambda lease: put(lease.ID), reply)
            self._lease.lease_grant(t.LeaseGrantRequest(LEASE_SECONDS), caller, granted)

    def leader(
        self, request: t.LeaderRequest, caller: CallContext, reply: Reply[t.LeaderResponse]
    ) -> None:
        """Get the current leader and its value."""

        def done(result: t.RangeResponse) -> None:
            if result.kvs:
                reply(t.LeaderResponse(result.header, result.kvs[0]))
            else:
                reply(ErrorKind.ELECTION_NO_LEADER.error())

        if not self._backend.reject_if_unavailable(caller, reply):
            self._kv.range(first_of(request.name), caller, on_success(done, reply))

    def resign(
        self, request: t.ResignRequest, caller: CallContext, reply: Reply[t.ResignResponse]
    ) -> None:
        """Step down. This has no effect if ``request.leader`` is no longer the leader."""
        leader = request.leader
        if self._backend.reject_if_unavailable(caller, reply):
            return
        if leader is None:
            reply(ErrorKind.ELECTION_LEADER_MISSING.error())
            return
        done = on_success(lambda result: reply(t.ResignResponse(result.header)), reply)
        operation = t.RequestOp(request_delete_range=t.DeleteRangeRequest(leader.key))
        compare = created_at(leader.key, leader.rev)
        step_down = t.TxnRequest(compare=[compare], success=[operation])
        self._kv.txn(step_down, caller, done)

    def observe(
        self, request: t.LeaderRequest, caller: CallContext
    ) -> AsyncGenerator[t.LeaderResponse]:
        """Stream the current leader, then every change in order.

        Raises:
            KvError: There are too many watch streams, permission is denied, quorum is lost or this
                member is shutting down.
        """
        return observe(self._waiters, request.name, caller)
