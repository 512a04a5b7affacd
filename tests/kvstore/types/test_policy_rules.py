"""The rules that accumulate for a key, and the rule for what is secret."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.changes.policies import Policies
from kvstore.store.mvcc.policies import PolicyTable

PREFIXES = st.sampled_from([b"", b"a", b"a/", b"a/b/", b"a/b/c", b"a/d/", b"e/"])
POLICIES = st.builds(
    t.Policy,
    prefix=PREFIXES,
    schema=st.sampled_from(["", "{}", "true"]),
    secret=st.booleans(),
    require_message=st.booleans(),
    min_bake_seconds=st.integers(0, 2),
)
PEM = b"-----BEGIN PRIVATE KEY-----\nc2FtcGxlIG9ubHkgbm90IGEga2V5\n-----END PRIVATE KEY-----\n"


def test_nested_policy_adds_rules_and_lifts_none() -> None:
    outer = t.Policy(
        prefix=b"a/",
        schema="{}",
        secret=True,
        format="gateway",
        check_formats=True,
        require_message=True,
        keep_seconds=60,
    )
    nested = t.Policy(prefix=b"a/b/", keep_versions=3, require_rollout=True)
    rules = t.accumulated_rules(b"a/b/key", [nested, t.Policy(prefix=b"z/"), outer])
    assert rules == t.Policy(
        prefix=b"a/",
        schema="{}",
        secret=True,
        format="gateway",
        check_formats=True,
        keep_versions=3,
        require_rollout=True,
    )
    assert t.inherited_rules(nested, rules) == ["schema", "check_formats", "format", "secret"]
    assert t.accumulated_rules(b"a/key", [nested, outer]) == outer
    assert t.accumulated_rules(t.SYSTEM_PREFIX + b"x", [t.Policy(secret=True)]) == t.Policy()


def test_nearest_schema_applies() -> None:
    policies = [t.Policy(b"a/", "false"), t.Policy(b"a/b/", "true"), t.Policy(b"a/b/c/")]
    assert t.accumulated_rules(b"a/b/c/key", policies) == policies[1]
    assert t.schema_rules(policies) == policies[:2]


@given(st.lists(POLICIES | PREFIXES, max_size=12), PREFIXES)
def test_tables_agree_with_the_function_after_any_changes(
    changes: list[t.Policy | bytes], prefix: bytes
) -> None:
    table, key = PolicyTable(), prefix + b"key"
    for change in changes:
        if isinstance(change, t.Policy):
            table.put(change, 0)
        elif table.get(change) is not None:
            table.remove(change)
    expected = t.accumulated_rules(key, table)
    assert (table.rules(key) or t.Policy()) == expected
    assert Policies(table.with_enclosing(key, b"")).rules(key) == expected
    assert table.is_secret(key) == any(each.secret for each in table if key.startswith(each.prefix))


def test_value_is_secret_by_policy_or_as_a_private_key() -> None:
    policies = Policies([t.Policy(prefix=b"s/", secret=True), t.Policy(prefix=b"s/t/")])
    assert t.is_secret_value(policies, b"s/t/key", b"plain")
    assert t.is_secret_value(policies, b"key", None, b"certificate\n" + PEM)
    assert not t.is_secret_value(policies, b"key", None, PEM.replace(b"PRIVATE", b"PUBLIC"))
    assert (policies.secret_prefix(b"s/t/key"), policies.secret_prefix(b"key")) == (b"s/", None)
