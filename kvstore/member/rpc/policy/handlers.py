"""The Policies service: Set, Delete, Change, List and Validate."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from contextlib import aclosing, suppress
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.documents.hints import HINT_LENGTH_MAX
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.sliced_task import run_sliced
from kvstore.member.rpc.checks.handlers import CheckHandlers
from kvstore.member.rpc.checks.respelled_secrets import check_stored_spellings
from kvstore.member.rpc.checks.secret_files import secret_policy_warnings
from kvstore.member.rpc.checks.secret_holders import check_secret_policy
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.fairness.pool import RequestPool, owner_of
from kvstore.member.rpc.policy.delegated import takeover_warnings
from kvstore.member.rpc.policy.dependencies import add_secret_reads, add_value_reads
from kvstore.member.rpc.policy.prefix_quota import low_quota_warning
from kvstore.member.rpc.policy.proposer import PolicyProposer
from kvstore.member.rpc.policy.reach import (
    direct_layer_warnings,
    exemption_warnings,
    neighbor_warnings,
)
from kvstore.member.rpc.policy.stored_losses import policies_after
from kvstore.member.rpc.policy.write_guard import stored_file
from kvstore.member.rpc.prefix_reads import chunks, range_of
from kvstore.member.rpc.read_set import ReadSet
from kvstore.member.rpc.records.rollouts import overlaps
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.checker import (
    VIOLATIONS_MAX,
    Checker,
    Value,
    ViolationError,
    checks_values,
    key_text,
    summary_of,
)
from kvstore.schemas.missing import describe_missing
from kvstore.store.apply.policies import check_no_leases
from kvstore.store.auth.access import Access
from kvstore.store.auth.authorize import Identity, read_coverage
from kvstore.store.auth.delegation import ACCEPT_EVERYTHING
from kvstore.store.auth.store import AuthStore
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.store.mvcc.value_types import current_hint
from kvstore.types.definitions import definition_key
from kvstore.types.prefixes import GATEWAY, GATEWAYS, SERVICES
lazy from kvstore.changes.layout import TOP_FOLDERS, config_of_secrets
lazy from kvstore.member.rpc.checks.spanning_rules import SpanningCheck, distinct, reported_layers

SCAN_SECONDS_MAX: Final = 60.0
"""The maximum duration of a call that validates stored values."""
SCANS_MAX: Final = 64
"""The maximum number of such calls in progress."""
CHANGE_ATTEMPTS_MAX: Final = 64
"""How often a policy change starts over because another one was applied first."""
CONTENDED_SECONDS_MAX: Final = 5.0
"""How long a policy change keeps checking the values that are written while it commits."""

_LEASED_PREFIXES: Final = (SERVICES, GATEWAYS)


class PolicyHandlers:
    """Handlers for the Policies service, which is an extension to etcd's API."""

    def __init__(
        self, access: SystemAccess, checker: Checker, tasks: Tasks, checks: CheckHandlers
    ) -> None:
        self._system = access
        self._backend = backend = access.backend
        self._checks = checks
        self._checker = checker
        self._tasks = tasks
        self._proposer = PolicyProposer(backend)
        self._scans = RequestPool(SCANS_MAX, "policy changes and validations")

    def policy_set(
        self, request: t.PolicySetRequest, caller: CallContext, reply: Reply[t.PolicySetResponse]
    ) -> None:
        """Add rules to the policy of a prefix, unless existing values violate it."""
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
                for policy in policies.with_enclosing(*range_of(request.prefix))
                if (policy.prefix == request.prefix or not request.exact)
                and may_list_policy(access, policy.prefix)
            ]
            sizes = [policies.size_of(policy.prefix) for policy in listed]
            listing = t.PolicyListResponse(self._backend.header(), policies.revision, listed, sizes)
            if not (request.exact or _covers(access, request.prefix)):
                listing.skipped = [t.SKIPPED_FORBIDDEN]
            reply(listing)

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

    async def _validate(
        self, request: t.PolicyValidateRequest, caller: CallContext, identity: Identity
    ) -> t.PolicyValidateResponse:
        header, policies = self._backend.header(), self._backend.machine.policies
        access, client = self._access(identity), (identity.user, caller.address)
        store = self._backend.machine.store
        hints = {each.key: each.hint[:HINT_LENGTH_MAX] for each in request.hints}
        values = [
            Value(
                policy,
                key,
                put.value,
                hints.get(key, current_hint(store, key)),
                stored_file(store, key),
            )
            for put in request.puts
            if (policy := policies.rules(key := t.real_key(put.key))) is not None
            and checks_values(policy)
            and not put.ignore_value
        ]
        violations = await self._checker.check_values(client, values)
        warnings = []
        if request.whole:
            check = SpanningCheck(
                self._backend,
                self._checker,
                client,
                puts=request.puts,
                deletes=request.deletes,
                hints=hints,
                may_quote=lambda key: access is None or access.read.covers_key(key),
            )
            readers = partial(self._checks.readers_under, request.common_prefix)
            spanning, lacked = await check.of_writes(readers)
            if caller.reads is not None:
                check.add_reads(caller.reads, readers, spanning)
            violations += [each for each in spanning if self._may_see(access, each)]
            if not violations:
                # On its own, a valid file fails only for what the stored file lacked too.
                files = [each._replace(stored_file=b"") for each in values if each.stored_file]
                lacked += await self._checker.check_values(client, files)
            if lacked := [each for each in lacked if self._may_see(access, each)]:
                warnings = describe_missing(await check.unsupplied(lacked, await readers()))
        more = len(violations) > VIOLATIONS_MAX
        return t.PolicyValidateResponse(header, violations[:VIOLATIONS_MAX], more, warnings)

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
            # With force, no stored value can reject the change.
            reads = None if request.force else ReadSet.begin(self._backend.machine)
            response = await self._proposer.preview(request, identity)
            await self._check_rollout_rules(response.policy, response.previous)
            neighbors = []
            if _turns_secret(request, response):
                neighbors = await self._review_secret(request, caller, identity)
            checked = response.policy if _sets_checks(request, response.previous) else None
            scanned = self._backend.machine.store.revision
            violations, warnings = (
                ([], []) if checked is None else await self._review(checked, caller, identity)
            )
            if (
                response.policy
                and (checked or response.previous is None)
                and not request.may_be_empty
            ):
                warnings += await self._empty_prefix_warnings(response.policy.prefix, identity)
            warnings += neighbors
            warnings += takeover_warnings(response.policy, response.previous)
            warnings += exemption_warnings(self._backend, response.policy, response.previous)
            warnings += await self._rollout_warnings(response.policy, response.previous, identity)
            if response.previous or (request.policy and request.policy.secret):
                warnings += await secret_policy_warnings(self._backend, response.policy, identity)
            if not request.dry_run:
                if violations and not request.force:
                    advice = "; fix them, or force the policy"
                    raise ViolationError(violations, "existing values violate the policy: ", advice)
                if reads is not None and _turns_secret(request, response):
                    await add_secret_reads(reads, request, self._checks.readers_under)
                if reads is not None and checked is not None:
                    violations_of = partial(self._violations_of, checked, client)
                    add_value_reads(reads, self._backend, checked, violations_of)
                commit = partial(
                    self._proposer.commit, request, checked, replace(caller, reads=reads), identity
                )
                committed = await (commit() if reads is None else self._guarded(reads, commit))
                if committed is None:
                    continue
                response = committed
                if checked and not reads and self._backend.machine.store.revision > scanned:
                    # Writes during the scan were validated against the previous policy.
                    with suppress(KvError):
                        late = await self._existing_violations(checked, scanned, client)
                        violations += [each for each in late if each not in violations]
            response.warnings += warnings + await self._quota_warnings(request, response.policy)
            response.violations = violations[:VIOLATIONS_MAX]
            response.more = len(violations) > VIOLATIONS_MAX
            return response
        raise ErrorKind.POLICY_CHANGED.error()

    async def _guarded(
        self, reads: ReadSet, commit: Callable[[], Awaitable[t.PolicySetResponse | None]]
    ) -> t.PolicySetResponse | None:
        """Commit a change unless the stored values now reject it, and otherwise return None."""
        loop = self._backend.loop
        deadline = loop.time() + CONTENDED_SECONDS_MAX
        try:
            return await reads.commit(self._system, commit, lambda: loop.time() < deadline)
        except KvError as error:
            if not ErrorKind.STALE_CHECK.matches(error):
                raise
        if loop.time() >= deadline:
            raise ErrorKind.CONTENDED.detailed(
                "the policy was not set, because its keys change faster than they can be checked; "
                "retry, or force the policy, which lists the values that violate it afterward"
            )
        return None

    async def _review(
        self, policy: t.Policy, caller: CallContext, identity: Identity
    ) -> tuple[list[t.Violation], list[str]]:
        """Check a new policy against the existing values, and return violations and warnings."""
        client = (identity.user, caller.address)
        if policy.format and not GATEWAY.startswith(policy.prefix[: len(GATEWAY)]):
            raise ErrorKind.INVALID_POLICY.detailed("gateway documents are under gateway/")
        warnings = await self._checker.check_policy(client, policy) if checks_values(policy) else []
        table = self._backend.machine.policies
        around = [each for each in table.with_enclosing(*range_of(policy.prefix)) if each.schema]
        others = [each for each in around if each.prefix != policy.prefix]
        if policy.schema in ACCEPT_EVERYTHING and t.covering_policies(policy.prefix, others):
            warnings = []  # This is how keys are exempted from an enclosing schema.
        if policy.check_formats and not (policy.schema or others):
            warnings.append("The policy has no schema, so there are no formats to check.")
        violations = await self._existing_violations(policy, 0, client)
        if not policy.schema or len(violations) > VIOLATIONS_MAX:
            return violations, warnings
        check = SpanningCheck(self._backend, self._checker, client)
        readers = await self._checks.readers_under(policy.prefix)
        warnings += await self._checks.of_policy(policy, readers, caller, identity)
        rules = policies_after(table, policy.prefix, policy).rules(policy.prefix) or policy
        # A file that is stored whole is a layer too, but any other value must be valid on its own.
        in_files = [each for each in violations if each.key.endswith(b"/")]
        violations = [each for each in violations if each not in in_files]
        violations += await check.unsupplied(in_files, readers, policy)
        lists = await reported_layers(self._backend)
        for layers in lists:
            violations += await check.of_policy(rules, layers)
        # Its readers may be unknown, but layers often share a schema.
        may_be_layer = await self._is_empty(policy.prefix) or any(
            each.schema == policy.schema and each.prefix != policy.prefix
            for each in self._backend.machine.policies
        )
        doubts: list[t.Violation] = []
        alone = await check.of_unread_keys(rules, lists)
        for each in await check.unsupplied(alone, readers, policy):
            (doubts if may_be_layer or each.rule in ("size", "time") else violations).append(each)
        if doubts:
            warnings.append(
                f"Instances that read only this prefix cannot start: {summary_of(doubts)}."
            )
        return distinct(violations), warnings

    async def _empty_prefix_warnings(self, prefix: bytes, identity: Identity) -> list[str]:
        # A new cluster gets the policies of the layout before its first keys.
        if prefix in TOP_FOLDERS or not await self._is_empty(prefix):
            return []
        # So does a service's layer of secrets, whose name its configuration confirms.
        config = config_of_secrets(prefix)
        readable = read_coverage(self._backend.machine.auth, identity)
        if config and readable.covers(*range_of(config)) and not await self._is_empty(config):
            return []
        return [f'No key starts with "{key_text(prefix)}" yet; check the prefix.']

    async def _is_empty(self, prefix: bytes) -> bool:
        async with aclosing(chunks(self._backend, prefix)) as pages:
            async for records in pages:
                if any(not each.key.startswith(t.SYSTEM_PREFIX) for each in records):
                    return False
        return True

    async def _quota_warnings(
        self, request: t.PolicyChangeRequest, policy: t.Policy | None
    ) -> list[str]:
        """Warn if a change gives a quota that the prefix has already reached.

        Once the change is applied, the size is known, and omits the history that it deleted.
        """
        if policy is None or not policy.quota_bytes or "quota_bytes" not in t.named_rules(request):
            return []
        store, round_robin = self._backend.machine.store, self._backend.round_robin
        budget = round_robin.new_budget()
        used = await run_sliced(round_robin, store.prefix_bytes(policy.prefix, budget), budget)
        return [low_quota_warning(policy, used)] if used >= policy.quota_bytes else []

    async def _review_secret(
        self, request: t.PolicyChangeRequest, caller: CallContext, identity: Identity
    ) -> list[str]:
        """Reject a new secret policy that misses its value, and name the other keys it covers."""
        assert request.policy is not None, "the change was planned"
        machine, prefix = self._backend.machine, request.policy.prefix
        if not request.force:
            client = (identity.user, caller.address)
            await check_secret_policy(machine.store, self._checker, client, prefix)
            may_read = read_coverage(machine.auth, identity).covers_key
            await check_stored_spellings(
                self._backend, prefix, self._checks.readers_under, may_read
            )
        return await neighbor_warnings(self._backend, prefix)

    async def _rollout_warnings(
        self, policy: t.Policy | None, old: t.Policy | None, identity: Identity
    ) -> list[str]:
        """Return the warnings about a change that starts to require rollouts."""
        if policy is None or not policy.require_rollout or (old and old.require_rollout):
            return []
        warnings = []
        if not self._backend.machine.auth.enabled:
            warnings.append(
                "Authentication is disabled, so any client can remove the rollout requirement, or "
                "bypass it with --emergency."
            )
        warnings += [
            f"Services and gateways cannot register under {prefix.decode()} where a rollout is "
            "required; use a prefix that holds only configuration."
            for prefix in _LEASED_PREFIXES
            if overlaps(prefix, [policy.prefix])
        ]
        definitions = await self._checks.definitions_under(policy.prefix)
        may_read = read_coverage(self._backend.machine.auth, identity).covers_key
        readable = {name: it for name, it in definitions.items() if may_read(definition_key(name))}
        return warnings + direct_layer_warnings(self._backend, policy.prefix, readable)

    async def _check_rollout_rules(self, policy: t.Policy | None, old: t.Policy | None) -> None:
        """Check that the rollout rules that a change turns on can be enforced."""
        machine, round_robin = self._backend.machine, self._backend.round_robin
        policy, old = policy or t.Policy(), old or t.Policy()
        if policy.require_approval and not old.require_approval and not machine.auth.enabled:
            raise ErrorKind.INVALID_POLICY.detailed(
                "approvals need authentication to tell users apart; run 'kvstore auth enable' first"
            )
        if policy.require_rollout and not old.require_rollout:
            # The state machine checks this too, but not in a dry run.
            budget = round_robin.new_budget()
            await run_sliced(round_robin, check_no_leases(machine, policy.prefix, budget), budget)

    async def _existing_violations(
        self, policy: t.Policy, after: int, client: Hashable
    ) -> list[t.Violation]:
        """Validate the values that a policy would govern, if they changed after a revision."""
        violations: list[t.Violation] = []
        table = policies_after(self._backend.machine.policies, policy.prefix, policy)
        async for records in chunks(self._backend, policy.prefix):
            later = [each for each in records if each.mod_revision > after]
            violations += await self._violations_of(policy, client, later, table)
            if len(violations) > VIOLATIONS_MAX:
                break
        return violations

    async def _violations_of(
        self,
        policy: t.Policy,
        client: Hashable,
        records: list[t.KeyValue],
        table: PolicyTable | None = None,
    ) -> list[t.Violation]:
        """Validate stored values. ``table`` has the policies after the change."""
        machine = self._backend.machine
        table = table or policies_after(machine.policies, policy.prefix, policy)
        # Unlike a schema, these rules also reach the keys of nested schemas.
        reaches_nested = bool(policy.format or policy.check_formats)
        values = [
            Value(rules, each.key, each.value, machine.store.hints.of(each))
            for each in records
            if (rules := table.rules(each.key)) is not None
            and checks_values(rules)
            and (reaches_nested or len(rules.prefix) <= len(policy.prefix))
        ]
        return await self._checker.check_values(client, values)

    def _scan(
        self,
        work: Callable[[Identity], Coroutine[Any, Any, t.Record]],
        request: t.Record,
        caller: CallContext,
        reply: Reply[Any],
    ) -> None:
        """Catch up and authorize a call, then run its work within the limits for scans."""

        async def limited(identity: Identity) -> t.Record:
            try:
                with self._scans.place(owner_of(self._backend.machine.auth, identity)):
                    async with asyncio.timeout(SCAN_SECONDS_MAX):
                        return await work(identity)
            except TimeoutError:
                error = ErrorKind.TIMEOUT.unknown_outcome()
                error.hint = (
                    f"validation took more than {SCAN_SECONDS_MAX:g} s; use a longer prefix"
                )
                raise error from None

        def admitted(identity: Identity) -> None:
            self._tasks.start(limited(identity), reply)

        admit = partial(self._backend.admit, request, caller, reply, admitted)
        self._backend.read(caller, reply, admit)

    def _may_see(self, access: Access | None, violation: t.Violation) -> bool:
        """Return whether a user may learn of a violation, which can quote a stored value."""
        keys = (violation.key, self._checks.subject_of(violation))
        if access is None or any(map(access.read.covers, keys)):
            return True
        return violation.rule == "required" and any(map(access.write.covers, keys))

    def _access(self, identity: Identity) -> Access | None:
        return restricted_access(self._backend.machine.auth, identity)


