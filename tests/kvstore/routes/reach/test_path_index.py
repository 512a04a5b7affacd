"""The index finds the same patterns as comparing each pair."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.reach.path_index import PathIndex
from kvstore.routes.reach.samples import common_paths
from kvstore.routes.table.matchers import PathPattern

PARTS = st.lists(st.sampled_from([b"a", b"b", None]), max_size=3).map(tuple)
PATTERNS = st.builds(PathPattern, st.just(""), PARTS, st.just(()), st.booleans())


@given(st.lists(PATTERNS, max_size=8), PATTERNS)
def test_index_finds_patterns_with_a_common_path(
    patterns: list[PathPattern], query: PathPattern
) -> None:
    index = PathIndex((pattern, number) for number, pattern in enumerate(patterns))
    expected = {number for number, each in enumerate(patterns) if common_paths(each, query, 1)}
    assert sorted(index.overlapping(query)) == sorted(expected)
