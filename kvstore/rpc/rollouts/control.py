"""Starting, advancing and ending rollouts. Each is one transaction on the rollout's record."""

import re
from functools import partial
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.auth.identity import SYSTEM, Identity, delegated
from kvstore.commands import Kind
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.mvcc.validation import check_txn, request_cost
from kvstore.policy.checker import ViolationError
from kvstore.rpc.authorization import STALE
from kvstore.rpc.context import CallContext
from kvstore.rpc.kv import KvHandlers
from kvstore.rpc.policies import PolicyHandlers
from kvstore.rpc.request_size import ENVELOPE_BYTES, too_large, txn_bytes
from kvstore.rpc.rollouts import transactions
from kvstore.rpc.rollouts.access import SystemAccess
from kvstore.rpc.rollouts.records import (
    DRIVERS,
    RESULTS,
    ROLLOUTS,
    StoredRollout,
    rollout_in,
    stray_key,
    text_of,
)
from kvstore.rpc.rollouts.status import StatusReader
from kvstore.rpc.waiter import call_async
from kvstore.rpc.write_guard import values_to_validate

ATTEMPTS_MAX: Final = 8
"""How often to read the record again after a concurrent update."""
STEPS_MAX: Final = 100

_TOKEN: Final = re.compile(r"[0-9a-f]{8,32}")
_NOT_AUTHORIZED: Final = (*STALE, ErrorKind.PERMISSION_DENIED.error())
"""The backend retries a stale write as the caller, who has no permission on reserved keys."""
_ENDINGS: Final = {
    t.RolloutAction.ROLL_BACK: t.RolloutState.ROLLED_BACK,
    t.RolloutAction.ABORT: t.RolloutState.ABORTED,
}


