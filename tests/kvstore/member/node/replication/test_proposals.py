"""Pending proposals are bounded, resent under the same ID, and completed exactly once."""

from typing import Any

from kvstore.errors import ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.node.replication.proposals import (
    FORMAT_WAIT_TIMEOUTS,
    RESEND_TICKS_MAX,
)
from kvstore.store.apply import CommandOutcome
from kvstore.store.auth.identity import Identity
from kvstore.store.commands import (
    SYSTEM_AUTH_REVISION,
    Kind,
    WriteMetadata,
    decode,
    decode_body,
)
from kvstore.types import PutRequest
from raft.errors import RejectReason
from tests.kvstore.member.node.proposal_rig import (
    ELECTION_TICKS,
    FAR,
    INCARNATION,
    MEMBER,
    Rig,
    outcome,
)


def test_command_carries_its_id_and_the_low_watermark() -> None:
    rig = Rig()
    rig.submit(1)
    (first,) = rig.proposals.take_unsent()
    rig.submit(2)
    (second,) = rig.proposals.take_unsent()
    rig.proposals.resolve(outcome(1))
    rig.submit(3)
    third = rig.proposals.take_unsent()[0]
    marks = []
    for proposal in (first, second, third):
        command = decode(proposal.data)
        assert (command.member, command.incarnation) == (MEMBER, INCARNATION)
        assert command.sequence == proposal.token
        assert decode_body(command) == PutRequest(b"%d" % proposal.token, bytes(100))
        marks.append(command.low_watermark)
    # The watermark is the oldest sequence that may still be resent.
    assert marks == [1, 1, 2]


def test_proposal_that_expires_before_sending_is_not_sent() -> None:
    rig = Rig()
    rig.submit(1, deadline=1.0)
    rig.submit(2)
    rig.tick(now=1.0)
    assert rig.runs() == [[2]]


def test_outcome_completes_its_proposal_once() -> None:
    rig = Rig()
    rig.submit(1)
    rig.proposals.resolve(outcome(1, member=MEMBER + 1))
    rig.proposals.resolve(outcome(1, incarnation=INCARNATION - 1))
    assert rig.responses == []
    rig.proposals.resolve(outcome(1))
    rig.proposals.resolve(outcome(1))
    assert rig.responses == [(1, outcome(1))]
    assert len(rig.proposals) == 0
    assert rig.proposals.bytes_waiting == 0


def test_count_limit_applies_only_to_clients() -> None:
    rig = Rig(count_max=2)
    for number in (1, 2, 3):
        rig.submit(number)
    assert rig.responses == [(3, ErrorKind.TOO_MANY_REQUESTS.error())]
    assert "--max-inflight-proposals" in rig.responses[0][1].hint
    assert not isinstance(rig.responses[0][1], UnknownOutcomeError)
    rig.submit(4, internal=True)
    assert len(rig.proposals) == 3
    assert rig.proposals.rejected_total == 1
    rig.proposals.resolve(outcome(1))
    rig.proposals.resolve(outcome(3))
    rig.submit(5)
    assert len(rig.proposals) == 2


def test_byte_limit_applies_only_to_clients() -> None:
    rig = Rig(bytes_max=200)
    for number in (1, 2, 3):
        rig.submit(number)
    assert rig.responses == [(3, ErrorKind.TOO_MANY_REQUESTS.error())]
    assert "--max-inflight-bytes" in rig.responses[0][1].hint
    rig.submit(4, internal=True)
    assert len(rig.proposals) == 3


def test_resends_back_off() -> None:
    rig = Rig()
    rig.proposals.on_leader(known=True, here=False)
    rig.submit(1)
    assert rig.sent() == [1]
    sent_at = []
    for tick in range(1, 300):
        rig.tick()
        if rig.sent():
            sent_at.append(tick)
    pauses = [later - earlier for earlier, later in zip([0, *sent_at], sent_at, strict=False)]
    assert pauses == [10, 20, 40, *[RESEND_TICKS_MAX] * (len(pauses) - 3)]
    assert rig.proposals.resent_total == len(sent_at)


def test_resends_wait_for_a_leader() -> None:
    rig = Rig()
    rig.submit(1)
    assert rig.sent() == [1]
    rig.tick(50)
    assert rig.sent() == []
    rig.proposals.on_leader(known=True, here=False)
    assert rig.sent() == [1]
    rig.proposals.on_leader(known=False, here=False)
    assert rig.sent() == []


def test_leader_change_resends_each_proposal_once() -> None:
    rig = Rig()
    rig.submit(1)
    rig.submit(2)
    rig.proposals.on_leader(known=True, here=False)
    assert rig.sent() == [1, 2], "unsent proposals are not queued twice"


