"""The Times service, which repairs a store whose time is in the future.

Revision times never decrease, so one wrong time dates all later writes. Members cannot tell whether
their clocks were ahead or are behind, and rewinding to clocks that are behind would shorten
retention. Only an operator therefore starts a repair.
"""

import logging
from typing import Final

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.node.internal_proposals import InternalProposals
from kvstore.member.node.replication.voter_clocks import VoterClocks
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, forward_errors
from kvstore.store.commands import Kind, RewindTime
from kvstore.util.durations import format_duration

log = logging.getLogger("kvstore.server")

AHEAD_MILLISECONDS_MAX: Final = 5000
"""A store that is ahead by less is left for the clocks to catch up with."""
CLOCK_GAP_SECONDS_MAX: Final = 60.0
"""If one clock is further ahead of the median, it may be the only correct one."""


class TimeHandlers:
    """Handlers for the Times service."""

    def __init__(self, backend: Backend, proposals: InternalProposals, clocks: VoterClocks) -> None:
        self._backend = backend
        self._proposals = proposals
        self._clocks = clocks

    def repair_times(
        self,
        request: t.RepairTimesRequest,
        caller: CallContext,
        reply: Reply[t.RepairTimesResponse],
    ) -> None:
        """Give the current time to all revisions that are dated in the future."""
        backend = self._backend

        def admitted(_: object) -> None:
            now = int(self._clocks.now() * 1000)
            ahead = backend.machine.store.time - now

            def rewound(_: object) -> None:
                log.warning(
                    "repaired revision times that were %s ahead", format_duration(ahead / 1000)
                )
                reply(t.RepairTimesResponse(backend.header(), now, ahead))

            if ahead <= AHEAD_MILLISECONDS_MAX:
                reply(t.RepairTimesResponse(backend.header(), now))
            elif (gap := self._clocks.latest() - now / 1000) > CLOCK_GAP_SECONDS_MAX:
                message = (
                    f"kvstore: the members' clocks differ by {format_duration(gap)}, so a repair "
                    "could make retained history expire early; correct the clocks first"
                )
                reply(KvError(Code.FAILED_PRECONDITION, message))
            elif request.dry_run:
                reply(t.RepairTimesResponse(backend.header(), now, ahead))
            else:
                self._proposals.submit(
                    Kind.REWIND_TIME, RewindTime(now), forward_errors(rewound, reply)
                )

        backend.read(caller, reply, lambda: backend.admit(request, caller, reply, admitted))
