"""The wait queue behind locks and elections.

Each candidate owns one key: the name, a slash and its lease ID in hexadecimal. The key with the
lowest create revision is first, and every other candidate watches the key just before its own. A
release therefore wakes exactly one waiter, in FIFO order.

::

    lock/694d8f5c2c1a   created at 12   is first
    lock/4d             created at 15   waits for lock/694d8f5c2c1a to go
    lock/51             created at 19   waits for lock/4d to go

Everything is built on ordinary RPCs with the caller's own token, so waiting requires read and write
permission on the keys.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

import msgspec

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.node.internal_proposals import InternalProposals
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, nothing
from kvstore.member.rpc.kv import KvHandlers
from kvstore.member.rpc.lease import LeaseHandlers
from kvstore.member.rpc.waiter import CancellableWait, call_async
from kvstore.member.rpc.watch import WatchHandlers
from kvstore.member.rpc.watch_reader import WatchReader
from kvstore.store.commands import Kind
from kvstore.util.cycles import copy_of
from kvstore.waiting import wait_done

WAITING_MAX: Final = 10_000
LEASE_SECONDS: Final = 60
"""The TTL of the lease granted when the caller provides none. It is not renewed."""
CLEANUP_SECONDS: Final = 1.0
"""How long an error may be delayed so that the caller's key is deleted first.

Otherwise a retry with the same lease would find the old key and lose it a moment later.
"""
STOP_SECONDS: Final = 1.0


class FirstPlace(msgspec.Struct, frozen=True):
    """The result for a candidate that reached the head of the queue: the holder or leader.

    ``header`` is the response header from reaching the head, and ``entered`` the one from joining
    the queue. ``revision`` is the key's create revision. It exceeds every earlier owner's, so it is
    a fencing token.
    """

    header: t.ResponseHeader
    entered: t.ResponseHeader
    key: bytes
    revision: int
    lease: int


def prefix_of(name: bytes) -> tuple[bytes, bytes]:
    """Return the key and range end that cover all candidates for a name."""
    return name + b"/", name + b"0"


def first_of(name: bytes, revision: int = 0) -> t.RangeRequest:
    """Build a request for the oldest key under a name, optionally at a past revision."""
    return t.RangeRequest(
        *prefix_of(name),
        limit=1,
        revision=revision,
        sort_order=t.SortOrder.ASCEND,
        sort_target=t.SortTarget.CREATE,
    )


def created_at(key: bytes, revision: int) -> t.Compare:
    """Build a compare on a key's create revision. Revision 0 tests that the key is absent."""
    return t.Compare(
        t.CompareResult.EQUAL, t.CompareTarget.CREATE, key=key, create_revision=revision
    )


def on_success(
    then: Callable[[Any], None], reply: Callable[[KvError], None]
) -> Callable[[Any], None]:
    """Return a callback that passes a response to ``then``, or a wrapped error to ``reply``."""
    return lambda result: reply(wrap_error(result)) if isinstance(result, KvError) else then(result)


def wrap_error(error: KvError) -> KvError:
    """Convert an inner call's error as etcd does: keep the message, with code Unknown.

    Only cancellation and deadline errors keep their codes.
    """
    if error.code in (Code.CANCELED, Code.DEADLINE_EXCEEDED, Code.UNKNOWN):
        return error
    if isinstance(error, UnknownOutcomeError):
        return UnknownOutcomeError(Code.UNKNOWN, error.message)
    return KvError(Code.UNKNOWN, error.message, retryable=error.retryable)


