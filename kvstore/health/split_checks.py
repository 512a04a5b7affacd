"""Detects two clusters where one is expected, as when lost members return after a recovery."""

from typing import Final

from msgspec.structs import replace

from kvstore.health.connection_problems import other_cluster_reports, quote
from kvstore.health.formatting import listed
from kvstore.health.models import ClientView, ClusterHealth, Problem
from kvstore.util.quoting import command

_RUNBOOK: Final = "docs/runbooks/members.md#two-clusters"
_STEPS: Final = (
    "If a restored member is waiting for the others, run 'kvstore recover --join=ITS_PEER_URL "
    "--data-dir=DIR' on each of them, and start them. Otherwise, continue as follows. "
    "Each cluster may hold writes that the other lacks. Point all clients at the one to keep, save "
    "a snapshot of each, and stop the other's members with 'systemctl disable --now kvstore'. "
    "Until then, do not remove, add or replace a member, or delete a data directory."
)
ADVISE_MEMBERSHIP_CHANGE: Final = (
    "even-voters",
    "member-down",
    "member-not-started",
    "quorum-at-risk",
    "single-voter",
    "two-voters",
)


def find_split(cluster: ClusterHealth, client: ClientView | None) -> Problem | None:
    """Report a second cluster that the client or a member has met."""
    if client is not None and len(client.clusters) > 1:
        return _separate_endpoints(client)
    reports = other_cluster_reports(cluster)
    if not reports:
        return None
    return Problem(
        id="peer-of-other-cluster",
        severity="critical",
        member=reports[0][0],
        title="There are two clusters: a peer has a different cluster ID",
        advice=f"{quote(reports[:1])}{_STEPS} If the other cluster is unrelated, correct the peer "
        "URL or the DNS record that leads from one to the other instead.",
        command="kvstore member list -w table",
        runbook=_RUNBOOK,
    )


def deferred(problem: Problem) -> Problem:
    """Withhold advice to change the members: the one that seems lost may have the newest data."""
    if problem.id not in ADVISE_MEMBERSHIP_CHANGE:
        return problem
    return replace(
        problem,
        advice="This may be a result of the two clusters. Resolve that first, and check again.",
        command="kvstore doctor --cluster",
        runbook=_RUNBOOK,
    )


def _separate_endpoints(client: ClientView) -> Problem:
    ids = {each.url: each.cluster_id for each in client.endpoints}
    groups = "; ".join(
        f"cluster {ids[urls[0]]} at {listed(list(urls))}" for urls in client.clusters
    )
    return Problem(
        id="separate-clusters",
        severity="critical",
        title=f"The endpoints belong to {len(client.clusters)} different clusters",
        advice=f"Clients with this endpoint list read and write different data: {groups}. "
        f"{_STEPS} After 'kvstore recover', keep the recovered cluster, even if it is the smaller "
        "one. The rest of this report covers the first.",
        command=f"kvstore doctor --endpoints={command(','.join(client.clusters[1]))}",
        runbook=_RUNBOOK,
    )
