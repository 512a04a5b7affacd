"""Tests for permission ranges against a brute-force model."""

from hypothesis import example, given
from hypothesis import strategies as st
from sortedcontainers import SortedSet

from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import upper_bound

keys = st.binary(min_size=1, max_size=2).map(lambda key: bytes(b % 4 for b in key))
range_ends = st.one_of(st.sampled_from([b"", b"\0"]), keys)
ranges = st.tuples(keys, range_ends)


def holds(low, high, point):
    return low <= point and (high is None or point < high)


def naive_covers(union, key, range_end):
    """Return whether every part of the range is in some member of the union."""
    intervals = [(low, upper_bound(low, end)) for low, end in union]
    high = upper_bound(key, range_end)
    bounds = {key} | {bound for interval in intervals for bound in interval if bound is not None}
    chunks = [bound for bound in bounds if holds(key, high, bound)]
    return all(any(holds(*interval, chunk) for interval in intervals) for chunk in chunks)


@given(st.lists(ranges, max_size=6), ranges)
@example([(b"\1", b"\2"), (b"\2", b"\3")], (b"\1", b"\3"))
@example([(b"\1", b"\2"), (b"\2", b"\0")], (b"\1", b"\0"))
@example([(b"\1", b""), (b"\1\0", b"\3")], (b"\1", b"\3"))
def test_a_range_is_covered_if_each_of_its_keys_is(union, wanted):
    key, range_end = wanted
    high = upper_bound(key, range_end)
    covered = Coverage(union).covers(key, range_end)
    if high is None or high > key:
        assert covered == naive_covers(union, key, range_end)
    else:
        # An empty range reveals nothing, but its start key must still be readable.
        assert covered == naive_covers(union, key, b"")


@given(st.lists(ranges, max_size=5), st.sets(keys, max_size=12))
def test_all_keys_are_covered_if_each_one_is(union, wanted):
    coverage = Coverage(union)
    each = all(coverage.covers(key) for key in wanted)
    assert all(map(coverage.covers_key, wanted)) == each
    assert coverage.covers_all(sorted(wanted)) == each
    assert coverage.covers_all(SortedSet(wanted)) == each


@given(st.lists(ranges, max_size=5), st.tuples(keys, st.one_of(st.none(), keys)))
def test_within_returns_the_intersection(union, area):
    parts = Coverage(union).within(area)
    bounds = [b"", *area, *[bound for part in parts for bound in part], *[key for key, _ in union]]
    for point in filter(None, bounds):
        covered = Coverage(union).covers(point) and holds(area[0], area[1], point)
        assert any(holds(low, high, point) for low, high in parts) == covered
    assert all(high is None or low < high for low, high in parts)
    assert parts == sorted(parts, key=lambda part: part[0])
    if holds(area[0], area[1], area[0]):
        assert Coverage(union).overlaps(area) == bool(parts)


class CountingKeys(list[bytes]):
    """A list that counts element accesses."""

    looks = 0

    def __getitem__(self, place):
        self.looks += 1
        return super().__getitem__(place)


def test_cost_is_independent_of_the_number_of_keys_under_a_prefix():
    many = CountingKeys(b"a%06d" % n for n in range(100_000))
    assert Coverage([(b"a", b"b")]).covers_all(many)
    assert many.looks < 10
    many.append(b"b")
    assert not Coverage([(b"a", b"b")]).covers_all(many)
    assert Coverage([(b"a", b"b"), (b"b", b"")]).covers_all(many)
    assert many.looks < 100


def test_only_adjacent_ranges_are_merged():
    coverage = Coverage([(b"a", b"c"), (b"c", b"e"), (b"f", b"g")])
    assert coverage.covers(b"a", b"e")
    assert not coverage.covers(b"a", b"g")
    assert not coverage.covers(b"a", b"\0")
    assert not coverage.covers(b"e")
    assert Coverage([(b"\0", b"\0")]).covers(b"\0", b"\0")
    assert not Coverage([]).covers(b"a")
    assert not Coverage([(b"\0", b"\0")]).covers(b"", b"\0")