class Candidate:
    """One call that waits to reach the head of a queue. ``run`` replies exactly once.

    Args:
        name: The name of the lock or election.
        lease: The lease for its key, or 0 to grant a new one.
        value: The value for its key, or None to keep an existing value.
        lost: The error to report if its key is deleted while it waits.
        reply: Receives the ``FirstPlace`` or the error.
    """

    def __init__(
        self,
        waiters: LockWaiters,
        name: bytes,
        lease: int,
        value: bytes | None,
        lost: ErrorKind,
        caller: CallContext,
        reply: Reply[FirstPlace],
    ) -> None:
        self.wait = CancellableWait()
        self._waiters = waiters
        self._name = name
        self._lease = lease
        self._lease_is_own = lease == 0
        self._value = value
        self._lost = lost
        # The timeout applies to the whole wait, not to each step. Cleanup depends on the outcome of
        # a step, so a started step must finish.
        self._caller = msgspec.structs.replace(caller, timeout_seconds=None, has_leader=False)
        self._reply = reply
        self._has_replied = False
        self._key = b""
        self._revision = 0

    @property
    def is_entering(self) -> bool:
        """Whether the call still waits for this member to add it to the queue."""
        return not (self._revision or self._has_replied)

    async def run(self) -> None:
        """Wait to reach the head of the queue, and reply."""
        try:
            place = await self._become_first()
        except KvError as error:
            await self._leave(copy_of(error))
        else:
            self.respond(place)

    def respond(self, result: FirstPlace | KvError) -> None:
        """Reply to the caller, unless that has already happened."""
        if not self._has_replied:
            self._has_replied = True
            self._reply(result)

    # --- acquiring --------------------------------------------------------------------------------

    async def _become_first(self) -> FirstPlace:
        """Join the queue, and wait until no older key remains.

        Raises:
            KvError: The key could not be written, or the wait was aborted.
        """
        entered, first = await self._enter()
        header = entered
        while not first:
            self.wait.check()
            header, older = await self._find_predecessor()
            if not older:
                break
            await self._await_change(older, header.revision + 1)
        if self._lease_is_own:
            # No client knows this lease ID, so if the caller disconnected during the last step, the
            # lock could never be released.
            self.wait.check()
        return FirstPlace(header, entered, self._key, self._revision, self._lease)

    async def _enter(self) -> tuple[t.ResponseHeader, bool]:
        """Create the key unless it exists, and return the header and whether it is the oldest.

        One transaction does both, so an uncontended lock costs no more than a put.
        """
        if self._lease == 0:
            granted: t.LeaseGrantResponse = await call_async(
                self._waiters.lease.lease_grant, t.LeaseGrantRequest(LEASE_SECONDS), self._caller
            )
            self._lease = granted.ID
            self.wait.check()
        key = b"%b/%b" % (self._name, f"{self._lease:x}".encode())
        first = t.RequestOp(request_range=first_of(self._name))
        put = t.RequestOp(request_put=t.PutRequest(key, self._value or b"", self._lease))
        request = t.TxnRequest(
            compare=[created_at(key, 0)],
            success=[put, first],
            failure=[t.RequestOp(request_range=t.RangeRequest(key)), first],
        )
        response: t.TxnResponse = await call_async(self._waiters.kv.txn, request, self._caller)
        header = _header_of(response)
        self._key = key
        if response.succeeded:
            self._revision = header.revision
        else:
            present = _kvs_of(response, 0)[0]
            self._revision = present.create_revision
            if self._value is not None and present.value != self._value:
                await self._proclaim(self._value)
            self._check_lease()
        return header, _kvs_of(response, 1)[0].create_revision == self._revision

    async def _proclaim(self, value: bytes) -> None:
        put = t.RequestOp(request_put=t.PutRequest(self._key, value, self._lease))
        request = t.TxnRequest(compare=[created_at(self._key, self._revision)], success=[put])
        response: t.TxnResponse = await call_async(self._waiters.kv.txn, request, self._caller)
        if not response.succeeded:
            raise ErrorKind.ELECTION_NOT_LEADER.error()

    def _check_lease(self) -> None:
        """Check that the lease exists. A key rewritten without it survives but loses its place."""
        if not self._waiters.backend.machine.lessor.exists(t.LeaseId(self._lease)):
            raise self._lost.error()

    async def _find_predecessor(self) -> tuple[t.ResponseHeader, bytes]:
        """Return the header and the key just before ours, which is empty if we are first.

        Raises:
            KvError: Our key or lease is gone. We must not report success, because the next
                candidate may already be first.
        """
        older = t.RangeRequest(
            *prefix_of(self._name),
            limit=1,
            sort_order=t.SortOrder.DESCEND,
            sort_target=t.SortTarget.CREATE,
            keys_only=True,
            max_create_revision=self._revision - 1,
        )
        own = t.RangeRequest(self._key, keys_only=True)
        request = t.TxnRequest(
            success=[t.RequestOp(request_range=own), t.RequestOp(request_range=older)]
        )
        response: t.TxnResponse = await call_async(self._waiters.kv.txn, request, self._caller)
        present = _kvs_of(response, 0)
        if not present or present[0].create_revision != self._revision:
            self._key = b""
            raise self._lost.error()
        self._check_lease()
        predecessors = _kvs_of(response, 1)
        return _header_of(response), predecessors[0].key if predecessors else b""

    async def _await_change(self, older: bytes, revision: int) -> None:
        """Wait until our key or its predecessor is deleted, at or after a revision."""
        watches = [
            t.WatchCreateRequest(key, start_revision=revision, filters=[t.FilterType.NOPUT])
            for key in (older, self._key)
        ]
        reader = WatchReader(self._waiters.watch, self._caller, self.wait, watches)
        try:
            # If history was compacted in the meantime, the next read detects the deletion.
            await reader.next()
        finally:
            reader.close()

    # --- leaving ----------------------------------------------------------------------------------

    async def _leave(self, error: KvError) -> None:
        """Clean up and reply with the error, waiting at most ``CLEANUP_SECONDS`` to reply."""
        response = error if self.wait.has_raised(error) else wrap_error(error)
        if self._key and not isinstance(response, UnknownOutcomeError):
            # Our key was written, however briefly, so the error must not claim there was no effect.
            response = UnknownOutcomeError(response.code, _reword_after_write(response))
        timer = self._waiters.loop.call_later(CLEANUP_SECONDS, self.respond, response)
        await self._clean_up(lost=error == self._lost.error())
        timer.cancel()
        self.respond(response)

    async def _clean_up(self, *, lost: bool) -> None:
        """Remove the candidate's key, retrying for as long as this member runs.

        This uses the member's identity, because the caller's token may have expired.

        Args:
            lost: Whether the lease is gone, leaving the key without an owner. Otherwise a key that
                is first is kept until its lease expires: another call with the same lease, on any
                member, may have acquired the lock and must not lose it to this failure.
        """
        if self._lease_is_own:
            if self._lease == 0:
                return
            # No client knows this lease ID. Revoking it also fails any put still in flight.
            kind: Kind = Kind.LEASE_REVOKE
            body: t.LeaseRevokeRequest | t.TxnRequest = t.LeaseRevokeRequest(self._lease)
        # A key that requires a rollout has no lease, so it only shares this candidate's name.
        elif self._key and not self._waiters.backend.machine.policies.rollout_policy(self._key):
            kind, body = Kind.TXN, self._deletion(spare_first=not lost)
        else:
            return
        propose = self._waiters.proposals.propose
        while not self._waiters.closed:
            outcome = await propose(kind, body)
            if self._waiters.stopped or not isinstance(outcome, KvError):
                return
            if outcome.code != Code.UNAVAILABLE:
                return

    def _deletion(self, *, spare_first: bool) -> t.TxnRequest:
        own = [created_at(self._key, self._revision)]
        delete = [t.RequestOp(request_delete_range=t.DeleteRangeRequest(self._key))]
        if not spare_first:
            return t.TxnRequest(compare=own, success=delete)
        key, range_end = prefix_of(self._name)
        none_is_older = t.Compare(
            t.CompareResult.GREATER,
            t.CompareTarget.CREATE,
            key=key,
            range_end=range_end,
            create_revision=self._revision - 1,
        )
        nested = t.RequestOp(request_txn=t.TxnRequest(compare=own, success=delete))
        return t.TxnRequest(compare=[none_is_older], failure=[nested])


