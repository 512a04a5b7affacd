"""Judges the reports of a rollout's canaries. Every function is pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

import msgspec

import kvstore.types as t
from kvstore.tools.common.quoting import some_of
from kvstore.tools.rollout.health import Finding, findings


class RollBack(Exception):
    """The rollout must be rolled back."""

    def __init__(self, reason: str, rejection: t.InstanceReport | None = None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.rejection = rejection


class Standing(NamedTuple):
    """The canaries that have not confirmed a rollout's current record.

    Attributes:
        lagging: Those that have not reported on it yet.
        excused: Those that wait for a turn or for a new worker, which takes none of their time.
        exited: Those that have made a planned exit.
        warming: Those that run the candidates, but have not passed their health checks yet.
    """

    lagging: list[t.Canary]
    excused: list[t.Canary]
    exited: list[t.Canary]
    warming: list[Finding]


class Memory(NamedTuple):
    """The facts from earlier listings that tell crashes from planned exits and recycled workers.

    Attributes:
        processes: The processes in the last listing, of each canary that has ever had any.
        earlier_failures: The processes that failed before their instances became canaries.
        stopping: The instances whose main processes have made a planned exit.
        recycling: The instances that were between two workers in the last listing.
        passed: The canaries that have passed their health checks with the candidates.
    """

    processes: Mapping[str, list[str]] = MappingProxyType({})
    earlier_failures: frozenset[str] | None = None
    stopping: frozenset[str] = frozenset()
    recycling: frozenset[str] = frozenset()
    passed: frozenset[str] = frozenset()


def reports_of(rollout: t.Rollout, instances: Sequence[t.InstanceReport]) -> list[t.InstanceReport]:
    """Return the reports of a rollout's live canaries, in the order in which they were added."""
    by_id = {instance.id: instance for instance in instances}
    return [by_id[canary.id] for canary in rollout.canaries if canary.id in by_id]


def running(rollout: t.Rollout, instances: Sequence[t.InstanceReport]) -> list[t.InstanceReport]:
    """Return the reports of the canaries that run the candidates, which a check may call."""
    return [each for each in reports_of(rollout, instances) if each.runs(rollout.id)]


def is_between_workers(rollout: t.Rollout, instances: Sequence[t.InstanceReport]) -> bool:
    """Return whether a check would get no canary, as while all of their workers are recycled."""
    return bool(rollout.canaries) and not running(rollout, instances)


def remember(memory: Memory, rollout: t.Rollout, status: t.RolloutStatusResponse) -> Memory:
    """Return the memory after a listing."""
    earlier, canaries = memory.earlier_failures, {canary.id for canary in rollout.canaries}
    failures = frozenset(
        each.processes[0]
        for each in status.exits
        if each.error and not each.has(rollout.id)
        if earlier is None or each.id not in canaries or each.processes[0] in earlier
    )
    stopping = {each.id for each in status.exits if not each.workers and not each.error} & canaries
    reports = {each.id: each for each in reports_of(rollout, status.instances)}
    processes = {
        each.id: each.processes
        for each in reports.values()
        if not each.recycling or each.rollout or each.id in memory.processes
    }
    recycling = {each.id for each in reports.values() if each.recycling}
    passed = {
        each.id
        for each in reports.values()
        if each.runs(rollout.id) and each.health and each.health.state == t.HEALTH_PASSING
    }
    return Memory(
        {**memory.processes, **processes},
        failures,
        memory.stopping | stopping,
        memory.recycling.difference(reports) | recycling,
        memory.passed | passed,
    )


