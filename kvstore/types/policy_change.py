"""Plans a policy change: the policy that results, and the rules that keys lose."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore.errors import ErrorKind, KvError
from kvstore.types.policy import Policy, PolicyAction, PolicyChangeRequest, PolicyLoss
from kvstore.types.policy_rules import ACCUMULATING_RULES, accumulated_rules
from kvstore.types.prefixes import GATEWAY
from kvstore.util import quoting
from kvstore.util.durations import format_duration

__all__ = [
    "HISTORY_RULES",
    "POLICY_RULES",
    "PolicyPlan",
    "history_limit_text",
    "named_rules",
    "plan_policy",
    "rollout_required",
    "strictest_rollout_policy",
]

POLICY_RULES: Final = tuple(
    name for name in Policy.__struct_fields__ if name not in ("prefix", "delegated")
)
"""The names that ``PolicyChangeRequest.rules`` accepts."""
HISTORY_RULES: Final = ("keep_versions", "keep_seconds")

_NESTED_NAMES_MAX: Final = 5
_ACCEPTS_ALL: Final = ("", "{}", "true")
"""The schemas that check nothing, without whitespace."""
_ROLLOUT_LOSSES: Final = (
    ("require_rollout", "the rollout requirement", "any writer can change them directly"),
    ("require_approval", "the approval requirement", "one user can change them alone"),
)


class PolicyPlan(NamedTuple):
    """The outcome of a policy change. ``policy`` is None for a deletion."""

    policy: Policy | None
    losses: list[PolicyLoss]


def plan_policy(request: PolicyChangeRequest, policies: Sequence[Policy]) -> PolicyPlan:
    """Compute the outcome of a change.

    Args:
        request: The change.
        policies: The current policies, sorted by prefix. The enclosing and nested ones, and
            the prefix's own, are enough.

    Raises:
        KvError: INVALID_POLICY or POLICY_NOT_FOUND.
    """
    given = request.policy
    if given is None:
        raise ErrorKind.INVALID_POLICY.detailed("the request has no policy")
    if request.action not in list(PolicyAction):
        raise ErrorKind.INVALID_POLICY.detailed("action must be SET, UPDATE or DELETE")
    if not set(request.rules) <= set(POLICY_RULES):
        raise ErrorKind.INVALID_POLICY.detailed(f"rules must be among {', '.join(POLICY_RULES)}")
    prefix = given.prefix
    matching = [each for each in policies if prefix.startswith(each.prefix)]
    enclosing = [each for each in matching if each.prefix != prefix]
    if matching == enclosing and request.action == PolicyAction.DELETE:
        error = ErrorKind.POLICY_NOT_FOUND.error()
        error.hint = f"{_quoted(prefix)} has no policy of its own; list the policies"
        raise error
    policy = None
    if request.action != PolicyAction.DELETE:
        own = matching[-1] if matching != enclosing else None
        named = named_rules(request)
        _check_effect(given, named, own, enclosing)
        policy = _resulting_policy(given, named, own or _new_policy(prefix, named, enclosing))
    remaining = enclosing if policy is None else [*enclosing, policy]
    return PolicyPlan(policy, _losses(prefix, matching, remaining, policies))


def named_rules(request: PolicyChangeRequest) -> list[str]:
    """Return the rules that a change sets or turns off. It keeps all others."""
    return [name for name in POLICY_RULES if name in request.rules or getattr(request.policy, name)]


def _new_policy(prefix: bytes, named: Sequence[str], enclosing: Sequence[Policy]) -> Policy:
    """Return a policy that changes nothing, by copying the rules that do not accumulate."""
    nearest = enclosing[-1] if enclosing else Policy()
    policy = Policy(prefix=prefix, require_message=nearest.require_message)
    if any(name in named for name in HISTORY_RULES):
        return policy
    return replace(policy, keep_versions=nearest.keep_versions, keep_seconds=nearest.keep_seconds)


def _resulting_policy(given: Policy, named: Sequence[str], before: Policy) -> Policy:
    """Return the prefix's own policy after a change."""
    policy = replace(before, **{name: getattr(given, name) for name in named})
    if (policy.require_approval or policy.min_bake_seconds) and not policy.require_rollout:
        rule = "require_approval" if policy.require_approval else "min_bake_seconds"
        if "require_rollout" in named:
            raise ErrorKind.INVALID_POLICY.detailed(
                f"{rule} implies require_rollout; turn off both, or neither"
            )
        return replace(policy, require_rollout=True)
    return policy


