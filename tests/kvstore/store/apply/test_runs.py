"""Tests that a run behaves exactly like its commands applied one by one."""

from collections.abc import Sequence
from itertools import groupby

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import CommandError, ErrorKind
from kvstore.store import commands
from kvstore.store.apply import CommandOutcome, RunOutcome
from kvstore.store.auth.identity import Identity
from kvstore.store.commands import RUN_KINDS, Body, Kind
from kvstore.types import (
    AuthEnableRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
    DeleteRangeRequest,
    LeaseGrantRequest,
    PutRequest,
    PutResponse,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from kvstore.util.time_slicing import finish
from raft.codec import encode_entry
from raft.types import Entry, EntryKind, Index, Term
from tests.kvstore.store.apply.strategies import deletes, keys, puts, txns
from tests.kvstore.store.apply.support import KINDS, Rig, command
from tests.kvstore.store.auth.support import ENABLE, READ, WRITE, user
from tests.support.machine_state import proposable, surface

GRANTS = [LeaseGrantRequest(60, 1), LeaseGrantRequest(60, 2)]
many_bodies = st.lists(st.one_of(puts, puts, deletes, txns.filter(proposable)), max_size=30)
# Puts that cannot fail.
plain_runs = st.lists(
    st.lists(st.builds(PutRequest, keys, st.binary(max_size=3), prev_kv=st.booleans()), min_size=2),
    min_size=1,
    max_size=3,
)


def run_entry(
    index: int,
    bodies: Sequence[Body],
    *,
    sequence: int,
    incarnation: int = 1,
    low: int = 0,
    identity: Identity | None = None,
) -> Entry:
    """Build an entry that holds a run starting at ``sequence``."""
    asking = identity or Identity("", 0)
    data = commands.encode_run(
        7, incarnation, sequence, low, KINDS[type(bodies[0])], bodies, asking.user, asking.revision
    )
    return encode_entry(Index(index), Term(1), EntryKind.COMMAND, data)


def granted(**limits: int) -> Rig:
    """Return a rig with the leases that the puts refer to."""
    rig = Rig(**limits)
    for grant in GRANTS:
        rig.run(grant)
    return rig


def apply_run(rig: Rig, bodies: list[Body], sequence: int, low: int = 0) -> list[CommandOutcome]:
    """Apply a run to completion and return its outcomes."""
    rig.budget.renew()
    result = rig.machine.apply(run_entry(rig.next_index, bodies, sequence=sequence, low=low), 0.0)
    if not isinstance(result, CommandOutcome | RunOutcome):
        result = finish(result, rig.budget)
    assert isinstance(result, RunOutcome)
    return list(result.each())


@given(many_bodies, st.integers(1, 64))
def test_run_matches_individual_commands(bodies, steps):
    single, joined = granted(), granted(steps=steps)
    sequence = 3
    for _, group in groupby(bodies, type):
        run = list(group)
        outcomes = apply_run(joined, run, sequence=sequence, low=sequence)
        for body, outcome in zip(run, outcomes, strict=True):
            alone = single.run(body, sequence=sequence, low=sequence)
            assert (outcome.response, outcome.revision) == (alone.response, alone.revision)
            assert outcome.sequence == sequence
            sequence += 1
        assert single.machine.effects_hash == joined.machine.effects_hash
    assert_alike(single, joined, sequence)


@given(plain_runs)
def test_batched_plain_puts_match_individual_puts(runs):
    single, joined = Rig(), Rig()
    for rig in (single, joined):
        # Number them as members do: an initial gap would bypass the fast path.
        rig.run(GRANTS[0], low=1)
        rig.run(PutRequest(b"a", b"1", lease=1))
        rig.run(PutRequest(b"b", b"1"))
        rig.run(PutRequest(b"c", b"1"))
        rig.run(DeleteRangeRequest(b"c"))
    sequence = 6
    for run in runs:
        outcomes = apply_run(joined, run, sequence=sequence, low=sequence)
        alone = [single.run(body, sequence=sequence + n) for n, body in enumerate(run)]
        assert [(each.response, each.revision) for each in outcomes] == [
            (each.response, each.revision) for each in alone
        ]
        sequence += len(run)
    assert_alike(single, joined, sequence)


def assert_alike(single: Rig, joined: Rig, sequence: int) -> None:
    """Assert that the rigs differ only in their number of entries."""
    assert single.hub.published == joined.hub.published
    assert joined.next_index <= single.next_index
    joined.machine.applied_index = single.machine.applied_index
    single.machine.origins.admit(7, 1, sequence, sequence)
    joined.machine.origins.admit(7, 1, sequence, sequence)
    assert surface(single.machine) == surface(joined.machine)


@given(st.lists(st.integers(0, 20), max_size=12), st.integers(1, 6))
def test_each_command_is_applied_once_across_overlapping_runs(firsts, length):
    rig = Rig()
    applied: set[int] = set()
    for first in firsts:
        run = range(first, first + length)
        before = rig.machine.store.revision
        puts_of_run: list[Body] = [PutRequest(b"%d" % sequence) for sequence in run]
        outcomes = apply_run(rig, puts_of_run, sequence=first)
        fresh = [sequence for sequence in run if sequence not in applied]
        assert [each.sequence for each in outcomes if not each.duplicate] == fresh
        assert rig.machine.store.revision == before + len(fresh)
        applied.update(run)
    for sequence in applied:
        found = rig.machine.store.get(b"%d" % sequence)
        assert found is not None
        assert found.version == 1


def test_run_from_an_earlier_incarnation_is_rejected():
    rig = Rig()
    rig.run(PutRequest(b"a"), incarnation=2)
    outcomes = apply_run(rig, [PutRequest(b"b"), PutRequest(b"c")], sequence=5)
    assert [each.response for each in outcomes] == [ErrorKind.STOPPED.error()] * 2
    assert rig.machine.store.key_count == 1


def test_rejected_command_does_not_affect_the_rest_of_its_run():
    rig = Rig()
    outcomes = apply_run(
        rig, [PutRequest(b"a"), PutRequest(b"b", lease=99), PutRequest(b"c")], sequence=1
    )
    assert [each.response for each in outcomes] == [
        PutResponse(),
        ErrorKind.LEASE_NOT_FOUND.error(),
        PutResponse(),
    ]
    assert [each.revision for each in outcomes] == [2, 2, 3]
    assert [revision for revision, _ in rig.hub.published] == [2, 3]


def test_run_is_authorized():
    rig = Rig()
    rig.run(AuthUserAddRequest("root", "secret"))
    rig.run(AuthUserAddRequest("eve", "secret"))
    rig.run(AuthUserGrantRoleRequest("root", "root"))
    rig.run(AuthEnableRequest())
    eve = Identity("eve", rig.machine.auth.revision)
    result = rig.machine.apply(
        run_entry(rig.next_index, [PutRequest(b"a"), PutRequest(b"b")], sequence=9, identity=eve),
        0.0,
    )
    assert isinstance(result, RunOutcome)
    rejected = ErrorKind.PERMISSION_DENIED.error()
    assert [response for response, _ in result.results] == [rejected] * 2
    assert rig.machine.store.key_count == 0


@given(plain_runs, st.sampled_from(["", "gone", "partial", "root"]), st.sampled_from([0, 0, 1]))
def test_batched_puts_are_authorized_like_individual_puts(runs, name, age):
    single, joined = Rig(), Rig()
    setup = [*user("partial", (WRITE, b"a", b"d"), (READ, b"b", b"\0")), *ENABLE]
    for rig in (single, joined):
        for body in setup:
            rig.run(body, low=1)
    identity = Identity(name, single.machine.auth.revision - age)
    sequence = len(setup) + 1
    for run in runs:
        entry = run_entry(joined.next_index, run, sequence=sequence, identity=identity)
        result = joined.machine.apply(entry, 0.0)
        assert isinstance(result, RunOutcome)
        alone = [single.run(body, identity=identity) for body in run]
        assert list(result.results) == [(each.response, each.revision) for each in alone]
        sequence += len(run)
    assert single.machine.effects_hash == joined.machine.effects_hash
    assert single.hub.published == joined.hub.published


def test_run_of_large_commands_is_sliced_but_completes_as_one_entry():
    rig = Rig(steps=1)
    for number in range(200):
        rig.run(PutRequest(b"k%03d" % number))
    before, index = rig.machine.store.revision, rig.next_index
    read = RequestOp(request_range=RangeRequest(b"k000"))
    put_all: list[Body] = [
        TxnRequest([], [read, RequestOp(request_put=PutRequest(b"t%03d" % number))])
        for number in range(64)
    ]
    rig.budget.renew()
    work = rig.machine.apply(run_entry(index, put_all, sequence=1000), 0.0)
    assert not isinstance(work, CommandOutcome | RunOutcome)
    # Each command is visible once done, but the applied index advances only at the end.
    assert before < rig.machine.store.revision < before + 64
    assert rig.machine.applied_index == index - 1
    with pytest.raises(AssertionError):
        rig.machine.capture()
    finish(work, rig.budget)
    assert rig.machine.store.revision == before + 64
    assert rig.machine.applied_index == index


@pytest.mark.parametrize("kind", sorted(set(Kind) - RUN_KINDS))
def test_index_dependent_commands_are_not_allowed_in_runs(kind):
    rig = Rig()
    data = commands.encode_run(7, 1, 1, 1, kind, [PutRequest(b"a")])
    with pytest.raises(CommandError):
        rig.machine.apply(encode_entry(Index(1), Term(1), EntryKind.COMMAND, data), 0.0)
    assert rig.machine.applied_index == 0


def test_golden_bytes_of_a_command_and_of_a_run():
    put = PutRequest(b"k", b"v")
    alone = commands.encode(7, 1, 5, 4, Kind.PUT, put, "eve", 3, 99)
    run = commands.encode_run(7, 1, 5, 4, Kind.PUT, [put, put], "eve", 3, 99)
    envelope, body = "070105" + "0401a365766503", "96c4016bc4017600c2c2c2"
    assert alone.hex() == "9a01" + envelope + body + "63"
    assert run.hex() == "9a02" + envelope + "92" + body + body + "63"
    assert commands.decode_run(commands.decode(run)) == [put, put]
    with pytest.raises(CommandError):
        commands.decode_run(commands.decode(alone))


def test_deletes_can_join_a_run():
    rig = Rig()
    apply_run(rig, [PutRequest(b"a"), PutRequest(b"b")], sequence=1)
    assert rig.apply(command(rig.next_index, PutRequest(b"c"), sequence=3)).revision == 4
    gone = apply_run(rig, [DeleteRangeRequest(b"a"), DeleteRangeRequest(b"c")], sequence=4)
    assert [each.revision for each in gone] == [5, 6]
    assert rig.machine.store.key_count == 1
