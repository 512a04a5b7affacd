"""Detects members that have no data, and wait for the others.

A first start looks the same as a loss of their volumes, after which the members that are down hold
the only copy of the data.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kvstore.health.formatting import listed
from kvstore.health.models import ClusterHealth, Problem

_CONSEQUENCES: Final = ("member-not-started", "no-leader", "quorum-at-risk", "quorum-lost")
"""Their usual advice would wait for an election, or replace a member that has the data."""


def with_blank_members(findings: Sequence[Problem], cluster: ClusterHealth) -> list[Problem]:
    """Put any waiting members first, and withhold the advice that conflicts."""
    cause = _blank_members(cluster)
    if cause is None:
        return list(findings)
    result = [cause]
    for each in findings:
        if each.id in _CONSEQUENCES:
            symptom = replace(each, advice=cause.advice, command=cause.command)
            result.append(replace(symptom, runbook=cause.runbook, is_symptom=True))
        else:
            result.append(each)
    return result


def _blank_members(cluster: ClusterHealth) -> Problem | None:
    running = [each for each in cluster.members if each.votes and each.reachable]
    absent = [each.display_name for each in cluster.members if each.votes and not each.reachable]
    if not (cluster.is_blank and absent):
        return None
    blank, others = listed([each.display_name for each in running]), listed(absent)
    state = "has no data, and waits" if len(running) == 1 else "have no data, and wait"
    return Problem(
        id="members-blank",
        severity="critical",
        title=f"{blank} {state} for {others}",
        advice=f"If this cluster is new, start {others}. If it has run before, {others} may hold "
        f"the only copy of its data: keep that data, and check that the volumes of {blank} are "
        "mounted. If a majority has lost its data, run 'kvstore recover' on a member that still "
        "has it, or restore a backup.",
        command="kvstore doctor --cluster",
        runbook="docs/runbooks/members.md#members-have-no-data",
    )
