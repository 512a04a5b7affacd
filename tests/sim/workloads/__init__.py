"""Workloads: coroutines that call members and record the results.

A workload is ``async def name(world, client)`` and runs while ``client.turn`` returns true. It must
tolerate every error, since faults are expected.
"""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from tests.sim.workloads.auth import administrator, visitor
from tests.sim.workloads.changes import changes
from tests.sim.workloads.fairness import noisy
from tests.sim.workloads.keys import append, bank, large, register, transactions
from tests.sim.workloads.leases import leases
from tests.sim.workloads.locks import candidate, locks, observer
from tests.sim.workloads.maintenance import backups, compaction, hashes
from tests.sim.workloads.members import leadership, members
from tests.sim.workloads.policies import policies
from tests.sim.workloads.recovery import drills, history
from tests.sim.workloads.rollouts import rollouts
from tests.sim.workloads.teams import teams
from tests.sim.workloads.watches import watches

if TYPE_CHECKING:
    from tests.sim.client import Client, Site
    from tests.sim.world import World

Work = Coroutine[Any, Any, None]

SHARED: dict[str, Callable[[Site, Client], Work]] = {
    work.__name__: work
    for work in (register, append, bank, transactions, large, leases, locks, candidate)
}
"""The workloads that need only a ``Site``, and so also run against real processes."""
WORKLOADS: dict[str, Callable[[World, Client], Work]] = {
    **SHARED,
    **{
        work.__name__: work
        for work in (
            *(observer, watches, administrator, visitor, policies, rollouts, teams, noisy),
            *(compaction, backups, hashes, members, leadership, drills, history, changes),
        )
    },
}
"""All workloads, keyed by the names that profiles use."""
