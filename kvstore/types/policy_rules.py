"""The rules that apply to a key, and whether a value is secret.

A nested policy adds rules, and cannot lift them. With a secret ``config/shop/`` that has a schema,
and a ``config/shop/db/`` that only keeps history, ``config/shop/db/port`` is masked, validated and
retained.

Members, commands and clients all decide with these functions. The console has the same rules in
``static/lib/policies.js``. The state machine uses none of them.
"""

from collections.abc import Iterable
from functools import reduce
from typing import Final, Protocol

from msgspec.structs import replace

from kvstore.types.policy import SYSTEM_PREFIX, Policy
from kvstore.util.private_keys import any_private_key, split_at_private_keys

ACCUMULATING_RULES: Final = (
    "schema",
    "check_formats",
    "format",
    "secret",
    "require_rollout",
    "require_approval",
    "min_bake_seconds",
)
"""The fields of a policy that also apply to the keys of its nested policies."""


class SecretPolicies(Protocol):
    """A table of policies."""

    def is_secret(self, key: bytes) -> bool:
        """Return whether any policy that covers a key masks its value."""


def is_secret_value(policies: SecretPolicies, key: bytes, *values: bytes | None) -> bool:
    """Return whether to mask a key's values: a policy says so, or one has a PEM private key.

    Pass both sides of a change. None is a missing value.
    """
    return policies.is_secret(key) or any_private_key(*values)


def secret_parts(values: Iterable[tuple[bytes, bool]]) -> list[bytes]:
    """Return the strings to mask in a message, given each value and whether a policy masks it.

    Without a policy, the settings beside a private key stay readable in a program's error.
    """
    parts = (
        part
        for value, has_policy in values
        for part in ([value] if has_policy else split_at_private_keys(value)[1::2])
    )
    return list(dict.fromkeys(parts))


def accumulated_rules(key: bytes, policies: Iterable[Policy]) -> Policy:
    """Return the rules that apply to a key, given any policies in any order.

    The history limits, the message requirement and the quota are those of the nearest policy;
    enclosing quotas limit their own prefixes. ``prefix`` is that of the nearest schema, which
    describes it, or else that of the nearest policy. Without a policy, no rule is set.
    """
    return reduce(with_nested_policy, covering_policies(key, policies), Policy())


def with_nested_policy(rules: Policy, nested: Policy) -> Policy:
    """Return the rules under a policy, given those that accumulate above it."""
    described = rules if rules.schema and not nested.schema else nested
    return replace(
        nested,
        prefix=described.prefix,
        schema=described.schema,
        check_formats=rules.check_formats or nested.check_formats,
        format=nested.format or rules.format,
        secret=rules.secret or nested.secret,
        require_rollout=rules.require_rollout or nested.require_rollout,
        require_approval=rules.require_approval or nested.require_approval,
        min_bake_seconds=max(rules.min_bake_seconds, nested.min_bake_seconds),
    )


def covering_policies(key: bytes, policies: Iterable[Policy]) -> list[Policy]:
    """Return the policies whose prefixes a key has, outermost first. Reserved keys have none."""
    if key.startswith(SYSTEM_PREFIX):
        return []
    covering = (each for each in policies if key.startswith(each.prefix))
    return sorted(covering, key=lambda each: each.prefix)


def rules_by_prefix(policies: Iterable[Policy]) -> dict[bytes, Policy]:
    """Return ``accumulated_rules`` for the prefix of each policy, sorted, in a single pass."""
    rules: dict[bytes, Policy] = {}
    enclosing: list[bytes] = []
    for policy in sorted(policies, key=lambda each: each.prefix):
        while enclosing and not policy.prefix.startswith(enclosing[-1]):
            enclosing.pop()
        above = rules[enclosing[-1]] if enclosing else Policy()
        rules[policy.prefix] = with_nested_policy(above, policy)
        enclosing.append(policy.prefix)
    return rules


def schema_rules(policies: Iterable[Policy]) -> list[Policy]:
    """Return the accumulated rules of each policy that has a schema of its own, sorted."""
    by_prefix = rules_by_prefix(policies)
    return [each for prefix, each in by_prefix.items() if each.schema and each.prefix == prefix]


def inherited_rules(policy: Policy, rules: Policy) -> list[str]:
    """Name the fields that a policy gains from enclosing ones, given its accumulated rules."""
    return [name for name in ACCUMULATING_RULES if getattr(rules, name) != getattr(policy, name)]