def test_rejection_without_a_leader_waits_and_fails_definitely() -> None:
    rig = Rig()
    rig.submit(1, deadline=5.0)
    rig.sent()
    rig.reject(1, RejectReason.NO_LEADER)
    rig.tick(now=5.0)
    ((_, response),) = rig.responses
    assert response == ErrorKind.TIMEOUT.error()
    assert not isinstance(response, UnknownOutcomeError)


def test_rejection_after_an_earlier_attempt_is_an_unknown_outcome() -> None:
    rig = Rig()
    rig.submit(1, deadline=5.0)
    rig.sent()
    rig.proposals.on_leader(known=True, here=False)
    rig.sent()
    rig.reject(1, RejectReason.NO_LEADER)
    rig.tick(now=5.0)
    ((_, response),) = rig.responses
    assert isinstance(response, UnknownOutcomeError)


def test_timeout_after_sending_is_an_unknown_outcome() -> None:
    rig = Rig()
    rig.proposals.on_leader(known=True, here=False)
    rig.submit(1, deadline=5.0)
    rig.submit(2, deadline=9.0)
    rig.sent()
    rig.tick(now=4.9)
    assert rig.responses == []
    rig.tick(now=5.0)
    ((number, response),) = rig.responses
    assert number == 1
    assert response == ErrorKind.TIMEOUT.error()
    assert isinstance(response, UnknownOutcomeError)
    rig.proposals.resolve(outcome(1))
    assert len(rig.responses) == 1, "a caller that timed out gets no second response"
    assert len(rig.proposals) == 1


def test_oversized_proposal_fails_permanently() -> None:
    rig = Rig()
    rig.submit(1)
    rig.sent()
    rig.reject(1, RejectReason.TOO_LARGE)
    assert rig.responses == [(1, ErrorKind.REQUEST_TOO_LARGE.error())]
    rig.reject(1, RejectReason.TOO_LARGE)
    assert len(rig.responses) == 1


def test_too_large_for_a_later_leader_is_an_unknown_outcome() -> None:
    rig = Rig()
    rig.submit(1)
    rig.sent()
    rig.proposals.on_leader(known=True, here=False)
    rig.sent()
    rig.reject(1, RejectReason.TOO_LARGE)
    ((_, error),) = rig.responses
    assert isinstance(error, UnknownOutcomeError)
    assert error == ErrorKind.TIMEOUT_LEADER_FAIL.error()


def test_overloaded_leader_fails_a_first_attempt_immediately() -> None:
    rig = Rig()
    rig.submit(1)
    rig.sent()
    rig.reject(1, RejectReason.UNCOMMITTED_LIMIT)
    ((_, response),) = rig.responses
    assert response == ErrorKind.TOO_MANY_REQUESTS.error()
    assert not isinstance(response, UnknownOutcomeError)


def test_overloaded_leader_is_retried_after_an_earlier_attempt() -> None:
    """The earlier attempt may be in a log, so a definite failure would be wrong."""
    rig = Rig()
    rig.submit(1)
    rig.sent()
    rig.proposals.on_leader(known=True, here=False)
    rig.sent()
    rig.reject(1, RejectReason.UNCOMMITTED_LIMIT)
    assert rig.responses == []
    rig.tick()
    assert rig.sent() == [1]


def test_overloaded_leader_does_not_drop_internal_proposals() -> None:
    rig = Rig()
    rig.proposals.on_leader(known=True, here=False)
    rig.submit(1, internal=True)
    rig.sent()
    rig.reject(1, RejectReason.UNCOMMITTED_LIMIT)
    assert rig.responses == []
    rig.tick()
    assert rig.sent() == [1]


def test_leader_does_not_resend_to_itself() -> None:
    rig = Rig()
    rig.proposals.on_leader(known=True, here=True)
    rig.submit(1)
    rig.sent()
    rig.tick(10 * ELECTION_TICKS)
    assert rig.sent() == [], "a leader does not lose its own proposals"
    rig.reject(1, RejectReason.TRANSFERRING)
    rig.tick()
    assert rig.sent() == [1]


def test_resend_is_distinguished_from_a_first_attempt_at_any_backoff() -> None:
    rig = Rig(election_ticks=64)
    rig.submit(1)
    rig.sent()
    rig.proposals.on_leader(known=True, here=False)
    rig.sent()
    rig.reject(1, RejectReason.UNCOMMITTED_LIMIT)
    assert rig.responses == [], "the first attempt may have entered a log"


def test_once_command_is_not_resent() -> None:
    rig = Rig()
    rig.proposals.on_leader(known=True, here=False)
    rig.submit(1, internal=True, once=True)
    rig.submit(2, internal=True, once=True)
    assert len(rig.sent()) == 2
    rig.tick(10 * ELECTION_TICKS)
    rig.proposals.on_leader(known=True, here=True)
    assert rig.sent() == []
    rig.reject(1, RejectReason.TRANSFERRING)
    assert [number for number, _ in rig.responses] == [1, 2], "they were one run"


