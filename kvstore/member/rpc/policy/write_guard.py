"""Enforcement of prefix policies on writes, between authorization and proposal.

Each command carries the policy revision that it was validated against. The state machine rejects it
if its policies have changed since, and it is then validated and proposed again.
"""

import asyncio
import re
from collections.abc import Iterable
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from kvstore import types as t
from kvstore.documents.keys import is_lock_key
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.backend import ADMISSIONS_MAX, Backend, PendingProposal
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.fairness.scheduler import Call
from kvstore.member.rpc.ownership.limits import check_new_locks
from kvstore.member.rpc.policy.prefix_quota import PrefixQuotaError, quota_exceeded
from kvstore.member.rpc.policy.rollout_rules import check_rollout_rules
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.checker import Checker, Value, ViolationError, checks_values, key_text
from kvstore.store.apply.policies import changed_since, is_affected
from kvstore.store.auth.identity import Identity
from kvstore.store.commands import NO_METADATA, Body, Kind, WriteMetadata
from kvstore.store.mvcc.hints import hint_bytes
from kvstore.store.mvcc.revision_log import is_free_lock
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.validation import request_cost
from kvstore.store.mvcc.value_types import current_hint
from kvstore.types.prefixes import GATEWAY, GATEWAYS

type _Operation = t.PutRequest | t.DeleteRangeRequest
"""Running gateways publish their status here, without messages."""
_GENERATED_LEASE: Final = re.compile(rb"[0-9a-f]{8,16}")


class ElectionContext(CallContext, frozen=True, gc=False):
    """A call that the Election service makes for a client, whose value no policy restricts."""

    @classmethod
    def of(cls, caller: CallContext) -> ElectionContext:
        """Mark a client's call."""
        return cls(*msgspec.structs.astuple(caller))


