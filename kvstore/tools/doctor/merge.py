"""Groups and merges the health reports from several endpoints."""

from collections.abc import Mapping, Sequence

import msgspec

from kvstore.health.models import ClusterHealth, EndpointStatus, MemberHealth
from kvstore.health.readiness import member_problem


def group_by_cluster(reports: Mapping[str, ClusterHealth]) -> tuple[tuple[str, ...], ...]:
    """Group endpoint URLs by the cluster that responded there, the largest cluster first."""
    groups: list[list[str]] = []
    for url, report in reports.items():
        for group in groups:
            if not any(_are_separate(report, reports[other]) for other in group):
                group.append(url)
                break
        else:
            groups.append([url])
    groups.sort(key=lambda group: max(_completeness(reports[url]) for url in group), reverse=True)
    return tuple(map(tuple, groups))


def with_rejections(
    clusters: Sequence[Sequence[str]], endpoints: Sequence[EndpointStatus]
) -> tuple[tuple[str, ...], ...]:
    """Add the endpoints that rejected the request, but revealed their cluster, to the groups."""
    ids = {each.url: each.cluster_id for each in endpoints}
    groups = [list(urls) for urls in clusters]
    for each in endpoints:
        if not (each.is_rejection and each.cluster_id):
            continue
        group = next((urls for urls in groups if ids[urls[0]] == each.cluster_id), None)
        if group is None:
            groups.append([each.url])
        else:
            group.append(each.url)
    return tuple(map(tuple, groups))


def _are_separate(one: ClusterHealth, other: ClusterHealth) -> bool:
    """Check whether two reports come from different clusters.

    IDs derive from the flags, so clusters started with the same flags have the same IDs.
    """
    if one.cluster_id and other.cluster_id and one.cluster_id != other.cluster_id:
        return True
    starts = {member.id: member.started_unix_seconds for member in one.members}
    for member in other.members:
        start = starts.get(member.id)
        if start and member.started_unix_seconds and start != member.started_unix_seconds:
            return True
    has_two_leaders = bool(one.leader and other.leader) and one.leader != other.leader
    shares_members = other.reporter_id in starts and any(
        member.id == one.reporter_id for member in other.members
    )
    return has_two_leaders and not shares_members


def merge_reports(reports: Sequence[ClusterHealth]) -> ClusterHealth:
    """Merge reports, starting from the most complete one.

    A member that responded directly counts as reachable, even if its peers cannot reach it. Alarms
    are replicated, so they come from the most recent state. With no reports, the result has no
    members.
    """
    if not reports:
        return ClusterHealth()
    best = max(reports, key=_completeness)
    members = {member.id: member for member in best.members}
    for report in reports:
        for member in report.members:
            known = members.get(member.id)
            if known is None or _detail(member) > _detail(known):
                # Clock offsets are relative to the reporter, so only the first one's count.
                offset = known.clock_seconds if known and known.reachable else None
                members[member.id] = msgspec.structs.replace(member, clock_seconds=offset)
    newest = max(reports, key=_recency)
    for member in newest.members:
        members[member.id] = msgspec.structs.replace(members[member.id], alarms=member.alarms)
    leader = best.leader or next((report.leader for report in reports if report.leader), "")
    judged = [msgspec.structs.replace(it, problem=member_problem(it)) for it in members.values()]
    return msgspec.structs.replace(best, leader=leader, alarms=newest.alarms, members=tuple(judged))


def _recency(report: ClusterHealth) -> int:
    return max((member.applied_index or 0 for member in report.members), default=0)


def _completeness(report: ClusterHealth) -> tuple[int, bool]:
    return sum(member.reachable for member in report.members), bool(report.leader)


def _detail(member: MemberHealth) -> tuple[bool, ...]:
    return member.reachable, bool(member.version), bool(member.failed_checks)