class RolloutControl:
    """Changes rollouts for callers who may write their prefixes.

    Every coroutine raises ``KvError`` if it fails.
    """

    def __init__(self, access: SystemAccess, kv: KvHandlers, policies: PolicyHandlers) -> None:
        self._access = access
        self._kv = kv
        self._policies = policies

    async def status(
        self, request: t.RolloutStatusRequest, caller: CallContext
    ) -> t.RolloutStatusResponse:
        """List instances and rollouts, after ending the rollouts that have a conflict."""
        identity = await self._admit(request, caller)
        await self._in_progress(request.prefix)
        return await StatusReader(self._access, identity).status(request)

    async def start(
        self, request: t.RolloutStartRequest, caller: CallContext
    ) -> t.RolloutStartResponse:
        """Check a change as its final transaction will be checked, and store the rollout."""
        for _ in range(ATTEMPTS_MAX):
            identity = await self._admit(request, caller)
            rollout = _new_rollout(request.rollout, identity.name, caller)
            self._check_size(rollout)
            revision = self._access.store.revision
            for stored in await self._in_progress(rollout.prefix):
                if (stored.rollout.prefix, stored.rollout.id) != (rollout.prefix, rollout.id):
                    raise KvError(
                        Code.FAILED_PRECONDITION,
                        f"a rollout of {text_of(stored.rollout.prefix)} is in progress; "
                        "wait for it, or use 'kvstore rollout resume' or 'kvstore rollout abort'",
                    )
                return t.RolloutStartResponse(*self._described(stored, identity))
            for change in rollout.changes:
                if transactions.has_changed(self._access.store, change):
                    message = f"{text_of(change.key)} changed since the plan was made; plan again"
                    raise KvError(Code.ABORTED, message)
            await self._check_policies(rollout.changes, caller)
            if request.dry_run:
                return t.RolloutStartResponse(self._access.backend.header())
            if await self._write(transactions.start(rollout, revision), caller, identity):
                return t.RolloutStartResponse(*self._described(self._find(rollout), identity))
        raise _contended()

    async def update(
        self, request: t.RolloutUpdateRequest, caller: CallContext
    ) -> t.RolloutUpdateResponse:
        """Act on a rollout, unless it has ended or a conflicting write ends it now."""
        if request.action != t.RolloutAction.ABORT and not _TOKEN.fullmatch(request.driver):
            raise KvError(Code.INVALID_ARGUMENT, "driver must be 8 to 32 hexadecimal digits")
        for _ in range(ATTEMPTS_MAX):
            identity = await self._admit(request, caller)
            stored = self._find(request)
            if stored.rollout.in_progress and stored.conflict(self._access.store):
                await self.end_conflicted(stored)
                continue
            if not stored.rollout.in_progress or await self._act(stored, request, caller, identity):
                return self._result(stored, request, identity)
        raise _contended()

    async def end_conflicted(self, stored: StoredRollout) -> None:
        """Abort a rollout if another write has changed one of its keys."""
        store = self._access.store
        if stored.is_current(store) and (reason := stored.conflict(store)):
            await self._end(stored, _ended(stored, t.RolloutState.ABORTED, reason), [], SYSTEM)

    async def _admit(self, request: t.Record, caller: CallContext) -> Identity:
        identity = await self._access.admit_current(request, caller)
        revision = self._access.backend.machine.auth.revision
        await self._access.require_support()
        return Identity(identity.user, revision)

    async def _in_progress(self, prefix: bytes) -> list[StoredRollout]:
        for stored in await self._access.rollouts(ROLLOUTS, [prefix]):
            await self.end_conflicted(stored)
        return await self._access.rollouts(ROLLOUTS, [prefix])

    def _find(self, wanted: t.Rollout | t.RolloutUpdateRequest) -> StoredRollout:
        for namespace in (ROLLOUTS, RESULTS):
            stored = rollout_in(self._access.store.get(namespace + wanted.prefix), namespace)
            if stored is not None and stored.rollout.id == wanted.id:
                return stored
        message = f"this rollout of {text_of(wanted.prefix)} has ended, or never existed"
        raise KvError(Code.FAILED_PRECONDITION, f"{message}; see 'kvstore rollout status'")

    def _result(
        self, before: StoredRollout, request: t.RolloutUpdateRequest, identity: Identity
    ) -> t.RolloutUpdateResponse:
        try:
            stored = self._find(request)
        except KvError:
            if request.action not in _ENDINGS:
                raise
            # There was no space to record the result.
            ended = _ended(before, _ENDINGS[request.action], request.reason, request.rejection)
            stored = before._replace(rollout=ended)
        return t.RolloutUpdateResponse(*self._described(stored, identity))

    def _described(
        self, stored: StoredRollout, identity: Identity
    ) -> tuple[t.ResponseHeader, t.Rollout]:
        return self._access.backend.header(), StatusReader(self._access, identity).describe(stored)

    async def _act(
        self,
        stored: StoredRollout,
        request: t.RolloutUpdateRequest,
        caller: CallContext,
        identity: Identity,
    ) -> bool:
        """Perform an action, and return False if the record changed in the meantime."""
        access, action, rollout = self._access, request.action, stored.rollout
        key = DRIVERS + rollout.prefix
        driver = access.store.get(key)
        guards = [transactions.unchanged(key, 0 if driver is None else driver.mod_revision)]
        if action == t.RolloutAction.ABORT:
            guards = []
        elif driver is not None and driver.value != request.driver.encode():
            raise ErrorKind.ROLLOUT_DRIVEN.error()
        if action in _ENDINGS:
            result = _ended(stored, _ENDINGS[action], request.reason, request.rejection)
            return await self._end(stored, result, guards, identity)
        if action == t.RolloutAction.COMMIT:
            return await self._commit(stored, guards, caller, identity)
        if action == t.RolloutAction.STEP:
            rollout = msgspec.structs.replace(rollout, step=request.step, canaries=request.canaries)
            if not 1 <= rollout.step <= len(rollout.steps):
                raise KvError(Code.INVALID_ARGUMENT, f"step must be 1 to {len(rollout.steps)}")
            operation = transactions.put_record(ROLLOUTS, rollout)
        elif action == t.RolloutAction.PAUSE:
            operation = transactions.delete(key)
        elif action != t.RolloutAction.DRIVE:
            raise KvError(Code.INVALID_ARGUMENT, f"unknown rollout action {action}")
        elif driver is not None and await access.renew(driver.lease, t.DRIVER_TTL_SECONDS):
            return True
        else:
            lease = await access.grant(t.DRIVER_TTL_SECONDS)
            operation = t.RequestOp(request_put=t.PutRequest(key, request.driver.encode(), lease))
        txn = t.TxnRequest([transactions.is_current(stored), *guards], [operation])
        self._check_bytes(txn)
        return await self._write(txn, _without_message(caller), identity)

    async def _commit(
        self,
        stored: StoredRollout,
        guards: list[t.Compare],
        caller: CallContext,
        identity: Identity,
    ) -> bool:
        rollout = stored.rollout
        changes = transactions.with_candidates(self._access.store, rollout.changes)
        caller = msgspec.structs.replace(caller, message=rollout.message, commit=rollout.commit)
        # Policies and other keys may have changed since the start.
        await self._check_policies(changes, caller)
        return await self._write(transactions.commit(stored, changes, guards), caller, identity)

    async def _end(
        self, stored: StoredRollout, result: t.Rollout, guards: list[t.Compare], identity: Identity
    ) -> bool:
        conditions = [transactions.is_current(stored), *guards]
        removal = transactions.removal(stored.rollout)
        txn = t.TxnRequest(conditions, [*removal, transactions.put_result(result)])
        self._check_bytes(t.TxnRequest(success=txn.success[-1:]))
        author = identity if identity is SYSTEM else delegated(identity)
        try:
            response = await self._access.propose(Kind.TXN, txn, author)
        except KvError as error:
            if self._is_outdated(identity, error):
                return False
            if error != ErrorKind.NO_SPACE.error():
                raise
            # Canaries must get the stable values back even if the result cannot be recorded.
            response = await self._access.propose(
                Kind.TXN, t.TxnRequest(conditions, removal), author
            )
        return bool(response.succeeded)

    async def _write(self, txn: t.TxnRequest, caller: CallContext, identity: Identity) -> bool:
        write = partial(self._kv.write, Kind.TXN, txn, request_cost(txn), caller)
        try:
            response = await self._access.outcome(lambda reply: write(reply, delegated(identity)))
        except KvError as error:
            if self._is_outdated(identity, error):
                return False
            raise
        return bool(response.succeeded)

    def _is_outdated(self, identity: Identity, error: KvError) -> bool:
        """Return whether a write had no effect, and must be authorized again as users changed."""
        revision = self._access.backend.machine.auth.revision
        return identity is not SYSTEM and identity.revision != revision and error in _NOT_AUTHORIZED

    def _check_size(self, rollout: t.Rollout) -> None:
        """Check that the change would be accepted as one ordinary transaction."""
        txn = transactions.plain(rollout.changes)
        ops_max = self._access.backend.config.max_txn_ops
        if len(txn.success) > ops_max:
            error = ErrorKind.TOO_MANY_OPS.error()
            error.hint = (
                f"a rollout is one transaction, and --max-txn-ops allows {ops_max} keys, not "
                f"{len(txn.success)}; roll the change out in parts"
            )
            raise error
        check_txn(txn, ops_max)
        self._check_bytes(txn)

    def _check_bytes(self, txn: t.TxnRequest) -> None:
        size, limit = txn_bytes(txn), self._access.backend.config.max_request_bytes
        if size + ENVELOPE_BYTES > limit:
            raise too_large(size, limit)

    async def _check_policies(self, changes: list[t.RolloutChange], caller: CallContext) -> None:
        txn = transactions.plain(changes)
        request = t.PolicyValidateRequest(
            [op.request_put for op in txn.success if op.request_put is not None],
            [op.request_delete_range for op in txn.success if op.request_delete_range is not None],
            whole=True,
        )
        # This checks messages and quotas.
        values_to_validate(
            self._access.backend.machine.policies, [*request.puts, *request.deletes], caller
        )
        response = await call_async(self._policies.policy_validate, request, caller)
        if response.violations:
            raise ViolationError(response.violations)