class WriteGuard:
    """Checks puts, deletes and transactions against the policies, and proposes them."""

    def __init__(self, backend: Backend, checker: Checker, tasks: Tasks) -> None:
        self._backend = backend
        self._applier = backend.applier
        self._checker = checker
        self._tasks = tasks
        self._unattributed = NO_METADATA
        """The metadata for writes without a message, shared so that they form runs cheaply."""
        backend.on_policy_changed = self._retry

    def write(
        self,
        kind: Kind,
        request: Body,
        caller: CallContext,
        reply: Reply[Any],
        identity: Identity,
        deadline: float = 0.0,
    ) -> None:
        """Propose an authorized write if the policies allow it, or reply with the reason."""
        policies = self._applier.machine.policies
        if caller.message or caller.commit or caller.hints:
            metadata = WriteMetadata(policies.revision, caller.message, caller.commit, caller.hints)
        else:
            metadata = self._unattributed
            if metadata.policy_revision != policies.revision:
                metadata = self._unattributed = WriteMetadata(policies.revision)
        needs_root = False
        if policies.requires_rollouts or caller.emergency:
            try:
                needs_root = check_rollout_rules(self._applier.machine, request, caller, identity)
            except KvError as error:
                deadline = deadline or self._backend.deadline(caller)
                self._reject(
                    _Write(kind, request, caller, reply, identity, deadline, metadata), error
                )
                return
        if needs_root or (
            (
                type(request) is not t.PutRequest
                # ``real_key``, inlined because every put comes here once a policy exists.
                or policies.match(request.key.removeprefix(t.CANDIDATES_PREFIX)) is not None
            )
            and len(policies)
        ):
            deadline = deadline or self._backend.deadline(caller)
            write = _Write(kind, request, caller, reply, identity, deadline, metadata, needs_root)
            self._check(write)
        else:
            self._backend.propose(
                kind,
                request,
                caller,
                reply,
                identity=identity,
                metadata=metadata,
                deadline=deadline,
            )

    def _retry(self, write: PendingProposal | _Write) -> None:
        """Start over with the current policies, within the write's original deadline."""
        if self._backend.loop.time() >= write.deadline:
            self._time_out(write)
        else:
            self.write(
                write.kind, write.body, write.caller, write.reply, write.identity, write.deadline
            )

    def _check(self, write: _Write) -> None:
        store = self._applier.machine.store
        try:
            operations, queued = _operations(store, write.body, write.caller)
            team = self._applier.machine.auth.team_of_user(write.identity.user)
            values = values_to_validate(store, operations, write.caller, in_team=bool(team))
            if team:
                _check_queue_space(store, queued)
                puts = [each for each in operations if isinstance(each, t.PutRequest)]
                check_new_locks(store, team, [*queued, *puts])
        except KvError as error:
            self._reject(write, error)
            return
        if not values:
            self._propose(write)
        elif not self._backend.reject_if_unavailable(write.caller, write.reply):
            if isinstance(write.reply, Call):
                write.reply.pause()
            self._tasks.start(self._validate(write, values), partial(self._conclude, write))

    async def _validate(self, write: _Write, values: list[Value]) -> list[t.Violation]:
        client = (write.identity.user, write.caller.address, values[0].policy.prefix)
        try:
            async with asyncio.timeout_at(write.deadline):
                return await self._checker.check_values(client, values)
        except TimeoutError:
            error = ErrorKind.TIMEOUT.error()
            error.hint = "the write was not applied: it was still waiting for validation"
            raise self._backend.error_for(write.caller, 0.0, error) from None

    def _conclude(self, write: _Write, result: list[t.Violation] | KvError) -> None:
        if isinstance(result, KvError):
            write.reply(result)
        elif result:
            self._reject(write, ViolationError(result))
        elif isinstance(write.reply, Call):
            write.reply.resume(partial(self._propose, write), write.deadline)
        else:
            self._propose(write)

    def _propose(self, write: _Write) -> None:
        self._backend.propose(
            write.kind,
            write.body,
            write.caller,
            write.reply,
            identity=write.identity,
            # Admitting the caller again would not check the root role again.
            admissions_left=0 if write.needs_root else ADMISSIONS_MAX,
            metadata=write.metadata,
            deadline=write.deadline,
        )

    def _reject(self, write: _Write, rejection: KvError) -> None:
        """Reject a write after catching up, since the policy may just have been relaxed."""

        def current() -> None:
            changed = changed_since(self._applier.machine.policies, write.metadata.policy_revision)
            if is_affected(write.body, changed):
                self._retry(write)
                return
            if isinstance(rejection, PrefixQuotaError):
                self._backend.prefix_quotas.record_rejection(rejection.policy, rejection.cost_bytes)
            write.reply(rejection)

        self._backend.read(write.caller, write.reply, current)

    def _time_out(self, write: PendingProposal | _Write) -> None:
        error = ErrorKind.TIMEOUT.error()
        write.reply(self._backend.error_for(write.caller, write.deadline, error))


class _Write(NamedTuple):
    """An authorized write, with the metadata of the policies that it is checked against."""

    kind: Kind
    body: Body
    caller: CallContext
    reply: Reply[Any]
    identity: Identity
    deadline: float
    metadata: WriteMetadata
    needs_root: bool = False


def _operations(
    store: Store, request: Body, caller: CallContext
) -> tuple[list[_Operation], list[t.PutRequest]]:
    """Return the writes of all branches, and apart from them the puts of locks and elections.

    Those are exempt from a policy's rules. Most clients implement locks with transactions, so those
    are recognized too, but only the Election service can store a value in such a key.
    """
    operations: list[_Operation] = []
    queued: list[t.PutRequest] = []
    if isinstance(request, t.PutRequest):
        operations.append(_with_kept_value(store, request))
    elif isinstance(request, t.DeleteRangeRequest) and not _releases_lock(store, request):
        operations.append(request)
    pending = [request] if isinstance(request, t.TxnRequest) else []
    while pending:
        txn = pending.pop()
        guarded = {each.key for each in txn.compare if each.target == t.CompareTarget.CREATE}
        # Without compares, the failure branch cannot run. Dry runs probe permissions with it.
        for operation in (*txn.success, *(txn.failure if txn.compare else ())):
            put, delete = operation.request_put, operation.request_delete_range
            if put is not None and put.key in guarded and _joins_queue(store, put, caller):
                queued.append(put)
            elif put is not None:
                operations.append(_with_kept_value(store, put))
            if delete is not None and not _releases_lock(store, delete):
                operations.append(delete)
            if operation.request_txn is not None:
                pending.append(operation.request_txn)
    return operations, queued


