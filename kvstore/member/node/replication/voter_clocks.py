"""The cluster's time: the median of the voters' wall clocks.

Every member samples the voters' clocks, so a new leader has the samples already. They are kept as
offsets from the monotonic clock, which a jump of the local wall clock does not affect. Of an even
number of clocks the earlier median counts, because a time in the future deletes retained history.
"""

import logging
import math
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import msgspec

from kvstore.errors import KvError
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.util.durations import format_duration
from raft.node import RaftNode

log = logging.getLogger("kvstore.server")

SAMPLE_SECONDS: Final = 1.0
"""The interval between samples."""
CALL_SECONDS_MAX: Final = 5.0
SAMPLE_AGE_SECONDS_MAX: Final = 10.0
"""A sample is ignored once it is this much older than the newest one."""
TOLERANCE_SECONDS: Final = 0.5
"""The local clock is used unchanged while it is this close to the median."""
WARNING_SECONDS: Final = 600.0
"""The minimum interval between warnings about a clock."""

_NOW: Final = "clock.now"

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(int).decode


class _Sample(NamedTuple):
    """A wall clock's offset from the local monotonic clock, give or take ``error``."""

    offset: float
    error: float = 0.0
    requested_at: float = 0.0


class VoterClocks:
    """Samples the voters' clocks, and serves this member's.

    Args:
        wall_clock: Returns the local Unix time.
        clock: A monotonic clock.

    Attributes:
        has_majority: Whether a majority of the voters has responded since this process started.
    """

    def __init__(
        self,
        member_id: int,
        raft: RaftNode,
        peers: Peers,
        is_linked: Callable[[int], bool],
        wall_clock: Callable[[], float],
        clock: Callable[[], float],
    ) -> None:
        self._member_id = member_id
        self._raft = raft
        self._peers = peers
        self._is_linked = is_linked
        self._wall_clock = wall_clock
        self.clock = clock
        self._samples: dict[int, _Sample] = {}
        """The latest sample of each peer."""
        self._next_sample = 0.0
        self._next_warning = -math.inf
        self._update()
        peers.serve(_NOW, self._on_request)

    def now(self) -> float:
        """Return the cluster's Unix time."""
        local, monotonic = self._wall_clock(), self.clock()
        offset, low, high = local - monotonic, self._low, self._high
        if offset > high.offset + high.error:
            return monotonic + high.offset
        if offset < low.offset - low.error:
            return monotonic + low.offset
        return local

    def latest(self) -> float:
        """Return the Unix time of the clock that is furthest ahead, including the local one."""
        return max(
            [self._wall_clock(), *(self.clock() + each.offset for each in self._of_voters())]
        )

    def for_credentials(self) -> float:
        """Return the Unix time by which credentials are issued and expire.

        Of two clocks, the local one counts: a peer that is behind must not revive expired tokens.
        """
        return self.now() if self._has_median else self._wall_clock()

    # --- sampling ---------------------------------------------------------------------------------

    def on_link(self, member: int, *, up: bool) -> None:
        """Sample a peer as soon as it connects, so that the response precedes any vote."""
        if up:
            self._request(member)

    def tick(self, now: float) -> None:
        """Request the samples that are due or missing."""
        voters = self._raft.configuration.voters
        is_due = now >= self._next_sample
        if is_due:
            self._next_sample = now + SAMPLE_SECONDS
            self._samples = {
                member: sample
                for member, sample in self._samples.items()
                if member in voters or self._is_linked(member)
            }
        for member in voters:
            if (is_due or member not in self._samples) and self._is_linked(member):
                self._request(member)
        self._update()

    def _request(self, member: int) -> None:
        on_response = partial(self._on_response, member, self.clock())
        self._peers.call(member, _NOW, b"", CALL_SECONDS_MAX, on_response)

    def _on_request(self, _: bytes, reply: CallReply) -> None:
        reply(_encode(int(self._wall_clock() * 1000)))

    def _on_response(self, member: int, requested_at: float, response: bytes | KvError) -> None:
        if isinstance(response, KvError):
            return
        try:
            remote = _decode(response) / 1000
        except msgspec.DecodeError as error:
            log.debug("member %x sent a malformed time: %s", member, error)
            return
        half_trip = (self.clock() - requested_at) / 2
        offset = remote - requested_at - half_trip
        self._samples[member] = sample = _Sample(
            offset, TOLERANCE_SECONDS + half_trip, requested_at
        )
        self._update()
        self._warn_if_wrong(sample)

    def _of_voters(self) -> list[_Sample]:
        """Return the current samples of the other voters, from the earliest clock to the latest."""
        known = map(self._samples.get, self._raft.configuration.voters)
        samples = [each for each in known if each is not None]
        oldest = max([each.requested_at for each in samples], default=0.0) - SAMPLE_AGE_SECONDS_MAX
        return sorted([each for each in samples if each.requested_at >= oldest])

    def _update(self) -> None:
        """Find the two samples between which the local clock is the median."""
        voters, samples = self._raft.configuration.voters, self._of_voters()
        is_voter = self._member_id in voters
        responded = is_voter + sum([member in self._samples for member in voters])
        self.has_majority = 2 * responded > len(voters)
        self._has_median = is_voter + len(samples) > 2
        bounds = [_Sample(-math.inf), *samples, _Sample(math.inf)]
        if is_voter or not samples:
            self._low, self._high = bounds[len(samples) // 2], bounds[len(samples) // 2 + 1]
        else:
            self._low = self._high = samples[(len(samples) - 1) // 2]

    def _warn_if_wrong(self, newest: _Sample) -> None:
        """Warn about the local clock, unless a missing or outdated sample could be the cause."""
        local, monotonic = self._wall_clock(), self.clock()
        if monotonic < self._next_warning or abs(local - monotonic - newest.offset) <= newest.error:
            return
        linked = filter(self._is_linked, self._raft.configuration.voters)
        seconds = local - self.now()
        if abs(seconds) > TOLERANCE_SECONDS and all(each in self._samples for each in linked):
            self._next_warning = monotonic + WARNING_SECONDS
            log.warning(
                "this member's clock is %s %s the median of the voters' clocks, so its writes are "
                "dated by theirs; synchronize all machines with the same NTP servers",
                format_duration(abs(seconds)),
                "ahead of" if seconds > 0 else "behind",
            )