def _check_effect(
    given: Policy, named: Sequence[str], own: Policy | None, enclosing: Sequence[Policy]
) -> None:
    """Reject a change that does nothing but try to lift rules of enclosing policies."""
    owners = []
    for name in named:
        setting = [each for each in enclosing if name in ACCUMULATING_RULES and getattr(each, name)]
        if not setting or getattr(given, name) or (own is not None and getattr(own, name)):
            return
        owners.append(setting[-1])
    if owners:
        advice = "turn it off there" + ("" if owners[0].delegated else ", which only root can do")
        if named[0] == "schema":
            advice = "to exempt these keys, give them the schema {}, which accepts everything"
        raise ErrorKind.INVALID_POLICY.detailed(
            f"{named[0]} comes from the policy on {_quoted(owners[0].prefix)}, and a nested policy "
            f"cannot lift it; {advice}"
        )


def _losses(
    prefix: bytes,
    matching: Sequence[Policy],
    remaining: Sequence[Policy],
    policies: Sequence[Policy],
) -> list[PolicyLoss]:
    """Describe the rules that the keys under a prefix lose.

    Args:
        prefix: The prefix whose policy changes.
        matching: The policies that cover it before the change, outermost first.
        remaining: Those that cover it afterward.
        policies: The current policies, including the nested ones.
    """
    before, after = accumulated_rules(prefix, matching), accumulated_rules(prefix, remaining)
    exists = bool(matching) and matching[-1].prefix == prefix
    subject = f"Keys under {_quoted(prefix)}" if prefix else "Keys without a more specific policy"
    if before.schema and before.prefix == after.prefix and _checks_values(after.schema):
        # A new version of a policy's own schema is no loss, unlike hiding another policy's.
        before = replace(before, schema=after.schema)
    losses = []
    for rule, name, effect in _lost_rules(prefix, before, after):
        owner = _owner(rule, matching).prefix
        source = "" if owner == prefix else f" of the policy on {_quoted(owner)}"
        losses.append(PolicyLoss(rule, f"{subject} lose {name}{source}: {effect}."))
    losses += [
        PolicyLoss(rule, f"{subject} lose {name}: {effect}.")
        for rule, name, effect in _lost_rollout_rules(before, remaining)
    ]
    if (
        exists
        and before.quota_bytes
        and not any(each.prefix == prefix and each.quota_bytes for each in remaining)
    ):
        quota = f"the quota of {before.quota_bytes:,} bytes{_nested_text(prefix, policies)}"
        losses.append(PolicyLoss("quota", f"{subject} lose {quota}."))
    return losses


def _checks_values(schema: str) -> bool:
    return "".join(schema.split()) not in _ACCEPTS_ALL


def _owner(rule: str, matching: Sequence[Policy]) -> Policy:
    """Return the policy that a key gets a rule from, given the rule's ID in a ``PolicyLoss``."""
    field = "format" if rule == "gateway" else rule
    if field not in ACCUMULATING_RULES:
        return matching[-1]
    return next(each for each in reversed(matching) if getattr(each, field))


def _lost_rollout_rules(
    before: Policy, remaining: Sequence[Policy]
) -> Iterator[tuple[str, str, str]]:
    """Yield the lost rules among those that also apply to the keys of nested policies."""
    for rule, name, effect in _ROLLOUT_LOSSES:
        if getattr(before, rule) and not any(getattr(each, rule) for each in remaining):
            yield rule, name, effect
    bake = max((each.min_bake_seconds for each in remaining), default=0)
    if before.min_bake_seconds > bake:
        effect = f"rollouts can bake for {bake}s" if bake else "rollouts need no canary step"
        yield "min_bake", f"the minimum bake time of {before.min_bake_seconds}s", effect


def rename_losses(
    old: bytes, new: bytes, matching: Sequence[Policy], remaining: Sequence[Policy]
) -> Iterator[str]:
    """Describe each rule that a key has under its old name, but not under the new one.

    Args:
        old: The old name.
        new: The new name.
        matching: The policies that cover the old name, outermost first.
        remaining: Those that cover the new one.
    """
    before, after = accumulated_rules(old, matching), accumulated_rules(new, remaining)
    if old.removeprefix(before.prefix) == new.removeprefix(after.prefix):
        # The same schema then describes the key in the same way.
        after = replace(after, prefix=before.prefix)
    for rule, name, effect in _lost_rules(old, before, after):
        # The versions so far stay with the old name.
        result = "fewer of the future versions are kept" if rule == "history" else effect
        yield f"{name} of the policy on {_quoted(_owner(rule, matching).prefix)}: {result}"
    has_new_quota = any(each.quota_bytes for each in remaining if each not in matching)
    for policy in (each for each in matching if each not in remaining):
        source = f"of the policy on {_quoted(policy.prefix)}"
        for _, name, effect in _lost_rollout_rules(policy, remaining):
            yield f"{name} {source}: {effect}"
        if policy.quota_bytes and not has_new_quota:
            yield f"the quota of {policy.quota_bytes:,} bytes {source}"


