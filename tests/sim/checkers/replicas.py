"""Checks that replicas never vote or raise alarms, and that their staleness is bounded."""

from bisect import bisect_left
from itertools import accumulate
from typing import TYPE_CHECKING

from kvstore.member.node.membership.freshness import STALE_ELECTIONS
from tests.checking.history import Outcome
from tests.checking.violation import ViolationError
from tests.sim.observer import NodeChecker, violation_by

if TYPE_CHECKING:
    from tests.sim.world import World
    from tests.support.host import Host


class Replicas(NodeChecker):
    """Follows the machines that were added as replicas, under all of their member IDs."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._numbers: set[int] = set()
        self._urls: set[str] = set()

    def __contains__(self, host: Host) -> bool:
        return host.number in self._numbers

    def add(self, host: Host) -> None:
        """Record that a machine is about to be added as a replica."""
        self._numbers.add(host.number)
        self._urls.update(host.config.initial_advertise_peer_urls)

    def on_outcome(self, host: Host, *_: object) -> None:
        """Check a member's view of the replicas."""
        alarmed = {alarm.memberID for alarm in host.machine.alarms}
        configuration = host.node.driver.raft.configuration
        for member in host.machine.roster.members.values():
            if self._urls.isdisjoint(member.peerURLs):
                continue
            if not member.isReplica or member.ID in configuration.voters:
                raise violation_by(host, "replica", f"does not list {member} as a replica")
            if member.ID in alarmed:
                raise violation_by(host, "replica", f"has an alarm of the replica {member.ID:x}")

    on_start = on_installed = on_outcome

    def check_staleness(self) -> None:
        """Check that each read includes the writes acknowledged more than the bound before it."""
        bound = STALE_ELECTIONS * self.world.cluster.settings["election_timeout_ms"] / 1000
        succeeded = [each for each in self.world.history.operations if each.outcome is Outcome.OK]
        writes = sorted(
            (each.returned_at, each.response.header.revision)
            for each in succeeded
            if each.method in ("put", "txn", "delete_range")
        )
        newest = [0, *accumulate((revision for _, revision in writes), max)]
        for read in succeeded:
            if read.method != "range" or read.member not in self._numbers:
                continue
            expected = newest[bisect_left(writes, (read.called_at - bound,))]
            if read.response.header.revision < expected:
                raise ViolationError(
                    "replica",
                    f"member {read.member} served revision {read.response.header.revision} at "
                    f"{read.called_at:.3f}, over {bound} s after {expected} was acknowledged",
                )
