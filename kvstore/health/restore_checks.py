"""Detects a restore whose ``--join`` steps are missing."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kvstore.health.formatting import listed
from kvstore.health.models import ClientView, ClusterHealth, Problem
from kvstore.health.split_checks import ADVISE_MEMBERSHIP_CHANGE
from kvstore.util import quoting

_CONSEQUENCES: Final = (
    *ADVISE_MEMBERSHIP_CHANGE,
    "member-rejected",
    "peer-of-other-cluster",
    "quorum-lost",
    "separate-clusters",
)
"""Their usual advice would stop the only cluster with a quorum, or start a member on old data."""


def with_missing_joins(
    findings: Sequence[Problem], cluster: ClusterHealth, client: ClientView | None
) -> list[Problem]:
    """Put any missing steps of a restore first, and withhold the advice that conflicts."""
    reports = (cluster, *(client.other_clusters if client else ()))
    cause = next(filter(None, map(_missing_joins, reports)), None)
    if cause is None:
        return list(findings)
    advice = "This may be a result of the unfinished restore. Finish it first, and check again."
    result = [cause]
    for each in findings:
        if each.id in _CONSEQUENCES:
            command = "kvstore doctor --cluster"
            result.append(replace(each, advice=advice, command=command, runbook=cause.runbook))
        else:
            result.append(each)
    return result


def _missing_joins(cluster: ClusterHealth) -> Problem | None:
    seeds = [each for each in cluster.members if each.is_restored and each.peer_urls]
    # A restore names its voters, and each publishes its client URLs once it has joined. A member
    # that was added later has no name until then.
    absent = [it.name for it in cluster.members if it.name and not (it.reachable or it.client_urls)]
    # Several restored members come from 'snapshot restore', which has no such step.
    if len(seeds) != 1 or not absent:
        return None
    [seed], names = seeds, listed(absent)
    if_lost = f"restore {seed.name} again with an --initial-cluster that omits it"
    if cluster.has_quorum:
        if_lost = "replace its member"
    return Problem(
        id="restore-unfinished",
        severity="critical",
        title=f"The restore is unfinished: {names} must still join {seed.name}",
        advice=f"On {names}, run the command below with the member's data directory, and then "
        "start the member. If you have already run it there, only start the member; repeat both "
        "steps if its log shows another URL or a different cluster. "
        "The command stops the member and archives its data, with any writes that the "
        f"old cluster has accepted since then. If a machine is lost, {if_lost}. If you used "
        "'snapshot restore' or 'import', repeat that on each member instead.",
        command=f"kvstore recover --join={quoting.command(seed.peer_urls[0])} --data-dir=DIR",
        runbook="docs/operations/recovery.md#restoring",
    )