def _check_queue_space(store: Store, puts: list[t.PutRequest]) -> None:
    """Count a team's elections against its quotas. A full one stops no job that needs a lock."""
    policies, cost = store.policies, 0
    for put in puts:
        if is_free_lock(put.key, put.value, put.lease) and not put.ignore_value:
            continue
        cost += request_cost(put)
        if full := policies.over_quota(put.key, cost):
            raise quota_exceeded(policies, full, put.key, cost, in_team=True)


def _joins_queue(store: Store, put: t.PutRequest, caller: CallContext) -> bool:
    """Return whether a put writes the key of a lock or election, and replaces no other key."""
    has_value = bool(put.value) or put.ignore_value
    if not is_lock_key(put.key, put.lease) or (has_value and type(caller) is not ElectionContext):
        return False
    record = store.get(put.key)
    return record is None or is_lock_key(record.key, record.lease)


def _with_kept_value(store: Store, put: t.PutRequest) -> t.PutRequest:
    """Return a put with the value that it keeps, if that value was exempt from validation.

    Otherwise, removing its lease would turn an election's key into an ordinary one.
    """
    if not put.ignore_value or not _GENERATED_LEASE.fullmatch(put.key.rpartition(b"/")[2]):
        return put
    record = store.get(put.key)
    if record is not None and not is_lock_key(record.key, record.lease):
        return put
    return t.PutRequest(put.key, b"" if record is None else record.value)


def _releases_lock(store: Store, delete: t.DeleteRangeRequest) -> bool:
    if delete.range_end:
        return False
    record = store.get(delete.key)
    if record is None:
        # The lock has expired, or this member has not applied its key yet.
        return _GENERATED_LEASE.fullmatch(delete.key.rpartition(b"/")[2]) is not None
    return is_lock_key(record.key, record.lease)


def values_to_validate(
    store: Store, operations: Iterable[_Operation], caller: CallContext, *, in_team: bool
) -> list[Value]:
    """Check messages and quotas, and return the values that need a schema or format check.

    Raises:
        KvError: MESSAGE_REQUIRED or PREFIX_QUOTA_EXCEEDED.
    """
    values: list[Value] = []
    policies, hints, cost = store.policies, dict(caller.hints), 0
    for operation in operations:
        if isinstance(operation, t.DeleteRangeRequest):
            if not caller.message:
                for each in policies.overlapping(operation.key, operation.range_end):
                    _allow_without_message(each)
            continue
        key = t.real_key(operation.key)
        policy = policies.rules(key)
        if policy is None or (policy.format and key.startswith(GATEWAYS)):
            continue
        if policy.require_message and not caller.message:
            _allow_without_message(policies.match(key) or policy)
        # Approximate: puts under other policies in the same transaction count too.
        cost += request_cost(operation) + (hint_bytes(hints[key]) if key in hints else 0)
        full = policies.over_quota(key, cost)
        if full is not None and not _may_revoke(store, operation):
            raise quota_exceeded(policies, full, key, cost, in_team=in_team)
        if checks_values(policy) and not operation.ignore_value:
            hint = hints.get(key, current_hint(store, key))
            values.append(Value(policy, key, operation.value, hint, stored_file(store, key)))
    return values


def _may_revoke(store: Store, put: t.PutRequest) -> bool:
    """Return whether a put may exceed a quota because it shortens a gateway document.

    A full quota must not keep a leaked credential valid. A document cannot shrink forever.
    """
    stored = store.get(put.key) if put.key.startswith(GATEWAY) else None
    return stored is not None and not put.ignore_value and len(put.value) < len(stored.value)


def stored_file(store: Store, key: bytes) -> bytes:
    """Return the file that is stored whole in a key, if any."""
    record = store.get(key) if key.endswith(b"/") else None
    return b"" if record is None else record.value


def _allow_without_message(policy: t.Policy) -> None:
    if policy.require_message:
        raise ErrorKind.MESSAGE_REQUIRED.detailed(
            f"say why you change keys under {key_text(policy.prefix)}"
        ).advise(", with -m, the X-Kvstore-Message header or message=")