def test_unsent_once_command_fails_on_a_leader_change() -> None:
    rig = Rig()
    rig.proposals.on_leader(known=True, here=True)
    rig.submit(1, internal=True, once=True)
    rig.submit(2)
    rig.proposals.on_leader(known=True, here=False)
    assert rig.sent() == [2]
    assert rig.responses == [(1, ErrorKind.NO_LEADER.error())]


def test_lost_proposal_is_resent_under_load() -> None:
    rig = Rig()
    rig.proposals.on_leader(known=True, here=False)
    rig.submit(1)
    rig.sent()
    sent: list[int] = []
    for number in range(2, 4 * ELECTION_TICKS):
        rig.submit(number)
        rig.tick()
        waiting = rig.sent()
        assert len(waiting) == len(set(waiting))
        sent += waiting
    assert sent.count(1) >= 1


def test_low_watermark_is_the_oldest_pending_sequence() -> None:
    rig = Rig()
    ends = [3, 1, 2, 7, 4, 6, 5]
    pending: list[int] = []
    for number in range(1, 15):
        rig.submit(number)
        pending.append(number)
        command = decode(rig.proposals.take_unsent()[-1].data)
        assert command.low_watermark == pending[0]
        if number % 2 == 0 and ends:
            for _ in range(2):
                done = ends.pop(0) if ends else None
                if done in pending:
                    rig.proposals.resolve(outcome(done))
                    pending.remove(done)


def test_congested_disk_rejects_proposals() -> None:
    rig = Rig()
    rig.proposals.congested = True
    rig.submit(1)
    rig.submit(2, internal=True)
    assert rig.responses == [(1, ErrorKind.TOO_MANY_REQUESTS.error())]
    assert rig.sent() == [1]


def test_command_in_an_installed_snapshot_has_an_unknown_outcome() -> None:
    rig = Rig()
    rig.submit(1)
    rig.submit(2)
    rig.sent()
    rig.proposals.forget_applied(lambda *name: name == (MEMBER, INCARNATION, 1))
    ((number, response),) = rig.responses
    assert number == 1
    assert isinstance(response, UnknownOutcomeError)
    assert len(rig.proposals) == 1


def test_shutdown_fails_all_callers() -> None:
    rig = Rig()
    for number in (1, 2):
        rig.submit(number)
        rig.sent()
    rig.reject(2, RejectReason.NO_LEADER)
    rig.proposals.fail_all(ErrorKind.STOPPED)
    assert [response for _, response in rig.responses] == [ErrorKind.STOPPED.error()] * 2
    assert [isinstance(response, UnknownOutcomeError) for _, response in rig.responses] == [
        True,
        False,
    ]
    assert rig.proposals.bytes_waiting == 0


def test_failing_callback_does_not_block_the_next(caplog: Any) -> None:
    rig = Rig()

    def breaks(_: CommandOutcome | KvError) -> None:
        raise RuntimeError("the client's connection broke")

    rig.proposals.submit(Kind.PUT, PutRequest(b"k"), breaks, FAR)
    rig.submit(2)
    rig.proposals.resolve(outcome(1))
    rig.proposals.resolve(outcome(2))
    assert [number for number, _ in rig.responses] == [2]
    assert "failed to deliver a response" in caplog.text


def test_proposal_carries_its_identity() -> None:
    rig = Rig()
    rig.submit(1, identity=Identity("alice", 7))
    rig.submit(2)
    rig.submit(3, internal=True)
    sent = [decode(proposal.data) for proposal in rig.proposals.take_unsent()]
    assert [(command.user, command.auth_revision) for command in sent] == [
        ("alice", 7),
        ("", 0),
        ("", SYSTEM_AUTH_REVISION),
    ]


def test_run_shares_one_policy_revision() -> None:
    rig = Rig()
    for number, revision in enumerate((1, 1, 2)):
        rig.submit(number, metadata=WriteMetadata(revision))
    assert rig.runs() == [[1, 2], [3]]


def test_commands_that_wait_for_a_format_are_bounded_and_never_sent() -> None:
    rig = Rig(count_max=2, state_format=7)
    rig.proposals.on_leader(known=True, here=True)
    for number in range(3):
        rig.submit(number)
    rig.tick(FORMAT_WAIT_TIMEOUTS * ELECTION_TICKS - 1)
    error = ErrorKind.UNHEALTHY.error()
    assert rig.responses == [(2, error)]
    rig.tick()
    rig.submit(3)
    rig.proposals.fail_all(ErrorKind.STOPPED)
    assert rig.responses[1:] == [(0, error), (1, error), (3, ErrorKind.STOPPED.error())]
    assert (rig.sent(), rig.proposals.bytes_waiting) == ([], 0)
