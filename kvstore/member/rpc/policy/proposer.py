"""Proposes policy changes, which depend on the policies that they replace.

A change is planned on the member's state, and proposed as a complete policy. The state machine
rejects it if another change came first (``kvstore/store/apply/policy_conflicts.py``). A member
serializes its own changes, so that they do not reject each other.
"""

import asyncio
from typing import Any

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.sliced_task import run_sliced
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.policy.delegated import check_admin_change, check_overriding_policies
from kvstore.member.rpc.policy.first_history import history_copies
from kvstore.member.rpc.policy.stored_losses import mark_stored_losses, require_force
from kvstore.member.rpc.prefix_reads import range_of
from kvstore.member.rpc.waiter import call_async
from kvstore.store.apply.policy_conflicts import basis_digest
from kvstore.store.auth.authorize import is_unrestricted
from kvstore.store.auth.identity import Identity
from kvstore.store.commands import Kind, WriteMetadata
from kvstore.store.mvcc.policies import check_policy


class PolicyProposer:
    """Plans and proposes authorized policy changes, on a member that has caught up."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._lock = asyncio.Lock()

    async def preview(
        self, request: t.PolicyChangeRequest, identity: Identity
    ) -> t.PolicySetResponse:
        """Return the outcome that a change would have now.

        Raises:
            KvError: INVALID_POLICY, POLICY_NOT_FOUND, PERMISSION_DENIED or POLICY_NEEDS_FORCE.
        """
        prefix, store = _prefix_of(request), self._backend.machine.store
        if request.action != t.PolicyAction.DELETE:
            check_policy(request.policy)
        plan = t.plan_policy(request, self._around(prefix))
        auth = self._backend.machine.auth
        is_admin = not is_unrestricted(auth, identity)
        if plan.policy is not None:
            plan = plan._replace(policy=replace(plan.policy, delegated=is_admin))
        copies = history_copies(plan.policy, self._around(prefix))
        if is_admin:
            check_admin_change(store.policies, auth.access(identity.user), prefix, plan.policy)
        elif not request.force:
            check_overriding_policies(store.policies, prefix, plan.policy, copies.policies)
        response = t.PolicySetResponse(
            header=self._backend.header(),
            losses=plan.losses,
            policy=plan.policy,
            previous=store.policies.get(prefix),
            warnings=copies.warnings(),
        )
        if plan.losses:
            round_robin = self._backend.round_robin
            budget = round_robin.new_budget()
            await run_sliced(round_robin, mark_stored_losses(store, request, plan, budget), budget)
        if not request.dry_run:
            require_force(request, plan.losses)
        return response

    async def commit(
        self,
        request: t.PolicyChangeRequest,
        checked: t.Policy | None,
        caller: CallContext,
        identity: Identity,
    ) -> t.PolicySetResponse | None:
        """Apply a change, or return None if the caller must start over.

        Args:
            request: The change.
            checked: The policy that existing values were validated against, if any.
            caller: The caller.
            identity: Who the caller was authorized as.

        Raises:
            KvError: The change failed.
        """
        prefix = _prefix_of(request)
        async with self._lock:
            planned_on = self._around(prefix)
            covering = t.covering_policies(prefix, planned_on)
            response = await self.preview(request, identity)
            policy = response.policy
            # Another member's change may have been applied while the stored data was scanned.
            if self._around(prefix) != planned_on:
                return None
            if checked and policy and _checks(checked) != _checks(policy):
                return None
            try:
                # The copies come first, so that repeating an interrupted change completes them.
                for copy in history_copies(policy, planned_on).policies:
                    nested = replace(copy, keep_versions=0, keep_seconds=0)
                    if self._backend.machine.policies.get(copy.prefix) != nested:
                        return None
                    await self._propose(copy.prefix, copy, caller)
                if t.covering_policies(prefix, self._around(prefix)) != covering:
                    return None
                applied = await self._propose(prefix, policy, caller)
            except KvError as error:
                if ErrorKind.POLICY_CHANGED.matches(error):
                    return None
                raise
        response.header, response.policy_revision = applied.header, applied.policy_revision
        return response

    def _around(self, prefix: bytes) -> list[t.Policy]:
        """Return the policy of a prefix, the enclosing ones and the nested ones."""
        return self._backend.machine.policies.with_enclosing(*range_of(prefix))

    async def _propose(
        self, prefix: bytes, policy: t.Policy | None, caller: CallContext
    ) -> t.PolicySetResponse | t.PolicyDeleteResponse:
        backend = self._backend
        metadata = WriteMetadata(policy_revision=basis_digest(backend.machine.policies, prefix))
        kind = Kind.POLICY_DELETE if policy is None else Kind.POLICY_SET

        def propose(body: Any, caller: CallContext, reply: Reply[Any]) -> None:
            def admitted(identity: Identity) -> None:
                backend.propose(kind, body, caller, reply, identity=identity, metadata=metadata)

            backend.admit(body, caller, reply, admitted)

        body = t.PolicyDeleteRequest(prefix) if policy is None else t.PolicySetRequest(policy)
        applied: t.PolicySetResponse | t.PolicyDeleteResponse = await call_async(
            propose, body, caller
        )
        return applied


def _checks(policy: t.Policy) -> tuple[str, str, bool]:
    return policy.schema, policy.format, policy.check_formats


def _prefix_of(request: t.PolicyChangeRequest) -> bytes:
    return b"" if request.policy is None else request.policy.prefix
