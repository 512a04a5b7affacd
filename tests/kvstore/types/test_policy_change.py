"""The policy that a change produces, and the rules that keys lose through it."""

from typing import Any

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.types.policy_change import rename_losses

SET, UPDATE, DELETE = t.PolicyAction
PREFIXES = (b"", b"gateway/", b"gateway/a/", b"gateway/a/b/", b"gateway/c/")
ALL = t.Policy(
    prefix=b"app/",
    schema="{}",
    keep_seconds=90 * 86_400,
    require_message=True,
    secret=True,
    quota_bytes=5000,
)
CHECKING = '{"required": ["port"]}'
POLICIES = st.builds(
    t.Policy,
    prefix=st.sampled_from(PREFIXES),
    schema=st.sampled_from(["", "{}", "true", CHECKING]),
    keep_versions=st.integers(0, 2),
    keep_seconds=st.integers(0, 2),
    require_message=st.booleans(),
    secret=st.booleans(),
    quota_bytes=st.sampled_from([0, 100]),
    format=st.sampled_from(["", "gateway"]),
)


def messages(action: t.PolicyAction, policies: list[t.Policy], **fields: Any) -> list[str]:
    request = t.PolicyChangeRequest(action, t.Policy(**fields), [*fields.keys() - {"prefix"}])
    return [loss.message for loss in t.plan_policy(request, policies).losses]


def guarantees(policies: list[t.Policy], key: bytes) -> set[tuple[Any, ...]]:
    """Return what the policies enforce for a key, and which old versions they retain."""
    table = PolicyTable()
    for each in policies:
        table.put(each, 0)
    policy = table.rules(key) or t.Policy()
    rules: dict[tuple[Any, ...], object] = {
        ("schema", policy.prefix, policy.schema): policy.schema,
        ("gateway",): policy.format,
        ("require_message",): policy.require_message,
        ("secret",): policy.secret,
    }
    rules |= {("quota", p.prefix): p.quota_bytes for p in policies if key.startswith(p.prefix)}
    if policy.keep_versions or policy.keep_seconds:
        for count in range(1, (policy.keep_versions or 3) + 1):
            rules |= {("history", count, age + 1): True for age in range(policy.keep_seconds or 3)}
    return {rule for rule, is_on in rules.items() if is_on}


@given(
    st.lists(POLICIES, unique_by=lambda policy: policy.prefix),
    st.sampled_from(t.PolicyAction),
    POLICIES,
    st.lists(st.sampled_from(t.POLICY_RULES), unique=True),
)
def test_exactly_the_rules_that_any_key_loses_are_named(
    before: list[t.Policy], action: t.PolicyAction, policy: t.Policy, rules: list[str]
) -> None:
    before.sort(key=lambda each: each.prefix)
    others = [each for each in before if each.prefix != policy.prefix]
    assume(action != DELETE or others != before)
    request = t.PolicyChangeRequest(action, policy, rules)
    try:
        plan = t.plan_policy(request, before)
    except KvError as error:
        assume("cannot lift" not in error.message)
        raise
    after = [*others, plan.policy] if plan.policy else others
    keys = [prefix + b"key" for prefix in PREFIXES]
    lost = {rule[0] for key in keys for rule in guarantees(before, key) - guarantees(after, key)}
    had_schema = any(each.schema for each in before if each.prefix == policy.prefix)
    if had_schema and plan.policy and plan.policy.schema == CHECKING:
        lost.discard("schema")
    assert sorted(loss.rule for loss in plan.losses) == sorted(lost)
    ids = {"format": "gateway", "quota_bytes": "quota"} | dict.fromkeys(t.HISTORY_RULES, "history")
    if action != DELETE:
        assert lost <= {ids.get(name, name) for name in t.named_rules(request)}


def test_replaced_rules_are_described() -> None:
    nested = [t.Policy(prefix=b"app/%d/" % number) for number in range(7)]
    off = {"schema": "", "require_message": False, "secret": False, "quota_bytes": 0}
    assert messages(SET, [ALL, *nested], prefix=b"app/", keep_versions=1, **off) == [
        'Keys under "app/" lose the schema: values are not checked against it.',
        'Keys under "app/" lose the message requirement: writes need no message.',
        'Keys under "app/" lose the secret masking: values are no longer masked.',
        'Keys under "app/" lose part of the history: retained versions beyond the last 1 are '
        "deleted permanently (the limit was 90d).",
        'Keys under "app/" lose the quota of 5,000 bytes, and so do those of the nested policies '
        'on "app/0/", "app/1/", "app/2/", "app/3/", "app/4/" and 2 more.',
    ]


