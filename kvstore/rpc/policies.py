"""The Policies service: Set, Delete, Change, List and Validate."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Hashable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kvstore import types as t
from kvstore.apply.policies import check_no_leases
from kvstore.auth.authorize import Identity
from kvstore.auth.store import Access
from kvstore.errors import ErrorKind, KvError
from kvstore.mvcc.keyrange import KeyRanges, prefix_area, prefix_end, upper_bound
from kvstore.node.sliced_task import run_sliced
from kvstore.policy.checker import VIOLATIONS_MAX, Checker, Value, ViolationError, checks_values
from kvstore.policy.scope import PrefixValues, is_lock_key
from kvstore.rpc.backend import Backend
from kvstore.rpc.context import CallContext, Reply
from kvstore.rpc.policy_proposer import PolicyProposer
from kvstore.rpc.waiter import Tasks

PREFIX_KEYS_MAX: Final = 50_000
PREFIX_BYTES_MAX: Final = 32 * 1024 * 1024
"""The largest prefix whose rules that span keys can be checked, since it is parsed as a whole."""
SCAN_SECONDS_MAX: Final = 60.0
"""The maximum duration of a call that validates stored values."""
SCANS_MAX: Final = 64
"""The maximum number of such calls in progress."""
CHANGE_ATTEMPTS_MAX: Final = 64
"""How often a policy change starts over because another one was applied first."""

_GATEWAY: Final = b"gateway/"
_CHUNK_KEYS: Final = 256
_CHUNK_BYTES: Final = 1024 * 1024


class PolicyHandlers:
    """Handlers for the Policies service, which is an extension to etcd's API."""

    def __init__(self, backend: Backend, checker: Checker, tasks: Tasks) -> None:
        self._backend = backend
        self._checker = checker
        self._tasks = tasks
        self._proposer = PolicyProposer(backend)
        self._scans = 0

    def policy_set(
        self, request: t.PolicySetRequest, caller: CallContext, reply: Reply[t.PolicySetResponse]
    ) -> None:
        """Set the policy of a prefix, unless existing values violate it."""
        change = t.PolicyChangeRequest(
            policy=request.policy, force=request.force, dry_run=request.dry_run
        )
        self.policy_change(change, caller, reply)

    def policy_delete(
        self,
        request: t.PolicyDeleteRequest,
        caller: CallContext,
        reply: Reply[t.PolicyDeleteResponse],
    ) -> None:
        """Delete the policy of a prefix."""
        change = t.PolicyChangeRequest(t.PolicyAction.DELETE, t.Policy(prefix=request.prefix))
        self._scan(partial(self._delete, change, caller), request, caller, reply)

    def policy_change(
        self, request: t.PolicyChangeRequest, caller: CallContext, reply: Reply[t.PolicySetResponse]
    ) -> None:
        """Set, update or delete the policy of a prefix, and report the rules that keys lose."""
        self._scan(partial(self._change, request, caller), request, caller, reply)

    def policy_list(
        self, request: t.PolicyListRequest, caller: CallContext, reply: Reply[t.PolicyListResponse]
    ) -> None:
        """List the policies of the keys under a prefix that the caller may read or write."""

        def admitted(identity: Identity) -> None:
            policies, access = self._backend.machine.policies, self._access(identity)
            listed = [
                policy
                for policy in policies.with_enclosing(*_range_of(request.prefix))
                if (policy.prefix == request.prefix or not request.exact)
                and _overlaps(access, policy.prefix)
            ]
            sizes = [policies.size_of(policy.prefix) for policy in listed]
            reply(t.PolicyListResponse(self._backend.header(), policies.revision, listed, sizes))

        admit = partial(self._backend.admit, request, caller, reply, admitted)
        self._backend.read_for(request, caller, reply, admit)

    def policy_validate(
        self,
        request: t.PolicyValidateRequest,
        caller: CallContext,
        reply: Reply[t.PolicyValidateResponse],
    ) -> None:
        """Check writes against the schemas without applying them."""
        self._scan(partial(self._validate, request, caller), request, caller, reply)

    async def spanning_violations(
        self,
        prefixes: Sequence[bytes],
        puts: Sequence[t.PutRequest] = (),
        deletes: Sequence[t.DeleteRangeRequest] = (),
        client: Hashable = "",
        revision: int = 0,
    ) -> list[t.Violation]:
        """Check the rules that span keys, on the local state with some writes applied.

        This covers the policies of the written keys, and of all keys under ``prefixes``. It does
        not authorize. Deletes apply before puts. ``client`` identifies whose turn it takes.

        Raises:
            KvError: The validation threads are overloaded.
        """
        policies = self._backend.machine.policies
        ranges = [t.DeleteRangeRequest(*_range_of(prefix)) for prefix in prefixes]
        affected = {policies.match(put.key) for put in puts}
        for each in (*ranges, *deletes):
            affected.update(policies.overlapping(each.key, each.range_end))
        deleted = KeyRanges()
        for delete in deletes:
            deleted.add(delete.key, upper_bound(delete.key, delete.range_end) or b"\xff" * 64)
        revision = revision or self._backend.machine.store.revision
        violations: list[t.Violation] = []
        for policy in sorted((p for p in affected if p and p.schema), key=lambda p: p.prefix):
            violations += await self._check_prefix(policy, revision, puts, deleted, client)
        return violations

    async def _check_prefix(
        self,
        policy: t.Policy,
        revision: int,
        puts: Sequence[t.PutRequest],
        deleted: KeyRanges,
        client: Hashable,
    ) -> list[t.Violation]:
        values: dict[bytes, bytes] = {}
        size = 0
        async for records in self._chunks(policy.prefix, revision):
            values.update((each.key, each.value) for each in records if each.key not in deleted)
            size += sum(len(each.value) for each in records)
            if len(values) > PREFIX_KEYS_MAX or size > PREFIX_BYTES_MAX:
                message = (
                    f"rules that span keys are checked for at most {PREFIX_KEYS_MAX} keys and "
                    f"{PREFIX_BYTES_MAX >> 20} MiB; use several policies with longer prefixes"
                )
                return [t.Violation(policy.prefix, "", "size", message)]
        values.update((put.key, put.value) for put in puts if not put.ignore_value)
        scope = PrefixValues(policy)
        for position, (key, value) in enumerate(values.items(), 1):
            scope.add(key, value, self._backend.machine.policies.match(key))
            if not position % _CHUNK_KEYS:
                await asyncio.sleep(0)
        return await self._checker.check_prefix(client, policy, scope.own, list(scope.nested))

    def subject_of(self, violation: t.Violation, revision: int = 0) -> bytes:
        """Return the key whose readers may see a violation of the rules that span keys.

        A level that holds no value itself, such as ``config/shop``, belongs to the keys below it.
        """
        key = violation.key
        is_key = key.endswith(b"/") or self._backend.machine.store.get(key, revision) is not None
        return key if is_key else key + b"/"

    async def _validate(
        self, request: t.PolicyValidateRequest, caller: CallContext, identity: Identity
    ) -> t.PolicyValidateResponse:
        header, policies = self._backend.header(), self._backend.machine.policies
        access, client = self._access(identity), (identity.user, caller.address)
        values = [
            Value(policy, key, put.value)
            for put in request.puts
            if (policy := policies.match(key := t.real_key(put.key))) is not None
            and checks_values(policy)
            and not put.ignore_value
        ]
        violations = await self._checker.check_values(client, values)
        if request.whole:
            spanning = await self.spanning_violations((), request.puts, request.deletes, client)
            violations += [each for each in spanning if self._may_see(access, each)]
        more = len(violations) > VIOLATIONS_MAX
        return t.PolicyValidateResponse(header, violations[:VIOLATIONS_MAX], more)

    async def _delete(
        self, request: t.PolicyChangeRequest, caller: CallContext, identity: Identity
    ) -> t.PolicyDeleteResponse:
        done = await self._change(request, caller, identity)
        return t.PolicyDeleteResponse(done.header, done.policy_revision, done.losses, done.previous)

    async def _change(
        self, request: t.PolicyChangeRequest, caller: CallContext, identity: Identity
    ) -> t.PolicySetResponse:
        client = (identity.user, caller.address)
        for _ in range(CHANGE_ATTEMPTS_MAX):
            response = self._proposer.preview(request)
            await self._check_rollout_rules(response.policy, response.previous)
            checked = response.policy if _sets_checks(request) else None
            scanned = self._backend.machine.store.revision
            violations: list[t.Violation] = []
            if checked is not None:
                if checked.format and not _GATEWAY.startswith(checked.prefix[: len(_GATEWAY)]):
                    raise ErrorKind.INVALID_POLICY.detailed("gateway documents are under gateway/")
                if checks_values(checked):
                    await self._checker.check_policy(client, checked)
                violations = await self._existing_violations(checked, 0, client)
            if not request.dry_run:
                if violations and not request.force:
                    advice = "; fix them, or force the policy"
                    raise ViolationError(violations, "existing values violate the policy: ", advice)
                committed = await self._proposer.commit(request, checked, caller)
                if committed is None:
                    continue
                response = committed
                if checked is not None and self._backend.machine.store.revision > scanned:
                    # Writes during the scan were validated against the previous policy.
                    with suppress(KvError):
                        late = await self._existing_violations(checked, scanned, client)
                        violations += [each for each in late if each not in violations]
            response.violations = violations[:VIOLATIONS_MAX]
            response.more = len(violations) > VIOLATIONS_MAX
            return response
        raise ErrorKind.POLICY_CHANGED.error()

    async def _check_rollout_rules(self, policy: t.Policy | None, old: t.Policy | None) -> None:
        """Check that the rollout rules that a change turns on can be enforced."""
        machine, turns = self._backend.machine, self._backend.round_robin
        policy, old = policy or t.Policy(), old or t.Policy()
        if policy.require_approval and not old.require_approval and not machine.auth.enabled:
            raise ErrorKind.INVALID_POLICY.detailed(
                "approvals need authentication to tell users apart; run 'kvstore auth enable' first"
            )
        if policy.require_rollout and not old.require_rollout:
            # The state machine checks this too, but not in a dry run.
            budget = turns.new_budget()
            await run_sliced(turns, check_no_leases(machine, policy.prefix, budget), budget)

    async def _existing_violations(
        self, policy: t.Policy, after: int, client: Hashable
    ) -> list[t.Violation]:
        """Validate the values that a policy would govern, if they changed after a revision."""
        violations: list[t.Violation] = []
        if not checks_values(policy):
            return violations
        async for records in self._chunks(policy.prefix):
            match = self._backend.machine.policies.match
            values = [
                Value(policy, each.key, each.value)
                for each in records
                if each.mod_revision > after
                and not each.key.startswith(t.SYSTEM_PREFIX)
                and len((match(each.key) or policy).prefix) <= len(policy.prefix)
            ]
            violations += await self._checker.check_values(client, values)
            if len(violations) > VIOLATIONS_MAX:
                break
        return violations

    async def _chunks(self, prefix: bytes, revision: int = 0) -> AsyncIterator[list[t.KeyValue]]:
        """Read a prefix, except for its locks, in chunks at a revision or else at the latest."""
        turns = self._backend.round_robin
        first, range_end = _range_of(prefix)
        while True:
            budget = turns.new_budget()
            request = t.RangeRequest(first, range_end, revision=revision)
            store = self._backend.machine.store
            work = store.range_chunk(request, budget, _CHUNK_KEYS, _CHUNK_BYTES)
            records, last = await run_sliced(turns, work, budget)
            yield [each for each in records if not is_lock_key(each.key, each.lease)]
            if last is None:
                return
            first = last + b"\0"
            await asyncio.sleep(0)

    def _scan(
        self,
        work: Callable[[Identity], Coroutine[Any, Any, t.Record]],
        request: t.Record,
        caller: CallContext,
        reply: Reply[Any],
    ) -> None:
        """Catch up and authorize a call, then run its work within the limits for scans."""

        async def limited(identity: Identity) -> t.Record:
            if self._scans >= SCANS_MAX:
                raise ErrorKind.TOO_MANY_REQUESTS.error()
            self._scans += 1
            try:
                async with asyncio.timeout(SCAN_SECONDS_MAX):
                    return await work(identity)
            except TimeoutError:
                error = ErrorKind.TIMEOUT.unknown_outcome()
                error.hint = (
                    f"validation took more than {SCAN_SECONDS_MAX:g} s; use a longer prefix"
                )
                raise error from None
            finally:
                self._scans -= 1

        def admitted(identity: Identity) -> None:
            self._tasks.start(limited(identity), reply)

        admit = partial(self._backend.admit, request, caller, reply, admitted)
        self._backend.read(caller, reply, admit)

    def _may_see(self, access: Access | None, violation: t.Violation) -> bool:
        """Return whether a user may learn of a violation, which can quote a stored value."""
        keys = (violation.key, self.subject_of(violation))
        if access is None or any(map(access.read.covers, keys)):
            return True
        return violation.rule == "required" and any(map(access.write.covers, keys))

    def _access(self, identity: Identity) -> Access | None:
        """Return an admitted user's key permissions, or None if they are unrestricted."""
        auth = self._backend.machine.auth
        is_restricted = auth.enabled and not auth.is_root(identity.user)
        return auth.access(identity.user) if is_restricted else None


def _sets_checks(request: t.PolicyChangeRequest) -> bool:
    """Return whether a change must pass the existing values. Changing a quota need not."""
    given = {"schema", "format", "check_formats"}.intersection(request.rules)
    return request.action == t.PolicyAction.SET or any(
        getattr(request.policy, name) for name in given
    )


def _range_of(prefix: bytes) -> tuple[bytes, bytes]:
    return prefix or b"\0", prefix_end(prefix)


def _overlaps(access: Access | None, prefix: bytes) -> bool:
    area = prefix_area(prefix)
    return access is None or bool(access.read.within(area) or access.write.within(area))