def _new_rollout(given: t.Rollout | None, user: str, caller: CallContext) -> t.Rollout:
    """Return the fields of a rollout that its client chooses, with its author."""
    given = given or t.Rollout()
    problem = ""
    if not _TOKEN.fullmatch(given.id):
        problem = "id must be 8 to 32 hexadecimal digits"
    elif not given.changes or len({change.key for change in given.changes}) < len(given.changes):
        problem = "a rollout must change at least one key, and each key only once"
    elif (key := stray_key(given)) is not None:
        problem = f"{text_of(key)} is empty, reserved, or not under {text_of(given.prefix)}"
    elif len(given.steps) > STEPS_MAX or min(given.bake_ms, given.timeout_ms - 1) < 0:
        problem = f"a rollout needs a positive timeout, and at most {STEPS_MAX} steps"
    if problem := problem or t.steps_problem(given.steps):
        raise KvError(Code.INVALID_ARGUMENT, problem)
    return t.Rollout(
        given.prefix,
        given.id,
        given.changes,
        given.steps,
        given.bake_ms,
        given.timeout_ms,
        given.has_check,
        user,
        caller.message,
        caller.commit,
    )


def _ended(
    stored: StoredRollout,
    state: t.RolloutState,
    reason: str,
    rejection: t.InstanceReport | None = None,
) -> t.Rollout:
    reason = reason[: t.REASON_LENGTH_MAX]
    return msgspec.structs.replace(stored.rollout, state=state, reason=reason, rejection=rejection)


def _without_message(caller: CallContext) -> CallContext:
    return msgspec.structs.replace(caller, message="", commit="")


def _contended() -> KvError:
    return KvError(Code.ABORTED, "too many concurrent updates to rollouts", retryable=True)