def judge(
    memory: Memory, rollout: t.Rollout, status: t.RolloutStatusResponse, *, is_recovering: bool
) -> tuple[Memory, Standing]:
    """Compare the canaries' reports with a rollout, and return the new memory and their standing.

    Args:
        memory: The memory before this listing.
        rollout: The rollout's current record.
        status: The newest listing.
        is_recovering: Whether leases may have expired because of an outage.

    Raises:
        RollBack: A canary has rejected the change, crashed, died or become unhealthy.
    """
    after = remember(memory, rollout, status)
    reports = {report.id: report for report in reports_of(rollout, status.instances)}
    _check_exits(after, rollout, status.exits)
    if rejections := [each for each in reports.values() if each.error and each.has(rollout.id)]:
        names = some_of([report.label for report in rejections])
        raise RollBack(f"{names} rejected the change", rejections[0])
    if not is_recovering:
        _check_processes(memory._replace(stopping=after.stopping), reports, status.exits)
    absent = [canary for canary in rollout.canaries if canary.id not in reports]
    planned = after.stopping | after.recycling
    if missing := [canary for canary in absent if canary.id not in planned]:
        _check_missing(rollout, missing, status.instances, is_recovering=is_recovering)
    unhealthy = [] if rollout.no_health else [*findings(rollout, status.instances, after.passed)]
    if failed := [each for each in unhealthy if not each.may_pass]:
        raise RollBack(failed[0].reason)
    behind = [
        (canary, report.is_waiting or report.recycling)
        for canary in rollout.canaries
        if (report := reports.get(canary.id)) is not None and not _confirms(report, rollout)
    ]
    return after, Standing(
        lagging=[canary for canary, is_excused in behind if not is_excused] + missing,
        excused=[canary for canary, is_excused in behind if is_excused],
        exited=[canary for canary in absent if canary.id in planned],
        warming=unhealthy,
    )


def without(memory: Memory, rollout: t.Rollout, exited: list[t.Canary]) -> t.Rollout:
    """Return a rollout's record after some canaries have made a planned exit.

    Raises:
        RollBack: There are too many exits to be a coincidence.
    """
    gone = {canary.id for canary in exited}
    remaining = [canary for canary in rollout.canaries if canary.id not in gone]
    # An instance whose last worker had exited before it was chosen never had the change.
    counted = [each for each in exited if each.id in memory.processes or each.id in memory.stopping]
    names = [*rollout.exited, *(canary.name for canary in counted)]
    if again := [canary.name for canary in counted if canary.is_replacement]:
        raise RollBack(
            f"{some_of(rollout.exited)} exited, and so did {some_of(again)} in its place"
        )
    places = len(names) + sum(not canary.is_replacement for canary in remaining)
    if counted and len(names) > max(places / 2, 1):
        raise RollBack(f"{len(names)} of {places} canaries exited: {some_of(names)}")
    return msgspec.structs.replace(rollout, canaries=remaining, exited=names)


def _confirms(report: t.InstanceReport, rollout: t.Rollout) -> bool:
    return report.has(rollout.id) and report.revision >= rollout.revision and not report.is_waiting


def _check_exits(memory: Memory, rollout: t.Rollout, exits: Sequence[t.InstanceReport]) -> None:
    canaries = {canary.id for canary in rollout.canaries}
    for report in exits:
        is_new = report.error and report.processes[0] not in (memory.earlier_failures or ())
        if is_new and report.id in canaries:
            what = "crashed" if report.crashed else "rejected the change"
            raise RollBack(f"{report.label} {what}", report)


def _check_processes(
    memory: Memory, reports: Mapping[str, t.InstanceReport], exits: Sequence[t.InstanceReport]
) -> None:
    """Check that no process has disappeared without removing its report."""
    exited = {process for report in exits for process in report.processes}
    for report in reports.values():
        lost = set(memory.processes.get(report.id, ())) - {*report.processes} - exited
        # A main process may kill its workers when it shuts down.
        if lost and report.id not in memory.stopping:
            raise RollBack(f"a process of {report.label} died")


def _check_missing(
    rollout: t.Rollout,
    missing: list[t.Canary],
    instances: Sequence[t.InstanceReport],
    *,
    is_recovering: bool,
) -> None:
    canaries = {canary.id for canary in rollout.canaries}
    # Two programs with workers may share a name, because their reports do not collide.
    names = {each.name for each in instances if each.id not in canaries and not each.workers}
    if restarted := [canary.name for canary in missing if canary.name in names]:
        raise RollBack(f"{some_of(restarted)} restarted, or two processes share a name")
    if not is_recovering:
        raise RollBack(f"{some_of([canary.name for canary in missing])} exited or died")
