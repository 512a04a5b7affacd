"""Tests for converting a state to a new cluster: data is kept, and members are replaced."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ErrorKind, KvError, StateError
from kvstore.store.apply import StateMachine, convert_to_new_cluster
from kvstore.store.apply.new_cluster import REVISION_MAX
from kvstore.types import (
    AlarmAction,
    AlarmMember,
    AlarmRequest,
    AlarmType,
    LeaseId,
    Member,
    MemberId,
    PutRequest,
)
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.apply.support import MEMBERS, Rig, captured, noop
from tests.kvstore.store.auth.support import BOTH, user
from tests.kvstore.store.mvcc.model import small_blocks
from tests.support.machine_state import commands, everything_at, surface

NEW = [Member(7, "a", ("http://new:1",)), Member(11, "b", ("http://new:2",))]
LOG_IDS = {MemberId(7): 70, MemberId(11): 110}
STATE = slice(0, 7)
"""The parts of ``surface`` that cover keys, the log and leases."""


def kept(machine: StateMachine) -> tuple:
    """Return the observable state, excluding membership."""
    return (
        *surface(machine)[STATE],
        machine.cluster_version,
        machine.effects_hash,
        machine.applied_index,
        machine.applied_term,
        machine.auth.enabled,
        machine.auth.revision,
        list(machine.auth.export_users()),
        list(machine.auth.export_roles()),
    )


def populated_rig(bodies: list, *, swept: bool = False) -> Rig:
    rig = Rig()
    for body in [*user("ann", (BOTH, b"a", b"b")), *bodies]:
        rig.run(body)
    if swept:
        finish(rig.machine.store.sweep(CountedBudget(1)), CountedBudget(1))
    return rig


@pytest.mark.long
@given(commands, commands, st.booleans())
def test_everything_but_membership_is_preserved(bodies, after, swept):
    with small_blocks():
        rig = populated_rig(bodies, swept=swept)
        before = kept(rig.machine)
        loaded = rig.reload(captured(rig.machine))
        convert_to_new_cluster(loaded.machine, NEW, LOG_IDS)
        again = loaded.reload(captured(loaded.machine))
        assert kept(again.machine) == before
        assert again.machine.roster.listed() == NEW
        assert again.machine.roster.log_ids == LOG_IDS
        assert (again.machine.roster.removed, again.machine.roster.version) == ({}, 0)
        # It behaves like the original, even for reused IDs with a lower incarnation.
        for body in after:
            rig.run(body)
            again.run(body, incarnation=0)
        assert kept(again.machine) == kept(rig.machine)


@pytest.mark.long
@given(commands, commands, st.integers(1, 1 << 40), st.booleans())
def test_bumping_the_revision_compacts_earlier_ones(bodies, after, bump, swept):
    with small_blocks():
        rig = populated_rig(bodies, swept=swept)
        store = rig.machine.store
        last = store.revision
        newest = everything_at(store, last)
        convert_to_new_cluster(rig.machine, NEW, LOG_IDS, bump_revision=bump)
        again = rig.reload(captured(rig.machine))
        for machine in (rig.machine, again.machine):
            store = machine.store
            assert (store.revision, store.compacted_revision) == (last + bump, last + bump)
            assert everything_at(store, last + bump).kvs == newest.kvs
            with pytest.raises(KvError) as raised:
                store.readable(last)
            assert raised.value == ErrorKind.COMPACTED.error()
        for body in after:
            assert rig.run(body) == again.run(body)
        finish(rig.machine.store.sweep(CountedBudget(1)), CountedBudget(1))
        assert captured(again.machine) == captured(rig.machine)


def test_old_members_alarms_and_dedup_records_are_dropped():
    rig = populated_rig([AlarmRequest(AlarmAction.ACTIVATE, 7, AlarmType.NOSPACE)])
    assert list(rig.machine.alarms) == [AlarmMember(7, AlarmType.NOSPACE)]
    assert rig.ask(PutRequest(b"a")) == ErrorKind.NO_SPACE.error()
    convert_to_new_cluster(rig.machine, NEW, LOG_IDS)
    assert not rig.machine.alarms
    assert list(rig.machine.origins.rows()) == []
    assert not isinstance(rig.ask(PutRequest(b"a"), incarnation=0, sequence=1), KvError)


def test_empty_state_starts_at_index_one():
    rig = Rig()
    convert_to_new_cluster(rig.machine, NEW, LOG_IDS)
    assert (rig.machine.applied_index, rig.machine.applied_term) == (1, 1)
    rig.apply(noop(2))


def test_revision_overflow_is_rejected_without_changes():
    rig = populated_rig([])
    last = rig.machine.store.revision
    with pytest.raises(StateError, match="cannot bump"):
        convert_to_new_cluster(rig.machine, NEW, LOG_IDS, bump_revision=REVISION_MAX)
    assert rig.machine.store.revision == last
    assert rig.machine.roster.listed() == MEMBERS
    convert_to_new_cluster(rig.machine, NEW, LOG_IDS, bump_revision=REVISION_MAX - last)
    assert rig.machine.lessor.keys(LeaseId(1)) == []