def test_new_nested_policy_names_the_policy_that_it_overrides() -> None:
    assert messages(SET, [ALL], prefix=b"app/\x1b\xff", schema="{}", require_message=True) == [
        r'Keys under "app/\x1b\xff" lose the schema of the policy on "app/": another schema '
        "replaces it.",
    ]


def test_own_schema_is_lost_only_to_one_that_checks_nothing() -> None:
    policies = [t.Policy(prefix=b"app/", schema='{"required": ["host"]}')]
    assert messages(SET, policies, prefix=b"app/", schema=CHECKING) == []
    assert len(messages(SET, policies, prefix=b"app/db/", schema=CHECKING)) == 1
    for schema in ("{ }", "true"):
        assert messages(SET, policies, prefix=b"app/", schema=schema) == [
            'Keys under "app/" lose the schema: another schema replaces it.'
        ]


def test_deletion_is_compared_with_the_enclosing_policy() -> None:
    nested = t.Policy(prefix=b"app/db/", keep_seconds=365 * 86_400, secret=True)
    assert messages(DELETE, [ALL, nested], prefix=b"app/db/") == [
        'Keys under "app/db/" lose part of the history: retained versions replaced more than 90d '
        "ago are deleted permanently (the limit was 365d)."
    ]


def test_keys_outside_the_gateway_lose_no_gateway_validation() -> None:
    policies = [t.Policy(prefix=b"gateway/", format="gateway")]
    assert list(rename_losses(b"app/a", b"b", [t.Policy(format="gateway")], [])) == []
    assert len(messages(DELETE, policies, prefix=b"gateway/")) == 1


@pytest.mark.parametrize("action", [SET, UPDATE])
def test_write_keeps_or_copies_the_rules_that_it_does_not_name(action: t.PolicyAction) -> None:
    def result(*rules: str, **fields: Any) -> t.Policy | None:
        request = t.PolicyChangeRequest(action, t.Policy(**fields), list(rules))
        return t.plan_policy(request, [ALL]).policy

    assert result(prefix=b"app/", quota_bytes=1) == replace(ALL, quota_bytes=1)
    copied = t.Policy(prefix=b"app/db/", keep_seconds=ALL.keep_seconds, require_message=True)
    assert result(prefix=b"app/db/") == copied
    assert result("require_message", prefix=b"app/db/") == replace(copied, require_message=False)
    assert result(prefix=b"app/db/", keep_versions=3) == replace(
        copied, keep_versions=3, keep_seconds=0
    )
    # A whole policy that is sent back names the inherited rules as off.
    assert result(*t.POLICY_RULES, prefix=b"app/db/") == t.Policy(prefix=b"app/db/")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (t.PolicyChangeRequest(), "the request has no policy"),
        (t.PolicyChangeRequest(UPDATE, ALL, ["prefix"]), "rules must be among schema, "),
        (t.PolicyChangeRequest(SET, t.Policy(b"app/db/"), ["secret"]), 'on "app/", and a nested'),
        (t.PolicyChangeRequest(SET, t.Policy(b"app/db/"), ["schema"]), "accepts everything"),
        (t.PolicyChangeRequest(DELETE, t.Policy(prefix=b"app")), "policy not found"),
    ],
)
def test_invalid_change_is_rejected(change: t.PolicyChangeRequest, message: str) -> None:
    with pytest.raises(KvError, match=message):
        t.plan_policy(change, [ALL])


def test_only_the_added_or_shortened_history_limit_is_described() -> None:
    policies = [t.Policy(prefix=b"d/", keep_versions=4)]
    for versions, excess in ((4, ""), (3, "beyond the last 3 or ")):
        assert messages(SET, policies, prefix=b"d/", keep_versions=versions, keep_seconds=60) == [
            f'Keys under "d/" lose part of the history: retained versions {excess}replaced more '
            "than 1m ago are deleted permanently (the limit was 4 versions)."
        ]
