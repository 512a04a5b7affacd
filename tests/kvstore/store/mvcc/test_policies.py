"""The policy table against a brute-force scan, and the masking of secrets."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.store.mvcc.keyrange import prefix_area, upper_bound
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.store.mvcc.revision_log import version_bytes
from kvstore.store.mvcc.store import Store
from kvstore.types import (
    CANDIDATES_PREFIX,
    MASK,
    OPEN_END,
    ChildrenRequest,
    KeyValue,
    Policy,
    SearchRequest,
)
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.mvcc.support import run_search

names = st.text("ab\xff", max_size=3).map(lambda text: text.encode("latin-1"))


def table_of(*policies: Policy) -> PolicyTable:
    table = PolicyTable()
    for policy in policies:
        table.put(policy, 0)
    return table


@given(st.lists(names), st.lists(names), st.lists(names, min_size=1), names | st.just(OPEN_END))
def test_lookups_match_a_scan(
    added: list[bytes], removed: list[bytes], keys: list[bytes], end: bytes
) -> None:
    table = table_of(*map(Policy, added))
    for prefix in sorted({*removed} & {*added}):
        table.remove(prefix)
    prefixes = sorted({*added} - {*removed})
    assert [policy.prefix for policy in table] == prefixes
    for key in keys:
        longest = max(filter(key.startswith, prefixes), default=None)
        assert table.match(key) == (None if longest is None else Policy(longest))
        assert table.get(key) == (Policy(key) if key in prefixes else None)
    matched = [key for key in keys if key.startswith(tuple(prefixes))]
    assert table.charge([KeyValue(key, version=1) for key in keys]) == bool(matched)
    assert [key for key in keys if table.match(key)] == matched
    for prefix in prefixes:
        sizes = [version_bytes(KeyValue(key, version=1)) for key in keys if key.startswith(prefix)]
        assert table.size_of(prefix) == sum(sizes)
    low, high = keys[0], upper_bound(keys[0], end)
    inside = [key for key in keys + prefixes if low <= key and (high is None or key < high)]
    overlapping = table.overlapping(low, end)
    assert {table.match(key) for key in inside} - {None} <= {*overlapping}
    assert [policy.prefix for policy in overlapping] == sorted({p.prefix for p in overlapping})
    assert all(low.startswith(policy.prefix) or policy.prefix in inside for policy in overlapping)


def test_range_inside_a_nested_policy_does_not_overlap_the_enclosing_one() -> None:
    table = table_of(Policy(b"a/"), Policy(b"a/b/"))
    assert table.overlapping(b"a/b/", b"a/b0") == [Policy(b"a/b/")]
    assert table.overlapping(b"a/b/", b"a/c") == [Policy(b"a/"), Policy(b"a/b/")]


def test_reserved_keys_have_no_policy_but_candidates_are_masked() -> None:
    table = table_of(Policy(b""), Policy(b"a/", secret=True))
    assert table.match(CANDIDATES_PREFIX + b"a/k") is None
    assert table.is_secret(CANDIDATES_PREFIX + b"a/k")
    assert not table.is_secret(CANDIDATES_PREFIX + b"b/k")


def test_nested_policy_does_not_lift_a_quota() -> None:
    tenant = Policy(b"a/", quota_bytes=100)
    table = table_of(tenant, Policy(b"a/b/"))
    table.add_bytes(b"a/b/k", 60)
    assert (table.size_of(b"a/"), table.size_of(b"a/b/"), table.size_of(b"a/b/k")) == (60, 60, 0)
    assert [table.over_quota(b"a/b/k", cost) for cost in (40, 41)] == [None, tenant]
    assert table.over_quota(b"b", 1000) is None


def store_with_a_secret() -> Store:
    store = Store()
    store.policies.put(Policy(b"secret", secret=True), 0)
    store.time = 77
    for key, value in ((b"open", b"x" + "é".encode() * 100 + b"word"), (b"secret", b"password")):
        store.put(key, value, 0)
        store.publish()
    return store


def test_search_skips_secret_values_unless_revealed() -> None:
    store = store_with_a_secret()
    assert [hit.key for hit in run_search(store, SearchRequest(b"word")).hits] == [b"open"]
    assert run_search(store, SearchRequest(b"word", reveal=True)).hits[1].excerpt == b"password"
    [hit] = run_search(store, SearchRequest(b"secret")).hits
    assert (hit.masked, hit.excerpt) == (True, b"")


def test_children_have_times_and_previews_without_secrets() -> None:
    def listed(*, reveal: bool) -> list[tuple[int, bytes, int, bool]]:
        request, budget = ChildrenRequest(reveal=reveal), CountedBudget(1)
        work = store_with_a_secret().children(request, [prefix_area(b"")], budget, 1000)
        return [(c.time, c.preview, c.value_bytes, c.masked) for c in finish(work, budget).children]

    shown = (77, b"x" + "é".encode() * 59, 205, False)
    assert listed(reveal=False) == [shown, (77, MASK, 0, True)]
    assert listed(reveal=True) == [shown, (77, b"password", 8, False)]
