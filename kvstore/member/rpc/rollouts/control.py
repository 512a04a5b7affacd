"""Starting, advancing and ending rollouts. Each is one transaction on the rollout's record."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.table import ROLLOUT_KINDS
from kvstore.errors import Code, ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.rpc.batches import checked_hints, operations_max
from kvstore.member.rpc.context import CallContext, CommitContext, Reply
from kvstore.member.rpc.credentials.authorization import STALE, AuthorContext
from kvstore.member.rpc.kv import KvHandlers
from kvstore.member.rpc.ownership.limits import check_new_rollout
from kvstore.member.rpc.policy.handlers import PolicyHandlers
from kvstore.member.rpc.policy.prefix_quota import PrefixQuotaError
from kvstore.member.rpc.policy.write_guard import values_to_validate
from kvstore.member.rpc.read_set import ReadSet
from kvstore.member.rpc.readers.definitions import DefinitionIndex
from kvstore.member.rpc.readers.report_index import ReportIndex
from kvstore.member.rpc.records.rollouts import (
    CHECKS,
    DRIVERS,
    ENDINGS,
    RESULTS,
    ROLLOUTS,
    StoredRollout,
    encode,
    mod_revision,
    rollout_in,
    text_of,
)
from kvstore.member.rpc.request_size import ENVELOPE_BYTES, too_large, txn_bytes
from kvstore.member.rpc.rollouts import history, requirements, transactions
from kvstore.member.rpc.rollouts.authors import principal_of
from kvstore.member.rpc.rollouts.gateway_reports import GatewayReports
from kvstore.member.rpc.rollouts.routed import RoutedServices
from kvstore.member.rpc.rollouts.status import States, StatusReader
from kvstore.member.rpc.rollouts.untried_keys import UntriedKeys
from kvstore.member.rpc.rollouts.waits import Waits
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import call_async
from kvstore.schemas.checker import ViolationError
from kvstore.store.apply.conflicts import FORMAT_WITH_CONFLICT_RANGES
from kvstore.store.auth.authorize import authorize
from kvstore.store.auth.identity import SYSTEM, Identity, delegated
from kvstore.store.commands import Kind
from kvstore.store.mvcc.validation import check_txn, request_cost
lazy from kvstore.changes.checks.pipeline import absent_kinds
lazy from kvstore.rollouts import messages

ATTEMPTS_MAX: Final = 8
"""How often to read the record again after a concurrent update."""
LEADER_ROLLOUTS_MAX: Final = 256
"""How many rollouts the leader drives or holds for approval at a time."""
EXPOSED_MAX: Final = 200
"""A result names at most this many canaries. Beyond that, all instances count as exposed."""
UNINTERRUPTED_CHANGES_MAX: Final = 256
"""A rollout with more changes yields to the event loop between its checks."""
ENDING_POLL_SECONDS: Final = 0.2

_WITHOUT_DRIVER: Final = (t.RolloutAction.ABORT, t.RolloutAction.APPROVE, t.RolloutAction.RESUME)
_NOT_AUTHORIZED: Final = (*STALE, ErrorKind.PERMISSION_DENIED.error())
"""The backend retries a stale write as the caller, who has no permission on reserved keys."""
_WITHDRAWALS: Final = (t.RolloutAction.ROLL_BACK, t.RolloutAction.ABORT)


class RolloutControl:
    """Changes rollouts for callers who may write the keys that they change.

    Every coroutine raises ``KvError`` if it fails.

    Attributes:
        objections: Runs the engine's checks of readers and routes. The ``Service`` sets it.
    """

    objections: Callable[[t.BatchRequest, CallContext, Identity], Awaitable[list[t.Notice]]]

    def __init__(
        self,
        access: SystemAccess,
        kv: KvHandlers,
        policies: PolicyHandlers,
        index: ReportIndex,
        definitions: DefinitionIndex,
        states: States,
        waits: Waits,
    ) -> None:
        self._access = access
        self._reader = partial(
            StatusReader,
            access,
            index=index,
            states=states,
            gateways=GatewayReports(),
            routed=RoutedServices(access),
            waits=waits,
        )
        self._untried = UntriedKeys(access, definitions, partial(self._reader, SYSTEM))
        self._kv = kv
        self._policies = policies
        self._retrying = asyncio.Lock()
        self.audit: Callable[[t.Rollout, str, str, t.TxnResponse | KvError], None] | None = None
        """Receives each start and ending that may have been applied, with its user and address."""

    async def status(
        self, request: t.RolloutStatusRequest, caller: CallContext
    ) -> t.RolloutStatusResponse:
        """List instances and rollouts, after ending the rollouts that have a conflict."""
        identity = await self._admit(request, caller)
        await self._in_progress(request.prefix)
        reader = self._reader(identity)
        return await (reader.history if request.history else reader.status)(request)

    async def start(
        self, request: t.RolloutStartRequest, caller: CallContext
    ) -> t.RolloutStartResponse:
        """Check a change as its final transaction will be checked, and store the rollout."""
        if response := await self._try_start(request, caller):
            return response
        # Of concurrent starts, only one succeeds. The others take turns instead of colliding again.
        async with self._retrying:
            for _ in range(ATTEMPTS_MAX):
                if response := await self._try_start(request, caller):
                    return response
        raise _contended()

    async def _try_start(
        self, request: t.RolloutStartRequest, caller: CallContext
    ) -> t.RolloutStartResponse | None:
        """Start a rollout, or return None if another one started in the meantime."""
        given, backend = request.rollout or t.Rollout(), self._access.backend
        identity = await self._admit(request, caller)
        rollout = requirements.new_rollout(backend.machine, given, identity, caller)
        rollout.cluster_id = backend.cluster_id
        if rollout.by_leader and not given.by_leader and not request.dry_run:
            raise KvError(
                Code.FAILED_PRECONDITION,
                "a policy requires that the leader drives this rollout; start it again, or set "
                "by_leader in the request",
            )
        await _yield_if_large(rollout.changes)
        plain = transactions.plain(rollout.changes)
        await self._check_size(rollout, plain)
        # The candidates are validated with the hints that their keys will get.
        caller = await self._with_hints(caller, rollout.changes, plain)
        revision = self._access.store.revision
        for stored in await self._in_progress(rollout.prefix):
            if (stored.rollout.prefix, stored.rollout.id) == (rollout.prefix, rollout.id):
                return t.RolloutStartResponse(*self._described(stored, identity))
            requirements.check_independent(rollout, stored.rollout)
        # The leader may have finished it before the client repeated this call.
        if given.by_leader and (result := self._stored(RESULTS, rollout)) is not None:
            return t.RolloutStartResponse(*self._described(result, identity))
        for change in rollout.changes:
            if transactions.has_changed(self._access.store, change):
                message = f"{text_of(change.key)} changed since the plan was made; plan again"
                raise KvError(Code.ABORTED, message)
        check_new_rollout(backend.machine, identity.user, rollout)
        await self._kv.ownership.check(transactions.writes(plain), caller, identity)
        warnings = await self._check_policies(
            rollout.changes, plain, caller, identity, dry_run=request.dry_run
        )
        if rollout.by_leader:
            await self._check_for_leader(rollout)
            warnings += await self._forecast(rollout, identity)
        if request.dry_run:
            preview = replace(rollout, changes=[], author=None)
            return t.RolloutStartResponse(backend.header(), preview, warnings)
        rollout.guarded_kinds = await self._guarded_kinds(given, plain, caller, identity)
        audit = partial(self._audit, rollout, identity.name, caller.address)
        txn = transactions.start(rollout, revision)
        await _yield_if_large(rollout.changes)
        if await self._write(txn, caller, identity, audit):
            return t.RolloutStartResponse(*self._described(self._find(rollout), identity), warnings)
        return None

    async def update(
        self, request: t.RolloutUpdateRequest, caller: CallContext
    ) -> t.RolloutUpdateResponse:
        """Act on a rollout, unless it has ended or a conflicting write ends it now."""
        if request.action not in _WITHOUT_DRIVER and not requirements.TOKEN.fullmatch(
            request.driver
        ):
            raise KvError(Code.INVALID_ARGUMENT, "driver must be 8 to 32 hexadecimal digits")
        response = await self._update(
            request, partial(self._admit, request, caller), partial(self._act, request, caller)
        )
        ended = response.rollout
        if request.action == t.RolloutAction.APPROVE and ended and not ended.approved_by:
            raise KvError(Code.ABORTED, f"the rollout ended before its approval: {ended.reason}")
        return response

    async def leader_status(self, request: t.RolloutStatusRequest) -> t.RolloutStatusResponse:
        """List instances and rollouts for the leader's driver."""
        return await self._reader(await self._as_leader()).status(request)

    async def leader_update(self, request: t.RolloutUpdateRequest, revision: int) -> t.Rollout:
        """Act for the leader's driver, which last saw the record at a revision. No RPC leads here.

        The revision fences off a former leader, whose last proposal may still be in flight.
        """
        response = await self._update(
            request, self._as_leader, partial(self._lead, request, revision)
        )
        assert response.rollout is not None, "response has no rollout"
        return response.rollout

    async def await_check(self, rollout: t.Rollout, poll_seconds: float) -> None:
        """Ask the attached command for a run of its check, and wait until that has passed."""
        key = CHECKS + rollout.prefix
        txn = t.TxnRequest([transactions.is_current(self._find(rollout))], [transactions.put(key)])
        if not (await self._access.propose(Kind.TXN, txn)).succeeded:
            raise ErrorKind.ROLLOUT_DRIVEN.error()
        while self._access.store.get(key) is not None:  # noqa: ASYNC110  # the driver polls too
            await asyncio.sleep(poll_seconds)

    async def await_endings(self, prefixes: Sequence[bytes], revision: int) -> None:
        """Wait until the rollouts that some prefixes had at a revision have ended."""
        for prefix in prefixes:
            while record := self._access.store.get(ROLLOUTS + prefix):
                if record.create_revision > revision:
                    break
                await asyncio.sleep(ENDING_POLL_SECONDS)

    async def end_conflicted(self, stored: StoredRollout) -> None:
        """Abort a rollout if another write has changed one of its keys, or a policy forbids it."""
        if stored.is_current(self._access.store) and (reason := self._conflict(stored)):
            abort = t.RolloutUpdateRequest(action=t.RolloutAction.ABORT, reason=reason)
            await self._end(stored, abort, [], SYSTEM)

    def _conflict(self, stored: StoredRollout) -> str:
        machine = self._access.backend.machine
        reason = stored.conflict(machine.store)
        return reason or requirements.unmet_rule(machine.policies, stored.rollout)

    async def _update(
        self,
        request: t.RolloutUpdateRequest,
        admit: Callable[[], Awaitable[Identity]],
        act: Callable[[StoredRollout, Identity], Awaitable[bool]],
    ) -> t.RolloutUpdateResponse:
        for _ in range(ATTEMPTS_MAX):
            identity = await admit()
            self._authorize(identity, request)
            stored = self._find(request)
            if stored.rollout.in_progress and self._conflict(stored):
                await self.end_conflicted(stored)
                continue
            is_open = stored.rollout.in_progress or _hastens(request, stored.rollout)
            if not is_open or await act(stored, identity):
                return self._result(stored, request, identity)
        raise _contended()

    def _authorize(self, identity: Identity, request: t.RolloutUpdateRequest) -> None:
        """Require write permission on a rollout's keys, or on the prefix if there is no rollout."""
        stored = self._stored(ROLLOUTS, request) or self._stored(RESULTS, request)
        subject = t.Rollout(request.prefix) if stored is None else stored.rollout
        machine = self._access.backend.machine
        if identity is not SYSTEM:
            authorize(machine.auth, identity, t.RolloutStartRequest(subject), machine.lessor)

    async def _as_leader(self) -> Identity:
        await self._access.catch_up()
        if not self._access.backend.view.leads:
            raise ErrorKind.ROLLOUT_DRIVEN.error()
        return SYSTEM

    async def _admit(self, request: t.Record, caller: CallContext) -> Identity:
        identity = await self._access.admit_current(request, caller)
        revision = self._access.backend.machine.auth.revision
        return Identity(identity.user, revision)

    async def _in_progress(self, prefix: bytes) -> list[StoredRollout]:
        for stored in await self._access.rollouts(ROLLOUTS, [prefix]):
            await self.end_conflicted(stored)
        return await self._access.rollouts(ROLLOUTS, [prefix])

    def _stored(
        self, namespace: bytes, wanted: t.Rollout | t.RolloutUpdateRequest
    ) -> StoredRollout | None:
        record = self._access.store.get(namespace + wanted.prefix)
        stored = rollout_in(record, namespace, self._access.backend.cluster_id)
        return stored if stored is not None and stored.rollout.id == wanted.id else None

    def _find(self, wanted: t.Rollout | t.RolloutUpdateRequest) -> StoredRollout:
        if stored := self._stored(ROLLOUTS, wanted) or self._stored(RESULTS, wanted):
            return stored
        message = f"this rollout of {text_of(wanted.prefix)} has ended, or never existed"
        raise KvError(Code.FAILED_PRECONDITION, f"{message}; see 'kvstore rollout list'")

    def _result(
        self, before: StoredRollout, request: t.RolloutUpdateRequest, identity: Identity
    ) -> t.RolloutUpdateResponse:
        try:
            stored = self._find(request)
        except KvError:
            if request.action not in _WITHDRAWALS:
                raise
            # There was no space to record the result.
            stored = before._replace(rollout=_ended(before, request, identity))
        return t.RolloutUpdateResponse(*self._described(stored, identity))

    def _described(
        self, stored: StoredRollout, identity: Identity
    ) -> tuple[t.ResponseHeader, t.Rollout]:
        return self._access.backend.header(), self._reader(identity).describe(stored)

    async def _act(
        self,
        request: t.RolloutUpdateRequest,
        caller: CallContext,
        stored: StoredRollout,
        identity: Identity,
    ) -> bool:
        """Perform a client's action, and return False if the record changed in the meantime."""
        access, action, rollout = self._access, request.action, stored.rollout
        if not rollout.in_progress:
            return await self._hasten(stored, caller, identity)
        if rollout.by_leader and action in (t.RolloutAction.STEP, t.RolloutAction.COMMIT):
            raise KvError(
                Code.FAILED_PRECONDITION,
                "only the leader advances and commits this rollout; to follow it, upgrade the "
                "kvstore command",
            )
        requirements.check_verdict(request)
        key = DRIVERS + rollout.prefix
        driver = access.store.get(key)
        guards = [transactions.unchanged(key, 0 if driver is None else driver.mod_revision)]
        if action in (t.RolloutAction.ABORT, t.RolloutAction.APPROVE):
            guards = []
        elif driver is not None and driver.value != request.driver.encode():
            raise ErrorKind.ROLLOUT_DRIVEN.error()
        if action in _WITHDRAWALS:
            return await self._end(stored, request, guards, identity, caller.address)
        if action == t.RolloutAction.COMMIT:
            return await self._commit(_noted(stored, request), guards, caller, identity)
        if action in (t.RolloutAction.STEP, t.RolloutAction.APPROVE, t.RolloutAction.RESUME):
            changed = self._changed(stored, request, identity)
            if changed == rollout and action != t.RolloutAction.STEP:
                return True
            operation = transactions.put_record(ROLLOUTS, changed)
        elif action == t.RolloutAction.PASS_CHECK:
            if mod_revision(access.store, CHECKS + rollout.prefix) != request.check_run:
                # The call was repeated, or a new leader has asked for another run.
                return True
            guards.append(transactions.unchanged(CHECKS + rollout.prefix, request.check_run))
            operation = transactions.delete(CHECKS + rollout.prefix)
        elif action == t.RolloutAction.PAUSE:
            operation = transactions.delete(key)
        elif action != t.RolloutAction.DRIVE:
            raise KvError(Code.INVALID_ARGUMENT, f"unknown rollout action {action}")
        elif driver is not None and await access.renew(driver.lease, t.DRIVER_TTL_SECONDS):
            return True
        else:
            lease = await access.grant(t.DRIVER_TTL_SECONDS)
            operation = transactions.put(key, request.driver.encode(), lease)
        txn = t.TxnRequest([transactions.is_current(stored), *guards], [operation])
        self._check_update(txn, stored)
        return await self._write(txn, _without_message(caller), identity)

    async def _hasten(self, stored: StoredRollout, caller: CallContext, identity: Identity) -> bool:
        """Let the canaries of a rollout that has ended return without turns."""
        result = replace(stored.rollout, immediate=True)
        txn = t.TxnRequest([transactions.is_current(stored)], [transactions.put_result(result)])
        # A listing matches a result with its history entry by their revision.
        for each in await history.entries(self._access, result.prefix):
            if each.mod_revision == result.revision:
                txn.success.append(transactions.put(each.key, each.value))
        event = t.Rollout(result.prefix, result.id, immediate=True)
        audit = partial(self._audit, event, identity.name, caller.address)
        return await self._write(txn, _without_message(caller), identity, audit)

    def _changed(
        self, stored: StoredRollout, request: t.RolloutUpdateRequest, identity: Identity
    ) -> t.Rollout:
        """Return the record after a step, an approval or a handover to the leader."""
        machine, rollout = self._access.backend.machine, stored.rollout
        if request.action == t.RolloutAction.APPROVE:
            return requirements.approved(machine, stored, request.digest, identity)
        if request.action == t.RolloutAction.RESUME:
            return requirements.resumed(machine, rollout, request, identity)
        if not 1 <= request.step <= len(rollout.steps):
            raise KvError(Code.INVALID_ARGUMENT, f"step must be 1 to {len(rollout.steps)}")
        rollout = _noted(stored, request).rollout
        return replace(rollout, step=request.step, canaries=request.canaries, exited=request.exited)

    async def _lead(
        self, request: t.RolloutUpdateRequest, revision: int, stored: StoredRollout, _: Identity
    ) -> bool:
        """Perform the leader's action, and return False if the record changed in the meantime."""
        action = request.action
        # The leader may also roll back a command's rollout, while that command is gone.
        driver, guards = DRIVERS + request.prefix, []
        is_paused = not stored.rollout.by_leader and self._access.store.get(driver) is None
        if is_paused and action in _WITHDRAWALS:
            guards = [transactions.unchanged(driver, 0)]
        if stored.record.mod_revision != revision or not (stored.rollout.is_for_leader or guards):
            raise ErrorKind.ROLLOUT_DRIVEN.error()
        if action in _WITHDRAWALS:
            return await self._end(stored, request, guards, SYSTEM)
        if action == t.RolloutAction.COMMIT:
            author = self._author(stored.rollout)
            if untried := await self._untried.first(stored.rollout, only_canaries=True):
                raise KvError(Code.INVALID_ARGUMENT, f"no canary has tried {untried.subject}")
            context = AuthorContext(principal=author.user)
            return await self._commit(_noted(stored, request), [], context, author)
        if action == t.RolloutAction.STEP:
            operation = transactions.put_record(ROLLOUTS, self._changed(stored, request, SYSTEM))
            txn = t.TxnRequest([transactions.is_current(stored)], [operation])
            self._check_update(txn, stored)
            return bool((await self._access.propose(Kind.TXN, txn)).succeeded)
        return True

    def _author(self, rollout: t.Rollout) -> Identity:
        """Authorize the commit for a rollout's author, whose credential may have expired."""
        machine = self._access.backend.machine
        auth = machine.auth
        author = Identity(principal_of(auth, rollout.author or t.RolloutAuthor()), auth.revision)
        try:
            authorize(auth, author, t.RolloutStartRequest(rollout), machine.lessor)
        except KvError:
            problem = f"may no longer write {text_of(rollout.prefix)}"
        else:
            if not (
                rollout.emergency and requirements.unmet_emergency(machine, rollout, author.user)
            ):
                return author
            problem = "may no longer make this emergency change"
        raise KvError(
            Code.INVALID_ARGUMENT, f"its author {rollout.user or '(anonymous)'} {problem}"
        )

    async def _commit(
        self,
        stored: StoredRollout,
        guards: list[t.Compare],
        caller: CallContext,
        identity: Identity,
    ) -> bool:
        rollout = stored.rollout
        changes = transactions.with_candidates(self._access.store, rollout.changes)
        await _yield_if_large(changes)
        plain = transactions.plain(changes)
        reads = ReadSet.begin(self._access.backend.machine)
        caller = replace(caller, message=rollout.message, commit=rollout.commit, reads=reads)
        caller = await self._with_hints(caller, changes, plain)
        # Policies and other keys may have changed since the start.
        await self._check_policies(changes, plain, caller, identity)
        await self._check_ownership(plain, caller, identity)
        if rollout.guarded_kinds:
            batch = t.BatchRequest(success=plain.success, hints=transactions.hints_of(changes))
            _check_findings(rollout, await self.objections(batch, caller, identity))
        if rollout.by_leader:
            attributed = CallContext(
                message=caller.message, commit=caller.commit, hints=caller.hints, reads=reads
            )
            is_approved = bool(rollout.approved_by) or rollout.emergency
            caller = CommitContext.of(attributed, is_approved=is_approved)
        result = replace(rollout, state=t.RolloutState.COMMITTED)
        untried = await self._untried.records(rollout)
        self._check_bytes(txn_bytes(untried))
        txn = transactions.commit(stored, changes, [*guards, *untried.compare])
        txn.success += untried.success
        await _yield_if_large(changes)
        txn.success += await history.additions(self._access, stored, result)
        user = rollout.user if rollout.by_leader else identity.name
        audit = partial(self._audit, result, user, caller.address)
        write = partial(self._write, txn, caller, identity, audit)
        if reads is None:
            return await write()
        loop, deadline = self._access.backend.loop, self._access.backend.deadline(caller)
        try:
            return await reads.commit(self._access, write, lambda: loop.time() < deadline)
        except KvError as error:
            if ErrorKind.STALE_CHECK.matches(error):
                return False
            raise

    async def _guarded_kinds(
        self, given: t.Rollout, txn: t.TxnRequest, caller: CallContext, identity: Identity
    ) -> list[str]:
        """Return the kinds of finding that prevent a new rollout's commit.

        A client that has checked the change names them. Otherwise, those that it has now count as
        forced.
        """
        if self._access.backend.machine.state_format < FORMAT_WITH_CONFLICT_RANGES:
            return []
        if given.guarded_kinds:
            return [str(kind) for kind in ROLLOUT_KINDS if kind in given.guarded_kinds]
        batch = t.BatchRequest(success=txn.success, hints=transactions.hints_of(given.changes))
        try:
            return absent_kinds(await self.objections(batch, caller, identity))
        except KvError as error:
            # A repair must start even under load. Its commit then accepts no finding.
            if ErrorKind.CHECK_TIMED_OUT.matches(error):
                return absent_kinds([])
            raise

    async def _check_ownership(
        self, txn: t.TxnRequest, caller: CallContext, identity: Identity
    ) -> None:
        try:
            await self._kv.ownership.check(transactions.writes(txn), caller, identity)
        except KvError as error:
            if error.code not in (Code.PERMISSION_DENIED, Code.FAILED_PRECONDITION):
                raise
            # With this code, the driver rolls back instead of trying again.
            raise KvError(Code.INVALID_ARGUMENT, error.message) from None

    def _audit(
        self, rollout: t.Rollout, user: str, address: str, result: t.TxnResponse | KvError
    ) -> None:
        is_applied = not isinstance(result, KvError) and result.succeeded
        if self.audit is not None and (is_applied or isinstance(result, UnknownOutcomeError)):
            self.audit(rollout, user, address, result)

    async def _end(
        self,
        stored: StoredRollout,
        request: t.RolloutUpdateRequest,
        guards: list[t.Compare],
        identity: Identity,
        address: str = "",
    ) -> bool:
        result = _ended(stored, request, identity)
        if result.rejection is not None and identity is not SYSTEM:
            result.rejection = await self._in_full(result.rejection, result.prefix)
        conditions = [transactions.is_current(stored), *guards]
        removal = transactions.removal(stored.rollout)
        txn = t.TxnRequest(conditions, [*removal, transactions.put_result(result)])
        self._check_update(t.TxnRequest(success=txn.success[-1:]), stored)
        txn.success += await history.additions(self._access, stored, result)
        audit = partial(self._audit, result, result.ended_by, address)
        author = identity if identity is SYSTEM else delegated(identity)
        try:
            response = await self._access.propose(Kind.TXN, txn, author, audit)
        except KvError as error:
            if self._is_outdated(identity, error):
                return False
            if error != ErrorKind.NO_SPACE.error():
                raise
            # Canaries must get the stable values back even if the result cannot be recorded.
            response = await self._access.propose(
                Kind.TXN, t.TxnRequest(conditions, removal), author, audit
            )
        return bool(response.succeeded)

    async def _in_full(self, rejection: t.InstanceReport, prefix: bytes) -> t.InstanceReport:
        """Restore the parts of a report that were hidden from the driver that sends it back."""
        status = await self._reader(SYSTEM).status(t.RolloutStatusRequest(prefix))
        for each in (*status.exits, *status.instances):
            is_same = (each.id, each.revision) == (rejection.id, rejection.revision)
            if is_same and each.crashed == rejection.crashed and (each.error or each.unready):
                return replace(rejection, error=each.error or each.unready, prefixes=each.prefixes)
        return rejection

    async def _write(
        self,
        txn: t.TxnRequest,
        caller: CallContext,
        identity: Identity,
        audit: Reply[t.TxnResponse] | None = None,
    ) -> bool:
        def write(reply: Reply[t.TxnResponse]) -> None:
            # A callback, because the commit or a lost leadership cancels the waiting task.
            def done(result: t.TxnResponse | KvError) -> None:
                if audit is not None:
                    audit(result)
                reply(result)

            self._kv.write(Kind.TXN, txn, request_cost(txn), caller, done, delegated(identity))

        try:
            response = await self._access.outcome(write)
        except KvError as error:
            if self._is_outdated(identity, error):
                return False
            raise
        return bool(response.succeeded)

    def _is_outdated(self, identity: Identity, error: KvError) -> bool:
        """Return whether a write had no effect, and must be authorized again as users changed."""
        revision = self._access.backend.machine.auth.revision
        return identity is not SYSTEM and identity.revision != revision and error in _NOT_AUTHORIZED

    async def _check_for_leader(self, rollout: t.Rollout) -> None:
        """Check that the leader has room for a rollout, and canaries to give it to."""
        others = await self._access.rollouts(ROLLOUTS, [b""])
        if sum(each.rollout.by_leader for each in others) >= LEADER_ROLLOUTS_MAX:
            raise KvError(
                Code.FAILED_PRECONDITION,
                f"the leader already has {LEADER_ROLLOUTS_MAX} rollouts; wait, or abort one",
            )
        if rollout.steps == [t.NO_STEPS]:
            return
        request = t.RolloutStatusRequest(rollout.prefix, [each.key for each in rollout.changes])
        status = await self._reader(SYSTEM).status(request)
        requirements.check_canary_step(self._access.backend.machine.policies, rollout, status)
        untried = await self._untried.first(rollout)
        if untried or not any(instance.affected for instance in status.instances):
            keys = f"the changed keys under {text_of(rollout.prefix)}"
            subject = untried.subject if untried else keys
            policies, advice = self._access.backend.machine.policies, ""
            problem = f"no instance reports that it reads {subject}; start the instances"
            if untried and untried.exposure:
                problem = (
                    f"every running instance overrides {subject}, but {untried.exposure}; start an "
                    "instance without the override, so that it can try the change"
                )
            if rollout.needs_approval:
                problem += ", or use steps 'none' if they do not report"
            elif any(policies.rollout_policy(each.key) for each in rollout.changes):
                advice = ", or as root apply the keys with --emergency if they cannot start"
            raise KvError(Code.FAILED_PRECONDITION, problem).advise(advice)

    async def _forecast(self, rollout: t.Rollout, identity: Identity) -> list[str]:
        """Return the warnings about a new rollout, and reject it if it cannot get its traffic."""
        keys = [each.key for each in rollout.changes]
        request = t.RolloutStatusRequest(rollout.prefix, keys)
        status = await self._reader(identity).status(request)
        if problem := messages.unmet_requirement(rollout, status):
            raise KvError(Code.FAILED_PRECONDITION, problem)
        return messages.warnings(rollout, status)

    async def _with_hints(
        self, caller: CallContext, changes: list[t.RolloutChange], txn: t.TxnRequest
    ) -> CallContext:
        await _yield_if_large(changes)
        hints = transactions.hints_of(changes)
        return replace(caller, hints=checked_hints(hints, txn))

    async def _check_size(self, rollout: t.Rollout, txn: t.TxnRequest) -> None:
        """Check that the change would be accepted as one batch."""
        check_txn(txn, operations_max(txn, self._access.backend.config.max_txn_ops))
        await _yield_if_large(rollout.changes)
        self._check_bytes(txn_bytes(txn) + sum(len(each.hint) for each in rollout.changes))

    def _check_update(self, txn: t.TxnRequest, stored: StoredRollout) -> None:
        """Limit what an update adds to a record. The changes were checked at the start."""
        self._check_bytes(txn_bytes(txn) - len(encode(stored.rollout.changes)))

    def _check_bytes(self, size: int) -> None:
        limit = self._access.backend.config.max_request_bytes
        if size + ENVELOPE_BYTES > limit:
            raise too_large(size, limit)

    async def _check_policies(
        self,
        changes: list[t.RolloutChange],
        txn: t.TxnRequest,
        caller: CallContext,
        identity: Identity,
        *,
        dry_run: bool = False,
    ) -> list[str]:
        """Reject changes that violate a policy, and return the warnings."""
        await _yield_if_large(changes)
        request = t.PolicyValidateRequest(
            [op.request_put for op in txn.success if op.request_put is not None],
            [op.request_delete_range for op in txn.success if op.request_delete_range is not None],
            whole=True,
            hints=transactions.hints_of(changes),
        )
        in_team = bool(self._access.backend.machine.auth.team_of_user(identity.user))
        try:
            # This checks messages and quotas.
            values_to_validate(
                self._access.store, [*request.puts, *request.deletes], caller, in_team=in_team
            )
        except PrefixQuotaError as error:
            if not dry_run:
                self._access.backend.prefix_quotas.record_rejection(error.policy, error.cost_bytes)
            raise
        response: t.PolicyValidateResponse = await call_async(
            self._policies.policy_validate, request, caller
        )
        if response.violations:
            raise ViolationError(response.violations)
        return response.warnings


