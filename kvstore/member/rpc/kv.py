"""The KV service: Range, Put, DeleteRange, Txn and Compact, and kvstore's Batch."""

import logging
from functools import partial
from typing import Any

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.maintenance.alarms import Alarms
from kvstore.member.node.maintenance.memory_sweeper import MemorySweeper
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.batches import checked_hints, operations_max
from kvstore.member.rpc.context import CallContext, Reply, forward_errors
from kvstore.member.rpc.credentials.issuers import KeysUnavailableError
from kvstore.member.rpc.ownership.guard import GUARDED, OwnershipGuard
from kvstore.member.rpc.policy.write_guard import WriteGuard
from kvstore.member.rpc.range_stream import RangeStreamer
from kvstore.member.rpc.request_size import (
    ENVELOPE_BYTES,
    put_bytes,
    too_large,
    txn_bytes,
)
from kvstore.store.auth.authorize import ANONYMOUS, Identity, authorize_get
from kvstore.store.commands import Body, Kind
from kvstore.store.mvcc.hints import hint_bytes
from kvstore.store.mvcc.txn import compare_and_set, failing, read_txn
from kvstore.store.mvcc.validation import (
    check_delete_range,
    check_put,
    check_range,
    check_txn,
    request_cost,
)

log = logging.getLogger("kvstore.service")

WARNING_INTERVAL_SECONDS = 10.0
"""The minimum interval between log messages about oversized requests."""


