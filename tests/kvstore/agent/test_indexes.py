"""An index rises with each new result, and never falls within one cluster."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.agent import indexes
from kvstore.agent.indexes import Indexes


@given(st.lists(st.tuples(st.sampled_from([b"a", b"b"]), st.booleans())))
def test_index_rises_with_the_result_even_if_the_agent_forgets(steps: list[tuple[bytes, bool]]):
    table, last_result, last_index = Indexes({}), b"", 0
    for revision, (result, is_forgotten) in enumerate(steps, 1):
        if is_forgotten:
            table = Indexes({})
        index = table.assign(b"query", result, revision, table.latest(b"query"))
        assert (index > last_index) == (result != last_result or is_forgotten)
        assert last_index <= index <= revision
        last_result, last_index = result, index


def test_overtaken_read_gets_a_lower_index_and_is_not_recorded():
    table = Indexes({b"query": (b"new", 9)})
    assert table.assign(b"query", b"old", 8, earlier=5) == 8
    assert table.assign(b"query", b"new", 12, earlier=9) == 9


def test_restored_cluster_starts_over():
    table = Indexes({b"query": (b"same", 9)})
    assert table.assign(b"query", b"same", 4, earlier=9) == 4
    assert table.latest(b"query") == 4


def test_least_recently_read_result_is_forgotten(monkeypatch):
    monkeypatch.setattr(indexes, "RESULTS_MAX", 2)
    table = Indexes({})
    for query in (b"a", b"b", b"a", b"c"):
        table.assign(query, b"", 1, 0)
    assert list(table.results) == [b"a", b"c"]