async def _yield_if_large(changes: list[t.RolloutChange]) -> None:
    """Let other requests run. The transaction's conditions detect the writes that they make."""
    if len(changes) > UNINTERRUPTED_CHANGES_MAX:
        await asyncio.sleep(0)


def _check_findings(rollout: t.Rollout, findings: list[t.Notice]) -> None:
    """Reject a commit for a finding that its start did not have. The driver then rolls back."""
    for each in findings:
        if each.kind in rollout.guarded_kinds and each.text:
            problem = f"other keys have changed since the rollout started: {each.text}"
            raise KvError(Code.INVALID_ARGUMENT, problem)


def _ended(stored: StoredRollout, request: t.RolloutUpdateRequest, identity: Identity) -> t.Rollout:
    result = replace(stored.rollout, state=ENDINGS[request.action], rejection=request.rejection)
    result.reason, result.immediate = request.reason[: t.REASON_LENGTH_MAX], request.immediate
    result.ended_by, result.verdict, result.waiting = identity.name, request.verdict, ""
    if len(result.canaries) <= EXPOSED_MAX:
        result.exposed = [
            each.name for each in result.canaries if not (each.before and each.before.is_failing)
        ]
    return result


def _hastens(request: t.RolloutUpdateRequest, ended: t.Rollout) -> bool:
    is_wanted = request.action == t.RolloutAction.ABORT and request.immediate
    return is_wanted and not ended.immediate and ended.state is not t.RolloutState.COMMITTED


def _noted(stored: StoredRollout, request: t.RolloutUpdateRequest) -> StoredRollout:
    """Add a driver's verdict. Of its notes about canaries that were not judged, keep the first."""
    note = stored.rollout.unjudged or request.unjudged[: t.REASON_LENGTH_MAX]
    waiting = request.waiting[: t.REASON_LENGTH_MAX]
    rollout = replace(stored.rollout, unjudged=note, verdict=request.verdict, waiting=waiting)
    rollout.reason = request.reason[: t.REASON_LENGTH_MAX]
    return stored._replace(rollout=rollout)


def _without_message(caller: CallContext) -> CallContext:
    return replace(caller, message="", commit="")


def _contended() -> KvError:
    return KvError(Code.ABORTED, "too many concurrent updates to rollouts", retryable=True)