class KvHandlers:
    """Handlers for the KV service.

    Reads are linearizable by default. Writes are acknowledged once durable on a majority.
    """

    def __init__(
        self,
        backend: Backend,
        alarms: Alarms,
        memory: MemorySweeper,
        guard: WriteGuard,
        ownership: OwnershipGuard,
    ) -> None:
        self.ownership = ownership
        self._guard = guard
        self._backend = backend
        self._alarms = alarms
        self._memory = memory
        # Bound here to save an attribute lookup on every put and get.
        self._config = backend.config
        self._applier = backend.applier
        self._reads = backend.reads
        self._authorizer = backend.authorizer
        self._next_warning = 0.0
        self.range_stream = RangeStreamer(backend).stream

    def range(
        self, request: t.RangeRequest, caller: CallContext, reply: Reply[t.RangeResponse]
    ) -> None:
        """Read one key or a range of keys."""
        try:
            check_range(request)
        except KvError as error:
            reply(error)
            return
        if request.serializable:
            self._backend.admit(
                request, caller, reply, lambda _: self._range_here(request, caller, reply)
            )
        else:
            self._backend.read(caller, reply, lambda: self._range_here(request, caller, reply))

    def _range_here(self, request: t.RangeRequest, caller: CallContext, reply: Reply[Any]) -> None:
        machine = self._applier.machine
        store = machine.store
        identity = ANONYMOUS
        try:
            # Authorize against the state being read, not the state when the request arrived.
            if machine.auth.enabled:
                identity = self._backend.authorizer.authorize(request, caller)
            response = store.range_now(request)
        except KvError as error:
            reply(self._backend.with_compaction_hint(error))
            return
        if response is not None:
            response.header = self._backend.header()
            reply(response)
            return

        budget = self._backend.round_robin.new_budget()
        work = store.range(request, budget, self._config.response_bytes_max)
        self._backend.run_sliced(work, budget, reply, identity)

    def get(
        self,
        key: bytes,
        caller: CallContext,
        reply: Reply[t.RangeResponse],
        *,
        is_serializable: bool,
        is_heartbeat: bool = False,
    ) -> None:
        """Read one non-empty key. This is the common case of ``range``, in half the steps.

        A heartbeat's read waits even on a stalled member, which renews its lease in the meantime.
        """
        if not is_serializable:
            if self._backend.view.is_stalled and not is_heartbeat:
                # The general path rejects it.
                self.range(t.RangeRequest(key), caller, reply)
            elif self._backend.reject_if_unavailable(caller, reply):
                return
            elif self._reads.is_current():
                self._get_here(key, caller, reply)
            else:
                # ``Backend.read``, inlined to avoid creating closures for every get.
                deadline = self._backend.deadline(caller)
                self._reads.submit(partial(self._get_here, key, caller, reply, deadline), deadline)
        elif (
            self._applier.machine.auth.enabled
            or self._authorizer.revocations.pending
            or self._backend.view.is_stale
        ):
            request = t.RangeRequest(key, serializable=True)
            self._backend.admit(request, caller, reply, partial(self._serve_get, key, reply))
        else:
            self._get_here(key, caller, reply)

    def _get_here(
        self,
        key: bytes,
        caller: CallContext,
        reply: Reply[Any],
        deadline: float = 0.0,
        error: KvError | None = None,
    ) -> None:
        """Serve a get from the local store, unless the read barrier failed."""
        if error is not None:
            reply(self._backend.error_for(caller, deadline, error))
            return
        auth = self._applier.machine.auth
        if auth.enabled:
            try:
                authorize_get(auth, self._authorizer.identify(caller, auth.revision), key)
            except KeysUnavailableError:
                # The general path waits for the issuer's keys.
                self.range(t.RangeRequest(key), caller, reply)
                return
            except KvError as rejection:
                reply(rejection)
                return
        self._serve_get(key, reply)

    def _serve_get(self, key: bytes, reply: Reply[Any], _: Identity = ANONYMOUS) -> None:
        """Serve a get that was just authorized against the current state."""
        record = self._applier.machine.store.get(key)
        kvs = [] if record is None else [record]
        reply(t.RangeResponse(self._backend.header(), kvs, more=False, count=len(kvs)))

    def put(self, request: t.PutRequest, caller: CallContext, reply: Reply[t.PutResponse]) -> None:
        """Write one key."""
        try:
            bytes_max = check_put(request)
        except KvError as error:
            reply(error)
            return
        limit = self._config.max_request_bytes
        # Compute the exact size only when the upper bound exceeds the limit.
        if bytes_max > limit:
            size = put_bytes(request)
            if size + ENVELOPE_BYTES > limit:
                self._reject_oversized(size, reply)
                return
        if self._applier.machine.auth.enabled:
            # Not a closure, because its cells would slow down every put.
            if request.key.startswith(GUARDED):
                write = partial(self.write, Kind.PUT, request, bytes_max)
                then = partial(self.ownership.admit, request, caller, reply, write)
            else:
                then = partial(self.write, Kind.PUT, request, bytes_max, caller, reply)
            self._backend.admit(request, caller, reply, then)
        else:
            self.write(Kind.PUT, request, bytes_max, caller, reply, ANONYMOUS)

    def delete_range(
        self,
        request: t.DeleteRangeRequest,
        caller: CallContext,
        reply: Reply[t.DeleteRangeResponse],
    ) -> None:
        """Delete one key or a range of keys, as one revision."""
        try:
            check_delete_range(request)
        except KvError as error:
            reply(error)
            return
        size = len(request.key) + len(request.range_end)
        if size + ENVELOPE_BYTES > self._config.max_request_bytes:
            self._reject_oversized(size, reply)
        elif self._applier.machine.auth.enabled:
            write = partial(self._guard.write, Kind.DELETE_RANGE, request)
            then = partial(self.ownership.admit, request, caller, reply, write)
            self._backend.admit(request, caller, reply, then)
        else:
            self._guard.write(Kind.DELETE_RANGE, request, caller, reply, ANONYMOUS)

    def batch(
        self, request: t.BatchRequest, caller: CallContext, reply: Reply[t.TxnResponse]
    ) -> None:
        """Run a transaction that may be as large as a document, and set the hints of its keys."""
        txn = t.TxnRequest(request.compare, request.success, request.failure)
        try:
            ops_max = operations_max(txn, self._config.max_txn_ops)
            hints = checked_hints(request.hints, txn)
        except KvError as error:
            reply(error)
            return
        size = txn_bytes(txn) + sum([len(hint) for _, hint in hints])
        if size + ENVELOPE_BYTES > self._config.max_request_bytes:
            self._reject_oversized(size, reply)
        else:
            self.txn(txn, replace(caller, hints=hints), reply, ops_max)

    def txn(
        self,
        request: t.TxnRequest,
        caller: CallContext,
        reply: Reply[t.TxnResponse],
        ops_max: int = 0,
    ) -> None:
        """Evaluate the compares, then run one of two branches atomically."""
        ops_max = ops_max or self._config.max_txn_ops
        try:
            bytes_max = check_txn(request, ops_max)
        except KvError as error:
            if error == ErrorKind.TOO_MANY_OPS.error():
                error.hint = f"--max-txn-ops allows {ops_max}, including nested operations"
            reply(error)
            return
        limit = self._config.max_request_bytes
        if not bytes_max:
            # Read-only transactions are not replicated, so the transport's size limit suffices.
            if _all_serializable(request):
                self._backend.admit(
                    request, caller, reply, lambda _: self._txn_here(request, caller, reply)
                )
            else:
                self._backend.read(caller, reply, lambda: self._txn_here(request, caller, reply))
        # Compute the exact size only when the upper bound exceeds the limit.
        elif bytes_max > limit and (size := txn_bytes(request)) + ENVELOPE_BYTES > limit:
            self._reject_oversized(size, reply)
        elif self._failing(request, bytes_max) is not None:
            # A write whose compares fail does not need the log. Check them again after catching up
            # with all acknowledged writes.
            then = partial(self._serve_failing, request, bytes_max, caller, reply)
            self._backend.read(caller, reply, then)
        else:
            self._write_txn(request, bytes_max, caller, reply)

    def _failing(self, request: t.TxnRequest, bytes_max: int) -> t.TxnRequest | None:
        """Return the read-only failure branch if the compares currently fail, or None."""
        machine = self._applier.machine
        rest = failing(machine.store, request)
        if rest is not None and (machine.alarms or machine.would_exceed(bytes_max)):
            # The write path must reject it, whichever branch would run.
            return None
        return rest

    def _serve_failing(
        self,
        request: t.TxnRequest,
        bytes_max: int,
        caller: CallContext,
        reply: Reply[t.TxnResponse],
    ) -> None:
        rest = self._failing(request, bytes_max)
        if rest is None:
            self._write_txn(request, bytes_max, caller, reply)
        else:
            self._txn_here(rest, caller, reply, original=request)

    def _write_txn(
        self,
        request: t.TxnRequest,
        bytes_max: int,
        caller: CallContext,
        reply: Reply[t.TxnResponse],
    ) -> None:
        if self._applier.machine.auth.enabled:
            write = partial(self.write, Kind.TXN, request, bytes_max)
            then = partial(self.ownership.admit, request, caller, reply, write)
            self._backend.admit(request, caller, reply, then)
        else:
            self.write(Kind.TXN, request, bytes_max, caller, reply, ANONYMOUS)

    def _txn_here(
        self,
        request: t.TxnRequest,
        caller: CallContext,
        reply: Reply[Any],
        original: t.TxnRequest | None = None,
    ) -> None:
        """Serve a read-only transaction. Authorize ``original`` instead if it is given."""
        machine = self._applier.machine
        identity = ANONYMOUS
        if machine.auth.enabled:
            try:
                identity = self._backend.authorizer.authorize(original or request, caller)
            except KvError as error:
                reply(error)
                return
        response = compare_and_set(machine.store, machine.lessor, request)
        if response is not None:
            response.header = self._backend.header()
            reply(response)
            return
        budget = self._backend.round_robin.new_budget()
        work = read_txn(machine.store, request, budget, self._config.response_bytes_max)
        self._backend.run_sliced(work, budget, reply, identity)

    def _reject_oversized(self, size: int, reply: Reply[Any]) -> None:
        """Reject an oversized request, and log it because etcd clients do not show hints."""
        error = too_large(size, self._config.max_request_bytes)
        now = self._backend.loop.time()
        if now >= self._next_warning:
            self._next_warning = now + WARNING_INTERVAL_SECONDS
            log.warning("rejected a write: %s", error.hint)
        reply(error)

    def write(
        self,
        kind: Kind,
        request: Body,
        bytes_max: int,
        caller: CallContext,
        reply: Reply[Any],
        identity: Identity,
    ) -> None:
        """Propose an authorized write that can grow the store by up to ``bytes_max``.

        A write that would exceed the quota is rejected, and raises the cluster-wide NOSPACE alarm.
        """
        machine = self._applier.machine
        extra = sum([hint_bytes(hint) for _, hint in caller.hints]) if caller.hints else 0
        if machine.would_exceed(bytes_max + extra) and machine.would_exceed(
            request_cost(request) + extra
        ):
            self._alarms.raise_own(t.AlarmType.NOSPACE)
            reply(ErrorKind.NO_SPACE.error())
        elif machine.policies.revision or caller.message or caller.commit or extra:
            self._guard.write(kind, request, caller, reply, identity)
        else:
            self._backend.propose(kind, request, caller, reply, identity=identity)

    def compact(
        self, request: t.CompactionRequest, caller: CallContext, reply: Reply[t.CompactionResponse]
    ) -> None:
        """Discard the history before a revision. ``physical`` waits until the memory is freed."""

        def compacted(result: t.CompactionResponse) -> None:
            self._memory.when_swept(request.revision, lambda: reply(result))

        response = forward_errors(compacted, reply) if request.physical else reply
        self._backend.admit(
            request,
            caller,
            reply,
            lambda user: self._backend.propose(
                Kind.COMPACT, request, caller, response, identity=user
            ),
        )


def _all_serializable(request: t.TxnRequest) -> bool:
    """Return whether every operation is a serializable read.

    A transaction without operations still needs current data for its compares.
    """
    ops = (*request.success, *request.failure)
    return bool(ops) and all(
        op.request_range is not None and op.request_range.serializable for op in ops
    )
