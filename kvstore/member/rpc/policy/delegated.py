"""A member's checks of the policies that admins set, beyond those that apply repeats."""

from collections.abc import Sequence
from typing import Final

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.rpc.policy.prefix_quota import quota_exceeded
from kvstore.member.rpc.policy.stored_losses import policies_after
from kvstore.member.rpc.prefix_reads import range_of
from kvstore.schemas.checker import key_text
from kvstore.store.auth.access import Access
from kvstore.store.auth.delegation import check_policy_change, lifted_rules
from kvstore.store.mvcc.policies import PolicyTable, keeps_history, schema_account
from kvstore.types.prefixes import SERVICES
from kvstore.util.quoting import some_of

ADMIN_POLICIES_MAX: Final = 256
"""The limit per administered prefix, which keeps one team from using up the cluster's policies."""


def check_admin_change(
    policies: PolicyTable, access: Access, prefix: bytes, policy: t.Policy | None
) -> None:
    """Check an admin's change as apply will, and that there is room for it.

    Raises:
        KvError: PERMISSION_DENIED, INVALID_POLICY or PREFIX_QUOTA_EXCEEDED.
    """
    check_policy_change(policies, prefix, policy)
    if policy is not None:
        _check_space(policies, policy)
    if policies.get(prefix) is not None:
        return
    administered = max(filter(prefix.startswith, access.admin), key=len, default=prefix)
    count = sum(each.delegated and each.prefix.startswith(administered) for each in policies)
    if count >= ADMIN_POLICIES_MAX:
        raise ErrorKind.INVALID_POLICY.detailed(
            f"admins can set at most {ADMIN_POLICIES_MAX} policies under "
            f"{key_text(administered)}; delete one first"
        )


def _check_space(policies: PolicyTable, policy: t.Policy) -> None:
    """Reject a schema that exceeds root's quota, and history that none of root's quotas limits."""
    growth = len(policy.schema) - len((policies.get(policy.prefix) or t.Policy()).schema)
    account = schema_account(policy.prefix)
    for each in _quotas_of_root(policies, account) if growth > 0 else ():
        if policies.size_of(each.prefix) + growth > each.quota_bytes:
            raise quota_exceeded(policies, each, account, growth, in_team=True)
    before = policies.match(policy.prefix) or t.Policy()
    history = policy.keep_versions, policy.keep_seconds
    adds_history = keeps_history(policy) and history != (before.keep_versions, before.keep_seconds)
    is_unlimited = policy.prefix.startswith(SERVICES) and not _quotas_of_root(
        policies, policy.prefix
    )
    if adds_history and is_unlimited:
        raise ErrorKind.INVALID_POLICY.detailed(
            "registrations have no quota, so only root can keep their history; ask root"
        )


def _quotas_of_root(policies: PolicyTable, key: bytes) -> list[t.Policy]:
    return [it for it in policies.with_enclosing(key, b"") if it.quota_bytes and not it.delegated]


def check_overriding_policies(
    policies: PolicyTable, prefix: bytes, policy: t.Policy | None, copies: Sequence[t.Policy]
) -> None:
    """Reject root's change if an admin's earlier policy would exempt keys from a new rule.

    ``copies`` are the nested policies that the change replaces too.

    Raises:
        KvError: POLICY_NEEDS_FORCE.
    """
    nested = [
        each
        for each in policies.overlapping(*range_of(prefix))
        if each.delegated and len(each.prefix) > len(prefix)
    ]
    if not nested:
        return
    after = policies_after(policies, prefix, policy)
    for copy in copies:
        after.put(copy, 0)
    conflicts = [
        f"the policy on {key_text(each.prefix)} would {effect}"
        for each in nested
        for names, effect in lifted_rules(after, after.get(each.prefix) or each)
        if names not in dict(lifted_rules(policies, each))
    ]
    if conflicts:
        raise ErrorKind.POLICY_NEEDS_FORCE.detailed(
            f"{some_of(conflicts)}; change or delete that first"
        ).advise(", or pass --force to exempt its keys")


def takeover_warnings(policy: t.Policy | None, old: t.Policy | None) -> list[str]:
    """Tell root that its change takes a policy from the team that set it."""
    if policy is None or policy.delegated or old is None or not old.delegated:
        return []
    warning = (
        "A team set this policy. After root's change, only root can change it, including its "
        "schema. To leave it with the team, set root's rules on the team's own prefix instead. To "
        "hand it back, delete it, and let the team set it again."
    )
    return [warning]
