"""Bounds the times of commands before the leader appends them.

A command's time dates its revisions, and decides which retained history has expired. The leader
therefore replaces a time that disagrees with the voters' clocks, whichever member proposed it.

A version must not expire before its retention has really passed. While a leap is on probation
(``steady_clock.py``), commands that expire history get the earliest possible time. All others get
the latest, because a write starts the retention of the version that it replaces. An empty
command with the latest time precedes a backdated one, so that a restore by time stops before it.
"""

import logging
import math
from typing import Final

import msgspec

from kvstore.member.node.formatting import named
from kvstore.member.node.replication.applier import Applier
from kvstore.member.node.replication.steady_clock import PROBATION_SECONDS, SteadyClock
from kvstore.member.node.replication.voter_clocks import WARNING_SECONDS, VoterClocks
from kvstore.store.commands import SYSTEM_AUTH_REVISION, Command, Kind, LeaseExpire, encode
from kvstore.util.durations import format_duration
from raft.messages import ForwardProposals
from raft.node import RaftNode
from raft.types import Proposal, Role

log = logging.getLogger("kvstore.server")

BEHIND_MILLISECONDS_MAX: Final = 1000
"""An older time is replaced. The allowance spares the leader from encoding most commands again."""
DELAY_SECONDS_MAX: Final = 60.0
"""A larger correction is logged, because no delay in transit explains it."""

_EXPIRING_KINDS: Final = frozenset({Kind.COMPACT, Kind.POLICY_SET, Kind.POLICY_DELETE})
_REWIND: Final = int(Kind.REWIND_TIME)
_NO_TOKEN: Final = (1 << 63) - 1
_TIME_POSITION: Final = Command.__struct_fields__.index("time")


class _Envelope(msgspec.Struct, array_like=True, gc=False):
    """A ``Command`` up to its time. Later fields are ignored, so a newer member's pass through."""

    format: int
    member: int
    incarnation: int
    sequence: int
    low_watermark: int
    kind: int
    user: str
    auth_revision: int
    body: msgspec.Raw
    time: int = 0


_encode = msgspec.msgpack.Encoder().encode
_decode_envelope = msgspec.msgpack.Decoder(_Envelope).decode
_decode_fields = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class CommandTimes:
    """Corrects the times of the proposals that this member appends as the leader."""

    def __init__(self, raft: RaftNode, applier: Applier, clocks: VoterClocks) -> None:
        self._raft = raft
        self._applier = applier
        self._clocks = clocks
        self._steady: SteadyClock | None = None
        self._stored_time = self._revision = 0
        self._next_warning = self._next_leap_warning = -math.inf

    @property
    def is_ready(self) -> bool:
        """Whether enough voters have been sampled, and the store's times are known."""
        if self._steady is None:
            self._start()
        return self._steady is not None and self._clocks.has_majority

    def bound(self, proposals: list[Proposal]) -> list[Proposal]:
        """Return this member's proposals with correct times."""
        now = self._read()
        return [*self._bound(each, now) for each in proposals]

    def bound_forwarded(self, message: ForwardProposals) -> ForwardProposals:
        """Return a follower's proposals with correct times."""
        proposals = tuple(self.bound(list(message.proposals)))
        return ForwardProposals(message.sender, message.receiver, message.term, proposals)

    def now_seconds(self) -> float:
        """Return the Unix time on the voters' clocks, or 0 if unknown."""
        return self._read() if self.is_ready else 0.0

    def past_seconds(self, retention_seconds: float) -> float:
        """Return the Unix time by which history of this retention expires, or 0 if unknown."""
        if self._steady is None or not self._clocks.has_majority:
            return 0.0
        return min(self._read(), self._steady.expiry_time(self._clocks.clock(), retention_seconds))

    def tick(self) -> None:
        """Follow the clocks on every member, so that a new leader knows about their leaps."""
        if self.is_ready:
            self._read()

    def _start(self) -> None:
        """Count from the store's oldest time, because a wrong clock may have set any later one."""
        machine, clocks = self._applier.machine, self._clocks
        is_current = 0 < machine.applied_term == self._raft.term and self._raft.role is Role.LEADER
        if clocks.has_majority and (machine.store.time or is_current):
            now = clocks.now()
            self._steady = SteadyClock(clocks.clock(), now, machine.store.oldest_time / 1000 or now)
            self._stored_time, self._revision = machine.store.time, machine.store.revision

    def _read(self) -> float:
        """Return the cluster's Unix time, after checking it for a leap."""
        steady, store = self._steady, self._applier.machine.store
        assert steady is not None, "the caller checks is_ready"
        now, monotonic = self._clocks.now(), self._clocks.clock()
        if store.revision > self._revision and store.time:
            first = store.time_of(self._revision + 1) or self._stored_time or store.oldest_time
            steady.record_writes(monotonic, first / 1000, store.time / 1000)
        leap = steady.follow(monotonic, now)
        if store.time < self._stored_time:
            steady.accept_rewind(monotonic)
        self._stored_time, self._revision = store.time, store.revision
        if abs(leap) > DELAY_SECONDS_MAX and monotonic >= self._next_leap_warning:
            self._next_leap_warning = monotonic + WARNING_SECONDS
            log.warning(
                "the voters' clocks leaped %s by %s; if they are wrong, correct them within %s, "
                "before retained history expires by them",
                "forward" if leap > 0 else "backward",
                format_duration(abs(leap)),
                format_duration(PROBATION_SECONDS),
            )
        return now

    def _bound(self, proposal: Proposal, now: float) -> list[Proposal]:
        steady = self._steady
        assert steady is not None, "the caller checks is_ready"
        try:
            command = _decode_envelope(proposal.data)
        except msgspec.DecodeError:
            # The state machine reports malformed commands.
            return [proposal]
        if command.kind == _REWIND:
            steady.accept_rewind(self._clocks.clock())
        time = latest = int((now + steady.rewound_seconds) * 1000)
        if command.kind in _EXPIRING_KINDS:
            retention = max(
                (each.keep_seconds for each in self._applier.machine.policies), default=0
            )
            time = int(min(now, steady.expiry_time(self._clocks.clock(), retention)) * 1000)
        # The oldest version writes no time.
        if time - BEHIND_MILLISECONDS_MAX <= command.time <= time or not command.time:
            return [proposal]
        self._warn_if_wrong(command.member, command.time / 1000 - now)
        fields = _decode_fields(proposal.data)
        fields[_TIME_POSITION] = msgspec.Raw(_encode(time))
        bounded = Proposal(proposal.token, _encode(fields))
        return [_time_marker(latest), bounded] if time < latest - 1 else [bounded]

    def _warn_if_wrong(self, member: int, seconds: float) -> None:
        """Warn about a proposer's clock."""
        monotonic = self._clocks.clock()
        if abs(seconds) > DELAY_SECONDS_MAX and monotonic >= self._next_warning:
            self._next_warning = monotonic + WARNING_SECONDS
            log.warning(
                "corrected the time of a write from %s, which was %s %s the voters' clocks; check "
                "that member's clock",
                named(self._applier.machine.roster, member),
                format_duration(abs(seconds)),
                "ahead of" if seconds > 0 else "behind",
            )


def _time_marker(time: int) -> Proposal:
    """Return a command that belongs to no member, and only advances the store's time."""
    body = LeaseExpire(term=0, ids=[])
    data = encode(0, 0, 0, 0, Kind.LEASE_EXPIRE, body, "", SYSTEM_AUTH_REVISION, time)
    return Proposal(_NO_TOKEN, data)