def restricted_access(auth: AuthStore, identity: Identity) -> Access | None:
    """Return an admitted user's key permissions, or None if they are unrestricted."""
    is_restricted = auth.enabled and not auth.is_root(identity.user)
    return auth.access(identity.user) if is_restricted else None


def _sets_checks(request: t.PolicyChangeRequest, previous: t.Policy | None) -> bool:
    """Return whether a change must pass the existing values. Changing a quota need not.

    Removing a schema must, because an enclosing one takes over.
    """
    if previous is not None and previous.schema and "schema" in request.rules:
        return True
    return any(getattr(request.policy, name) for name in ("schema", "format", "check_formats"))


def _turns_secret(request: t.PolicyChangeRequest, change: t.PolicySetResponse) -> bool:
    """Return whether a change asks for a new mask. A copied one masks nothing more."""
    is_requested = change.policy is not None and (request.policy or t.Policy()).secret
    return is_requested and not (change.previous or t.Policy()).secret


def _covers(access: Access | None, prefix: bytes) -> bool:
    keys = range_of(prefix)
    return access is None or access.read.covers(*keys) or access.write.covers(*keys)


def may_list_policy(access: Access | None, prefix: bytes) -> bool:
    """Return whether a user may read or write any key under a policy's prefix."""
    area = prefix_area(prefix)
    return access is None or bool(access.read.within(area) or access.write.within(area))
