"""The plan of a folder or file, which leaves alone what its source has not seen."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from kvstore.changes.plan import Plan
from kvstore.client import Store
from kvstore.documents.planning.source import SourceKeys
from kvstore.errors import KvstoreError
from kvstore.tools.gitops.baseline import read_header, write_baseline
from kvstore.tools.gitops.drift import Drift, find_drift


class StaleSourceError(KvstoreError):
    """A plan would undo versions that its source has not seen."""


class SourcePlan(NamedTuple):
    """A plan, with the changes by others that it keeps or would undo.

    Attributes:
        source: Has a baseline or a stamp only if that is of the plan's prefix and cluster.
    """

    plan: Plan
    source: SourceKeys
    location: Path
    drift: Drift

    def staleness(self) -> str:
        """Describe the versions that the source has not seen, if there are any."""
        return self.drift.problem(self.source, str(self.location)) if self.drift.stale_keys else ""

    def check_not_stale(self) -> None:
        """Raise a ``StaleSourceError`` if the plan undoes a version that its source lacks."""
        if problem := self.staleness():
            raise StaleSourceError(f"nothing was written: {problem}")

    def record(self, warn: Callable[[str], None], *, is_applied: bool) -> None:
        """Update an export's baseline, so that these changes do not count as someone else's."""
        if (baseline := self.source.baseline) is not None:
            try:
                after = baseline.after(self.plan.changes, is_applied=is_applied)
                write_baseline(self.location, after)
            except OSError as error:
                warn(f"the next change from {self.location} may need --force: {error}")


def plan_source(
    store: Store,
    source: SourceKeys,
    location: Path,
    plan_of: Callable[[SourceKeys], Plan],
    *,
    force: bool = False,
) -> SourcePlan:
    """Plan a source, and plan it again without the emergency fixes that it would undo."""
    plan = plan_of(source)
    own = source
    if plan.changes and (origin := source.baseline or source.stamp):
        cluster_id = read_header(store, plan.prefix).cluster_id
        if (origin.prefix, origin.cluster_id) != (plan.prefix, cluster_id):
            own = source._replace(baseline=None, stamp=None)
    # Filling an empty prefix is a restore.
    drift = Drift() if plan.is_filling else find_drift(store, plan, own, force=force)
    if drift.fixes:
        names = [key.removeprefix(plan.prefix) for key in drift.fixes]
        plan = plan_of(source._replace(untouched=names))
    plan = plan._replace(notices=[*plan.notices, *drift.notices])
    return SourcePlan(plan, own, location, drift)
