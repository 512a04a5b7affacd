"""The checks of the keys that gain rules or become secret."""

from collections.abc import Callable, Iterator
from typing import Final

from kvstore import types as t
from kvstore.client import prefix_end
from kvstore.tools.upgrade.cluster import Cluster, skipped_keys
from kvstore.tools.upgrade.findings import Affected, Result, Unchecked, shell_word
from kvstore.util.private_keys import LABEL_END, contains_private_key
from kvstore.util.quoting import escape_bytes

CANDIDATES_MAX: Final = 100_000
"""The most results that a member returns for one search."""

_NEW_RULES: Final = {
    "schema": ("the schema of {}", "--schema -"),
    "check_formats": ("format checks", "--check-formats"),
    "format": ("gateway validation", "--gateway"),
    "secret": ("masking", "--secret"),
}
"""The rules that the previous release did not inherit, each with its name and its option."""
_ANY_VALUE: Final = "{}"


def nested_policies(cluster: Cluster) -> Iterator[Result]:
    """Find the policies that will gain rules from enclosing ones."""
    return _inheriting_policies(cluster, _gained_rules)


def inherited_rules(cluster: Cluster) -> Iterator[Result]:
    """Find the policies that would lose the rules of enclosing ones in a rollback."""
    return _inheriting_policies(cluster, _lost_rules)


def _inheriting_policies(
    cluster: Cluster, describe: Callable[[t.Policy, t.Policy, list[str]], Affected]
) -> Iterator[Result]:
    yield from skipped_keys(cluster.policy_list.skipped)
    accumulated = t.rules_by_prefix(cluster.policy_list.policies)
    for policy in cluster.policy_list.policies:
        rules = accumulated[policy.prefix]
        gained = [name for name in t.inherited_rules(policy, rules) if name in _NEW_RULES]
        if _schema_text(rules) in ("", _ANY_VALUE):
            gained = [name for name in gained if name not in ("schema", "check_formats")]
        if gained:
            yield describe(policy, rules, gained)


def _schema_text(rules: t.Policy) -> str:
    return "".join(rules.schema.split())


def _rule_names(rules: t.Policy, fields: list[str]) -> str:
    return ", ".join(_NEW_RULES[name][0].format(escape_bytes(rules.prefix)) for name in fields)


def _set_command(policy: t.Policy, fields: list[str]) -> str:
    options = " ".join(_NEW_RULES[name][1] for name in fields)
    return f"kvstore policy set {shell_word(policy.prefix)} {options}"


def _lost_rules(policy: t.Policy, rules: t.Policy, lost: list[str]) -> Affected:
    problem = f"The policy only inherits {_rule_names(rules, lost)}, which a rollback would end."
    # A schema describes its own prefix, so it cannot be copied.
    copied = [name for name in lost if name != "schema"]
    advice = "Set the rules on the policy itself"
    if "schema" in lost:
        others = ", and set the other rules on it" if copied else ""
        advice = f"To keep its keys validated, give it a schema of its own{others}"
    command = _set_command(policy, copied) if copied else ""
    return Affected(escape_bytes(policy.prefix), problem, advice, command)


def _gained_rules(policy: t.Policy, rules: t.Policy, gained: list[str]) -> Affected:
    command = _set_command(policy, gained)
    advice = "If its keys should have these rules, set them now"
    if "schema" in gained:
        command = f"echo '{_ANY_VALUE}' | {command}"
        others = ", and get the other rules now" if gained[1:] else ""
        advice = f"If the schema describes its keys, accept this. Or let them stay exempt{others}"
    if "secret" in gained:
        advice = f"Move public keys out of the secret prefix. {advice}"
    problem = f"The policy will inherit {_rule_names(rules, gained)}."
    return Affected(escape_bytes(policy.prefix), problem, advice, command)


def private_keys(cluster: Cluster) -> Iterator[Result]:
    """Find the private keys that will be masked without a secret policy."""
    # A member of this release searches a private key only on request.
    with cluster.store.search(
        LABEL_END,
        place=t.SearchPlace.VALUES,
        limit=CANDIDATES_MAX,
        reveal=cluster.has_current_member,
    ) as hits:
        keys = sorted(hit.key_bytes for hit in hits)
    yield from skipped_keys(hits.skipped)
    if hits.more:
        yield Unchecked("", f"more than {CANDIDATES_MAX:,} values mention a private key")
    for key in keys:
        if key.startswith(t.SYSTEM_PREFIX) or cluster.policies.is_secret(key):
            continue
        stored = cluster.client.get(key, prefix_end(key), limit=1)
        if any(each.key == key and contains_private_key(each.value) for each in stored.kvs):
            yield _private_key(key, cluster.policies.rules(key), has_neighbors=stored.more)


def _private_key(key: bytes, rules: t.Policy, *, has_neighbors: bool) -> Affected:
    problem = (
        "The value has a private key, so history, search and exports will mask it, and only their "
        "owner will be able to read new files with it."
    )
    advice = "Add --reveal to the scripts that need it from those commands"
    # A policy would mask the neighbors too, and suspend the key's validation until the upgrade.
    if has_neighbors or rules.schema or rules.format:
        return Affected(escape_bytes(key), problem, f"{advice}, and accept this")
    command = f"kvstore policy set {shell_word(key)} --secret"
    if rules.require_message:
        # A member of the previous release does not copy it to a nested policy.
        command += " --require-message"
    return Affected(escape_bytes(key), problem, f"{advice}, and mask it now", command)
