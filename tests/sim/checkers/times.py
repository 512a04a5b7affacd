"""Checks that one wrong clock dates no command in the future."""

from typing import TYPE_CHECKING

from kvstore.store import commands
from raft.types import EntryKind
from tests.sim.observer import NodeChecker, violation_by
from tests.support.host import EPOCH_SECONDS

if TYPE_CHECKING:
    from raft.effects import Effects
    from tests.sim.world import World
    from tests.support.host import Host

AHEAD_SECONDS_MAX = 10.0
"""Allows for the tolerance, slow links, and the drift of monotonic clocks between samples."""


class Times(NodeChecker):
    """Compares the commands that a leader appends with the true time.

    Attributes:
        wrong_clocks: The machines whose wall clocks have been changed during the run.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.wrong_clocks: set[int] = set()

    def on_effects(self, host: Host, effects: Effects) -> None:
        """Check the new entries of a leader."""
        raft = host.node.driver.raft
        if len(self.wrong_clocks) != 1 or not host.leads or len(raft.configuration.voters) < 3:
            return
        now = EPOCH_SECONDS + self.world.cluster.loop.now
        for entry in effects.entries:
            if entry.kind is EntryKind.COMMAND and entry.term == raft.term:
                ahead = commands.decode(entry.data).time / 1000 - now
                if ahead > AHEAD_SECONDS_MAX:
                    raise violation_by(
                        host, "time", f"dated entry {entry.index} {ahead:.0f} s ahead"
                    )
