"""The Policies service, and the history of rollouts."""

from collections.abc import Sequence

import kvstore.types as t
from kvstore.client.base import ClientMethods, record
from kvstore.client.transport.json_codec import Data
from kvstore.types import calls


class PolicyMethods(ClientMethods):
    """Methods for prefix policies. With etcd, they raise ``KvError`` (NOT_FOUND)."""

    def policy_set(
        self,
        policy: t.Policy,
        *,
        force: bool = False,
        dry_run: bool = False,
        remove_history: bool = False,
        may_be_empty: bool = False,
    ) -> t.PolicySetResponse:
        """Add rules to the policy of a prefix, or create it. This requires root or an admin.

        Rules that ``policy`` leaves off stay as they are; ``policy_update`` turns them off.
        ``remove_history`` removes the history limits that ``policy`` does not have.
        ``may_be_empty`` omits the warning that no key has the prefix yet.

        This raises ``KvError`` if existing values violate the policy, unless ``force`` is set.
        With ``dry_run``, nothing changes, and the response lists the violations.
        """
        removed = t.HISTORY_RULES if remove_history else ()
        rules = [name for name in t.POLICY_RULES if getattr(policy, name) or name in removed]
        return self._write_policy(
            policy, rules, force=force, dry_run=dry_run, may_be_empty=may_be_empty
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
        """Like ``policy_set``, but zero, ``False`` or an empty string turns a rule off.

        The response lists the rules that keys lose. Unmasking stored secrets needs ``force``.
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
        return self._write_policy(policy, list(given), force=force, dry_run=dry_run)

    def _write_policy(
        self,
        policy: t.Policy,
        rules: list[str],
        *,
        force: bool,
        dry_run: bool,
        may_be_empty: bool = False,
    ) -> t.PolicySetResponse:
        request = t.PolicyChangeRequest(
            t.PolicyAction.SET,
            policy,
            rules=rules,
            force=force,
            dry_run=dry_run,
            may_be_empty=may_be_empty,
        )
        return self.call(calls.POLICY_CHANGE, request)

    def policy_delete(
        self, prefix: Data, *, force: bool = False, dry_run: bool = False
    ) -> t.PolicyDeleteResponse:
        """Delete the policy of exactly this prefix. This requires root or an admin.

        If that would unmask stored secrets or destroy retained history, this raises ``KvError``
        unless ``force`` is set. The response lists the rules that keys lose. With ``dry_run``,
        nothing changes.
        """
        policy = record(t.Policy, prefix=prefix)
        request = t.PolicyChangeRequest(t.PolicyAction.DELETE, policy, force=force, dry_run=dry_run)
        done = self.call(calls.POLICY_CHANGE, request)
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
