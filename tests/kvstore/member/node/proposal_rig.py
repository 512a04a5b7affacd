"""A test rig for pending proposals."""

from typing import Any

from kvstore.member.node.replication.proposals import Proposals
from kvstore.store.apply import CommandOutcome
from kvstore.store.auth.identity import ANONYMOUS, Identity
from kvstore.store.command_formats import BASELINE
from kvstore.store.commands import NO_METADATA, RUN_FORMAT, Kind, WriteMetadata, decode, decode_run
from kvstore.types import PutRequest, PutResponse
from raft.effects import Rejected
from raft.errors import RejectReason
from raft.types import NO_NODE

MEMBER = 7
INCARNATION = 3
ELECTION_TICKS = 10
FAR = 1000.0


class Rig:
    """A ``Proposals`` instance that records all responses."""

    def __init__(
        self,
        count_max: int = 100,
        bytes_max: int = 1 << 20,
        election_ticks: int = ELECTION_TICKS,
        state_format: int = BASELINE.state_format,
    ) -> None:
        self.wakes = 0
        self.responses: list[tuple[int, Any]] = []
        self.proposals = Proposals(
            MEMBER,
            INCARNATION,
            wake=self._wake,
            election_ticks=election_ticks,
            count_max=count_max,
            bytes_max=bytes_max,
            first_sequence=0,
            wall_clock=lambda: 1.5,
            state_format=lambda: state_format,
        )

    def _wake(self) -> None:
        self.wakes += 1

    def submit(
        self,
        number: int,
        deadline: float = FAR,
        *,
        internal: bool = False,
        once: bool = False,
        identity: Identity = ANONYMOUS,
        metadata: WriteMetadata = NO_METADATA,
    ) -> None:
        self.proposals.submit(
            Kind.PUT,
            PutRequest(b"%d" % number, bytes(100)),
            lambda response: self.responses.append((number, response)),
            deadline,
            internal=internal,
            once=once,
            identity=identity,
            metadata=metadata,
        )

    def sent(self) -> list[int]:
        """Return the sequence numbers that the driver would propose now."""
        return [sequence for run in self.runs() for sequence in run]

    def runs(self) -> list[list[int]]:
        """Return the same sequence numbers, grouped by proposal."""
        runs = []
        for proposal in self.proposals.take_unsent():
            command = decode(proposal.data)
            assert command.sequence == proposal.token, "the token is the first command's sequence"
            count = len(decode_run(command)) if command.format == RUN_FORMAT else 1
            runs.append([proposal.token + place for place in range(count)])
        return runs

    def tick(self, times: int = 1, now: float = 0.0) -> None:
        for _ in range(times):
            self.proposals.tick(now)

    def reject(self, sequence: int, reason: RejectReason) -> None:
        self.proposals.reject(Rejected(sequence, reason, NO_NODE))


def outcome(sequence: int, member: int = MEMBER, incarnation: int = INCARNATION) -> CommandOutcome:
    return CommandOutcome(member, incarnation, sequence, sequence, PutResponse(), 2)