def _reword_after_write(error: KvError) -> str:
    """Reword an error that promises no side effects, now that a key has been written."""
    if ErrorKind.TOO_MANY_REQUESTS.matches(error):
        return "kvstore: too many waiters on this member"
    if ErrorKind.NO_LEADER.matches(error):
        return ErrorKind.TIMEOUT_LEADER_FAIL.message
    if ErrorKind.DISK_FULL.matches(error):
        return "kvstore: this member's disk filled up during the wait; use another member"
    if ErrorKind.NOT_CAUGHT_UP.matches(error):
        return "kvstore: this member fell behind during the wait; use another member"
    return error.message


def _header_of(response: t.TxnResponse) -> t.ResponseHeader:
    assert response.header is not None, "a response has a header"
    return response.header


def _kvs_of(response: t.TxnResponse, index: int) -> list[t.KeyValue]:
    ranged = response.responses[index].response_range
    assert ranged is not None, "a range operation has a range response"
    return ranged.kvs


class LockWaiters:
    """The registry of all lock and election waiters on this member."""

    def __init__(
        self,
        backend: Backend,
        kv: KvHandlers,
        lease: LeaseHandlers,
        watch: WatchHandlers,
        proposals: InternalProposals,
    ) -> None:
        self.backend = backend
        self.loop = backend.loop
        self.kv = kv
        self.lease = lease
        self.watch = watch
        self.proposals = proposals
        self._failed = backend.view.failed
        self.stopped = False
        self.closed = False
        """Whether this member has stopped proposing."""
        self.entry_timeouts = Counter[str]()
        """Calls that timed out before they joined their queue, by gRPC method.

        The metrics count these as failures, unlike the calls that time out behind a holder.
        """
        self._waits: dict[CancellableWait, None] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}

    def __len__(self) -> int:
        return len(self._waits)

    def register(self, wait: CancellableWait) -> None:
        """Register a waiter.

        Raises:
            KvError: This member is shutting down or has too many waiters. Nothing was done.
        """
        if self.stopped:
            raise ErrorKind.STOPPED.error()
        if len(self._waits) >= WAITING_MAX:
            raise ErrorKind.TOO_MANY_REQUESTS.error()
        self._waits[wait] = None

    def unregister(self, wait: CancellableWait) -> None:
        """Unregister a waiter."""
        self._waits.pop(wait, None)

    def begin(
        self, method: str, candidate: Candidate, timeout_seconds: float | None
    ) -> Callable[[], None]:
        """Start a task in which a candidate waits to reach the head of the queue.

        Args:
            method: The name of the gRPC method.
            candidate: The candidate, which replies to its own caller.
            timeout_seconds: The maximum wait, or None for no limit.

        Returns:
            A callback that cancels the wait. It is harmless after the reply.
        """
        wait = candidate.wait
        try:
            self.register(wait)
        except KvError as error:
            candidate.respond(error)
            return nothing
        task = self.loop.create_task(candidate.run())
        self._tasks[task] = None
        timer: asyncio.TimerHandle | None = None
        if timeout_seconds is not None:
            timer = self.loop.call_later(timeout_seconds, self._expire, method, candidate)

        def done(task: asyncio.Task[None]) -> None:
            del self._tasks[task]
            self.unregister(wait)
            if timer is not None:
                timer.cancel()

        task.add_done_callback(done)
        return lambda: wait.end(ErrorKind.CANCELED.error())

    def _expire(self, method: str, candidate: Candidate) -> None:
        self.entry_timeouts[method] += candidate.is_entering
        candidate.wait.end(ErrorKind.DEADLINE_EXCEEDED.error())

    async def stop(self) -> None:
        """End all waits at shutdown, and allow a short time to delete their keys."""
        self.stopped = True
        for wait in list(self._waits):
            wait.end(ErrorKind.STOPPED.error())
        tasks = list(self._tasks)
        if tasks and not self._failed.done():
            await wait_done(tasks, seconds=STOP_SECONDS)
        self.closed = True
