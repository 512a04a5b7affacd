"""The Policies service, and the history of rollouts."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

import kvstore.types as t
from kvstore.client.base import ClientMethods, record
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.retry import is_unknown_call
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import calls

_NEWER_RULES: Final = ("require_rollout", "require_approval", "check_formats", "min_bake_seconds")


class PolicyMethods(ClientMethods):
    """Methods for prefix policies. etcd and version 0.1.0 raise ``KvError`` (NOT_FOUND)."""

    def policy_set(
        self,
        policy: t.Policy,
        *,
        force: bool = False,
        dry_run: bool = False,
        remove_history: bool = False,
    ) -> t.PolicySetResponse:
        """Create or replace the policy of a prefix. This requires the root role.

        If the policy has no history limit, the keys keep their current one, unless
        ``remove_history`` is set. The response lists the rules that keys lose.

        If existing values violate the policy, this raises ``KvError`` unless ``force`` is set.
        With ``dry_run``, nothing changes, and the response lists the violations.
        """
        rules = list(t.HISTORY_RULES) if remove_history else []
        return self._change(
            t.PolicyChangeRequest(t.PolicyAction.SET, policy, rules, force=force, dry_run=dry_run)
        )

    def policy_update(
        self,
        prefix: Data,
        *,
        schema: str | None = None,
        format: str | None = None,  # noqa: A002 # the name of the policy's field
        keep_versions: int | None = None,
        keep_seconds: int | None = None,
        require_message: bool | None = None,
        secret: bool | None = None,
        quota_bytes: int | None = None,
        require_rollout: bool | None = None,
        require_approval: bool | None = None,
        check_formats: bool | None = None,
        min_bake_seconds: int | None = None,
        force: bool = False,
        dry_run: bool = False,
    ) -> t.PolicySetResponse:
        """Change only the given rules of an existing policy. This requires the root role.

        Zero, ``False`` or an empty string turns a rule off. See ``policy_set`` for the rest.
        """
        rules = {
            "schema": schema,
            "format": format,
            "keep_versions": keep_versions,
            "keep_seconds": keep_seconds,
            "require_message": require_message,
            "secret": secret,
            "quota_bytes": quota_bytes,
            "require_rollout": require_rollout,
            "require_approval": require_approval,
            "check_formats": check_formats,
            "min_bake_seconds": min_bake_seconds,
        }
        given = {name: value for name, value in rules.items() if value is not None}
        policy = record(t.Policy, prefix=prefix, **given)
        return self._change(
            t.PolicyChangeRequest(
                t.PolicyAction.UPDATE, policy, list(given), force=force, dry_run=dry_run
            )
        )

    def policy_delete(self, prefix: Data, *, dry_run: bool = False) -> t.PolicyDeleteResponse:
        """Delete the policy of exactly this prefix. This requires the root role.

        The response lists the rules that keys lose. With ``dry_run``, nothing changes.
        """
        policy = record(t.Policy, prefix=prefix)
        done = self._change(t.PolicyChangeRequest(t.PolicyAction.DELETE, policy, dry_run=dry_run))
        return t.PolicyDeleteResponse(done.header, done.policy_revision, done.losses, done.previous)

    def policy_list(
        self, prefix: Data = "", *, exact: bool = False, serializable: bool = False
    ) -> t.PolicyListResponse:
        """List the policies that apply to any key under a prefix, or only the ``exact`` one."""
        request = record(t.PolicyListRequest, prefix=prefix, exact=exact, serializable=serializable)
        return self.call(calls.POLICY_LIST, request)

    def policy_validate(
        self,
        puts: Sequence[t.PutRequest] = (),
        deletes: Sequence[t.DeleteRangeRequest] = (),
        *,
        whole: bool = False,
    ) -> t.PolicyValidateResponse:
        """Check writes against the schemas without applying them.

        With ``whole``, also check the rules that span keys on the state that would result.
        """
        request = t.PolicyValidateRequest(list(puts), list(deletes), whole)
        return self.call(calls.POLICY_VALIDATE, request)

    def rollout_list(self, prefix: Data = "", *, values: bool = True) -> list[t.Rollout]:
        """List the rollouts in progress and the last 50 finished ones, newest first.

        With ``values``, changes include their old and new values, which may be truncated or masked.
        """
        request = record(t.RolloutStatusRequest, prefix=prefix, values=values, history=True)
        return self.call(calls.ROLLOUT_STATUS, request).rollouts

    def _change(self, request: t.PolicyChangeRequest) -> t.PolicySetResponse:
        """Send a change. Members before 0.4.0 ignore some rules, so try those first."""
        newer = [name for name in _NEWER_RULES if getattr(request.policy, name)]
        if newer and not request.dry_run:
            self._change(replace(request, dry_run=True))
        response = self._send_change(request, newer)
        if not all(getattr(response.policy, name, False) for name in newer):
            raise _too_old(newer)
        return response

    def _send_change(self, request: t.PolicyChangeRequest, newer: list[str]) -> t.PolicySetResponse:
        try:
            return self.call(calls.POLICY_CHANGE, request)
        except KvError as error:
            if not is_unknown_call(error) or ErrorKind.POLICY_NOT_FOUND.matches(error):
                raise
        if newer:
            raise _too_old(newer)
        return self._change_on_older_member(request)

    def _change_on_older_member(self, request: t.PolicyChangeRequest) -> t.PolicySetResponse:
        """Plan a change here, because a 0.2.0 member would drop an omitted history limit."""
        assert request.policy is not None, "every caller passes a policy"
        prefix = as_bytes("prefix", request.policy.prefix)
        listed = self.policy_list(prefix[:-1])
        if request.action == t.PolicyAction.UPDATE:
            raise KvError(
                Code.UNIMPLEMENTED,
                "kvstore: this member is too old to update a policy",
                hint="upgrade it, or set the policy with all of its rules",
            )
        request = replace(request, policy=replace(request.policy, prefix=prefix))
        policy, losses = t.plan_policy(request, listed.policies)
        response = t.PolicySetResponse(listed.header)
        if policy is not None:
            query = t.PolicySetRequest(policy, force=request.force, dry_run=request.dry_run)
            response = self.call(calls.POLICY_SET, query)
            if response.policy not in (None, policy):
                # An upgraded member received this call, and kept the history limit.
                raise ErrorKind.POLICY_CHANGED.error()
        elif not request.dry_run:
            deletion = t.PolicyDeleteRequest(prefix)
            deleted = self.call(calls.POLICY_DELETE, deletion)
            response = t.PolicySetResponse(deleted.header, deleted.policy_revision)
        previous = next((each for each in listed.policies if each.prefix == prefix), None)
        return replace(response, losses=losses, policy=policy, previous=previous)


def _too_old(rules: list[str]) -> KvError:
    return ErrorKind.UPGRADE_REQUIRED.detailed(f"this member does not support {', '.join(rules)}")