def strictest_rollout_policy(policies: Iterable[Policy]) -> Policy | None:
    """Return the first policy that requires an approval, or else a rollout."""
    requiring = (each for each in policies if each.require_rollout)
    return max(requiring, key=lambda each: each.require_approval, default=None)


def rollout_required(policy: Policy, advice: str = "") -> KvError:
    """Return the error for a direct change under a policy that requires a rollout.

    Args:
        policy: The policy with the rule.
        advice: How to make the change as a rollout, if not with ``kvstore rollout``.
    """
    prefix = _quoted(policy.prefix)
    command = f"kvstore rollout PATH --prefix {quoting.command(policy.prefix)}"
    advice = advice or f"run `{command}` (or add --rollout to put or edit)"
    approval = " and have another user approve it" if policy.require_approval else ""
    who = "root or the team's admin" if policy.delegated else "root"
    return ErrorKind.ROLLOUT_REQUIRED.detailed(
        f"keys under {prefix} cannot be changed directly"
    ).advise(f"; {advice}{approval}, or as {who} pass --emergency and a message")


def history_limit_text(policy: Policy) -> str:
    """Describe a policy's history limit, such as ``5 versions, 90d``; empty if it has none."""
    duration = format_duration(policy.keep_seconds, exact=True) if policy.keep_seconds else ""
    versions = f"{policy.keep_versions} version{'s' if policy.keep_versions != 1 else ''}"
    return ", ".join(filter(None, (versions if policy.keep_versions else "", duration)))


def _lost_rules(prefix: bytes, before: Policy, after: Policy) -> Iterator[tuple[str, str, str]]:
    """Yield the ID, name and effect of each rule that keys lose when ``after`` takes over."""
    # A schema describes its own prefix, so the same text means something else under another.
    if before.schema and (before.prefix, before.schema) != (after.prefix, after.schema):
        effect = (
            "another schema replaces it" if after.schema else "values are not checked against it"
        )
        yield "schema", "the schema", effect
    if before.schema and before.check_formats and after.schema and not after.check_formats:
        yield "check_formats", "the format checks", 'the "format" keyword is ignored'
    has_documents = prefix.startswith(GATEWAY) or GATEWAY.startswith(prefix)
    if before.format and not after.format and has_documents:
        yield "gateway", "the gateway validation", "invalid documents are accepted"
    if before.require_message and not after.require_message:
        yield "require_message", "the message requirement", "writes need no message"
    if before.secret and not after.secret:
        yield "secret", "the secret masking", "values are no longer masked"
    if old := history_limit_text(before):
        if not history_limit_text(after):
            effect = "all retained versions are deleted permanently"
            yield "history", f"the history limit ({old})", effect
        elif excess := " or ".join(_excess_versions(before, after)):
            effect = f"retained versions {excess} are deleted permanently (the limit was {old})"
            yield "history", "part of the history", effect


def _excess_versions(before: Policy, after: Policy) -> Iterator[str]:
    """Describe the versions that each new or shorter history limit excludes."""
    if after.keep_versions and not 0 < before.keep_versions <= after.keep_versions:
        yield f"beyond the last {after.keep_versions}"
    if after.keep_seconds and not 0 < before.keep_seconds <= after.keep_seconds:
        duration = history_limit_text(Policy(keep_seconds=after.keep_seconds))
        yield f"replaced more than {duration} ago"


def _nested_text(prefix: bytes, policies: Sequence[Policy]) -> str:
    nested = [p.prefix for p in policies if p.prefix.startswith(prefix) and p.prefix != prefix]
    names = ", ".join(map(_quoted, nested[:_NESTED_NAMES_MAX]))
    more = f" and {len(nested) - _NESTED_NAMES_MAX} more" if len(nested) > _NESTED_NAMES_MAX else ""
    return f", and so do those of the nested policies on {names}{more}" if nested else ""


def _quoted(prefix: bytes) -> str:
    text = prefix.decode(errors="backslashreplace")
    return '"' + "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text) + '"'
