"""Property tests for determinism and snapshots of the state machine."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import StateError
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.apply.support import Rig, captured, command
from tests.kvstore.store.mvcc.model import small_blocks
from tests.support.machine_state import (
    commands,
    surface,
)


@given(commands, st.integers(1, 3), st.data())
def test_same_entries_give_the_same_state_for_any_budget(bodies, steps, data):
    with small_blocks():
        first, second = Rig(), Rig(steps=steps)
        for body in bodies:
            entry = command(first.next_index, body)
            assert first.apply(entry) == second.apply(entry)
            assert first.machine.effects_hash == second.machine.effects_hash
            if data.draw(st.booleans()):
                finish(second.machine.store.sweep(CountedBudget(1)), CountedBudget(1))
        assert b"".join(captured(first.machine)) == b"".join(captured(second.machine))


@given(commands, commands, st.data())
def test_snapshot_holds_the_state_at_its_index(before, after, data):
    with small_blocks():
        rig = Rig()
        for body in before:
            rig.run(body)
        if data.draw(st.booleans()):
            finish(rig.machine.store.sweep(CountedBudget(1)), CountedBudget(1))
        expected = surface(rig.machine)
        capture = rig.machine.capture()
        assert (capture.index, capture.term) == (rig.machine.applied_index, 1)
        chunks = []
        reading = capture.chunks()
        more = list(after)
        # The state keeps changing while the snapshot is written.
        for chunk in reading:
            chunks.append(chunk)
            if more:
                rig.run(more.pop(0))
            finish(rig.machine.store.sweep(CountedBudget(1)), CountedBudget(1))
        for body in more:
            rig.run(body)
        capture.close()
        loaded = rig.reload(chunks)
        assert surface(loaded.machine) == expected
        # The restored machine then behaves like the original.
        for body in after:
            loaded.run(body)
        assert surface(loaded.machine) == surface(rig.machine)


@given(commands, st.data())
def test_truncated_snapshot_is_rejected(bodies, data):
    rig = Rig()
    for body in bodies:
        rig.run(body)
    stream = b"".join(captured(rig.machine))
    cut = data.draw(st.integers(0, len(stream) - 1))
    with pytest.raises(StateError):
        rig.reload([stream[:cut]])
