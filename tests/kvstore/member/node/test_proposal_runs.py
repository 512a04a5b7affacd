"""Commands submitted together form one proposal, but each has its own outcome."""

import random
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.errors import KvError, UnknownOutcomeError
from kvstore.store.apply import CommandOutcome, RunOutcome
from kvstore.store.auth.identity import Identity
from kvstore.store.commands import (
    RUN_BYTES_MAX,
    RUN_COMMANDS_MAX,
    RUN_FORMAT,
    Kind,
    decode,
    decode_run,
)
from raft.errors import RejectReason
from tests.kvstore.member.node.proposal_rig import (
    ELECTION_TICKS,
    FAR,
    INCARNATION,
    MEMBER,
    Rig,
    outcome,
)


def test_commands_submitted_together_form_one_proposal() -> None:
    rig = Rig()
    for number in (1, 2, 3):
        rig.submit(number)
    (proposal,) = rig.proposals.take_unsent()
    command = decode(proposal.data)
    assert (command.format, command.sequence, command.low_watermark) == (RUN_FORMAT, 1, 1)
    assert decode_run(command) == [t.PutRequest(b"%d" % number, bytes(100)) for number in (1, 2, 3)]
    rig.proposals.resolve(
        RunOutcome(
            MEMBER, INCARNATION, 1, 9, [(t.PutResponse(), 2), (None, 2), (t.PutResponse(), 3)]
        )
    )
    assert rig.responses == [
        (1, CommandOutcome(MEMBER, INCARNATION, 1, 9, t.PutResponse(), 2)),
        (2, CommandOutcome(MEMBER, INCARNATION, 2, 9, None, 2, duplicate=True)),
        (3, CommandOutcome(MEMBER, INCARNATION, 3, 9, t.PutResponse(), 3)),
    ]
    assert rig.proposals.bytes_waiting == 0


def test_run_length_and_size_are_bounded() -> None:
    rig = Rig(count_max=1000)
    for number in range(1, 2 * RUN_COMMANDS_MAX + 2):
        rig.submit(number)
    assert [len(run) for run in rig.runs()] == [RUN_COMMANDS_MAX, RUN_COMMANDS_MAX, 1]
    for _ in range(3):
        large = t.PutRequest(b"k", bytes(RUN_BYTES_MAX))
        rig.proposals.submit(Kind.PUT, large, lambda _: None, FAR)
    assert [len(run) for run in rig.runs()] == [1, 1, 1]


def test_run_has_one_user_and_one_command_kind() -> None:
    rig = Rig()
    for number, user in enumerate(["a", "a", "b", "a"], 1):
        rig.submit(number, identity=Identity(user, 7))
    for _ in range(2):
        rig.proposals.submit(Kind.DELETE_RANGE, t.DeleteRangeRequest(b"k"), lambda _: None, FAR)
    for _ in range(2):
        rig.proposals.submit(Kind.LEASE_GRANT, t.LeaseGrantRequest(60, 1), lambda _: None, FAR)
    assert rig.runs() == [[1, 2], [3], [4], [5, 6], [7], [8]]


def test_every_command_of_a_rejected_run_is_resent() -> None:
    rig = Rig()
    for number in (1, 2, 3):
        rig.submit(number, internal=True)
    assert rig.runs() == [[1, 2, 3]]
    rig.proposals.resolve(outcome(2))
    rig.reject(1, RejectReason.NO_LEADER)
    rig.proposals.on_leader(known=True, here=False)
    assert rig.runs() == [[1], [3]]
    # A late rejection of the first run does not affect the third command, which was resent in
    # another.
    rig.reject(1, RejectReason.TOO_LARGE)
    assert [number for number, _ in rig.responses] == [2, 1]


def test_late_rejection_does_not_affect_commands_outside_that_run() -> None:
    """Their callers would see a definite failure, retry, and write twice."""
    rig = Rig()
    rig.proposals.on_leader(known=True, here=False)
    rig.submit(1)
    assert rig.runs() == [[1]]
    rig.tick(ELECTION_TICKS)
    rig.submit(2)
    assert rig.runs() == [[1], [2]]
    rig.reject(1, RejectReason.UNCOMMITTED_LIMIT)
    assert rig.responses == []


def test_run_is_resent_as_a_whole() -> None:
    """Otherwise, a rejection of the first command's resend would be applied to the whole run."""
    rig = Rig()
    rig.proposals.on_leader(known=True, here=False)
    rig.submit(1)
    rig.tick()
    rig.submit(2)
    assert rig.runs() == [[1], [2]], "they are not sent again at the same tick"


def test_expensive_commands_are_proposed_alone() -> None:
    rig = Rig()
    put = t.RequestOp(request_put=t.PutRequest(b"k"))
    every = t.RequestOp(request_range=t.RangeRequest(b"k", b"l"))
    for body in (
        t.TxnRequest([], [put]),
        t.TxnRequest(
            [t.Compare(key=b"k")], [put], [t.RequestOp(request_range=t.RangeRequest(b"k"))]
        ),
        t.TxnRequest([], [every, put]),
        t.TxnRequest([t.Compare(key=b"k", range_end=b"l")], [put]),
        t.TxnRequest([], [], [t.RequestOp(request_txn=t.TxnRequest())]),
        t.TxnRequest([], [put] * 9),
        t.TxnRequest([], [put]),
        t.TxnRequest([], [put]),
    ):
        rig.proposals.submit(Kind.TXN, body, lambda _: None, FAR)
    assert rig.runs() == [[1, 2], [3], [4], [5], [6], [7, 8]]
    for end in (b"", b"", b"l", b""):
        rig.proposals.submit(
            Kind.DELETE_RANGE, t.DeleteRangeRequest(b"k", end), lambda _: None, FAR
        )
    assert rig.runs() == [[9, 10], [11], [12]]


@given(st.randoms(use_true_random=False), st.sampled_from([2, 10, 64]))
def test_proposal_reported_as_failed_is_never_applied(
    rng: random.Random, election_ticks: int
) -> None:
    """This holds for any order of sends, rejections, applies and resends."""
    rig = Rig(election_ticks=election_ticks)
    rig.proposals.on_leader(known=True, here=False)
    flying: list[list[int]] = []
    applied: set[int] = set()
    count = 0
    for _ in range(60):
        step = rng.randrange(6)
        if step < 2:
            for _ in range(rng.randrange(1, 4)):
                count += 1
                rig.submit(count)
        elif step == 2:
            rig.tick(rng.choice([1, 1, election_ticks]))
        elif step == 3 or not flying:
            flying += rig.runs()
        elif step == 4:
            gone = flying.pop(rng.randrange(len(flying)))
            full, moving = RejectReason.UNCOMMITTED_LIMIT, RejectReason.TRANSFERRING
            rig.reject(gone[0], rng.choice([full, moving]))
        else:
            done = flying.pop(rng.randrange(len(flying)))
            applied.update(done)
            responses: list[Any] = [(t.PutResponse(), 2)] * len(done)
            rig.proposals.resolve(RunOutcome(MEMBER, INCARNATION, done[0], 1, responses))
        for number, response in rig.responses:
            if isinstance(response, KvError) and not isinstance(response, UnknownOutcomeError):
                assert number not in applied
                assert not any(number in run for run in flying)
    assert len({number for number, _ in rig.responses}) == len(rig.responses)
