"""A plan reaches the desired state, whatever the transaction size."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.client.models import Item
from kvstore.documents.parsing.key_file import Document
from kvstore.documents.planning.changes import (
    PlannedChange,
    changes_of,
    in_batches,
    size_of,
    values_by_key,
)
from kvstore.errors import ConfigError

KEYS = st.sampled_from([b"a", b"b", b"c", b"d", b"e"])
TREES = st.dictionaries(KEYS, st.sampled_from([b"", b"1", b"22"]))


def items(values: dict[bytes, bytes]) -> dict[bytes, Item]:
    return {key: Item(key, value, 7, 3, 2) for key, value in values.items()}


@given(TREES, TREES, st.integers(1, 4), st.integers(1, 400))
def test_batches_together_reach_the_desired_state(wanted, there, most, bytes_max):
    changes = changes_of(wanted, items(there))
    assert [change.key for change in changes] == sorted(
        key for key in wanted.keys() | there.keys() if wanted.get(key) != there.get(key)
    )
    if not changes:
        return
    state = dict(there)
    deleted = False
    for batch in in_batches(changes, most, bytes_max):
        assert 0 < len(batch) <= most
        assert len(batch) == 1 or size_of(batch) <= bytes_max
        for change in batch:
            operation = change.operation()
            assert change.condition().mod_revision == (7 if change.key in there else 0)
            if operation.request_put is not None:
                assert not deleted, "what is new comes before what goes"
                state[change.key] = operation.request_put.value
            else:
                deleted = True
                del state[change.key]
    assert state == wanted


def test_a_key_keeps_its_lease():
    (old,) = items({b"a": b"1"}).values()
    changed, added = (
        PlannedChange(b"a", old, b"2").operation(),
        PlannedChange(b"a", None, b"2").operation(),
    )
    assert changed.request_put is not None
    assert added.request_put is not None
    assert (changed.request_put.ignore_lease, added.request_put.ignore_lease) == (True, False)


def test_empty_key_is_rejected_before_any_request():
    assert values_by_key(Document(b"a", {b"": b"1", b"b": b"2"})) == {b"a": b"1", b"ab": b"2"}
    with pytest.raises(ConfigError, match="cannot store an empty key"):
        values_by_key(Document(b"", {b"": b"1"}))
