"""Cluster-wide checks, computed from health reports.

Thresholds and wording match the alerts in ``deploy/`` and their runbooks. Unlike an alert, which
waits for minutes before it fires, a problem is reported as soon as it is seen.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from kvstore.health.blank_checks import with_blank_members
from kvstore.health.certificate_checks import (
    check_client_certificates,
    check_revocation_lists,
)
from kvstore.health.client_checks import check_client
from kvstore.health.clock_checks import check_clocks, with_corrected_expiries
from kvstore.health.connection_problems import is_rejected, loss_advice, renewal_advice
from kvstore.health.formatting import DAY, HOUR, listed
from kvstore.health.member_checks import check_member
from kvstore.health.models import (
    ClientView,
    ClusterHealth,
    MemberHealth,
    PrefixQuota,
    Problem,
    warning,
)
from kvstore.health.restore_checks import with_missing_joins
from kvstore.health.split_checks import deferred, find_split
from kvstore.health.token_checks import check_tokens
from kvstore.util.durations import format_duration
from kvstore.util.quoting import command
from kvstore.util.sizes import format_size
from kvstore.util.version_order import version_order
from kvstore.version import BASELINE_FORMAT, PREVIOUS_VERSION

SEVERITIES: Final = ("critical", "warning", "info")
"""Most severe first."""

BACKUP_WARNING_SECONDS: Final = 3 * HOUR
"""Assumes hourly backups, like the KvstoreBackupOld alert."""
BACKUP_CRITICAL_SECONDS: Final = 25 * HOUR
UPGRADE_SECONDS: Final = DAY
"""Versions that differ for longer than this indicate an unfinished upgrade."""
LEADER_CHANGES_MAX: Final = 3
FUTURE_SECONDS_MAX: Final = 60.0
OLDEST_VERSIONS: Final = dict.fromkeys(range(2, 10), PREVIOUS_VERSION) | {10: "0.15.0"}
"""The oldest release that can run beside this one, at each state format."""

CHECKED: Final = (
    "leader and majority",
    "members and the connections between them",
    "alarms and quota",
    "disks",
    "clocks",
    "versions",
    "certificates",
    "backups",
    "service tokens",
    "issuers",
)
"""The areas that the checks cover, for display."""

_UNREACHABLE: Final = (
    "member-down",
    "member-not-started",
    "member-rejected",
    "members-disconnected",
)
"""The findings that explain why a member does not respond."""


def problems(cluster: ClusterHealth, client: ClientView | None = None) -> tuple[Problem, ...]:
    """Return all problems, most severe first. An unfinished restore or a second cluster leads.

    Args:
        cluster: The health report. It has no members if none responded.
        client: The client's own observations, if any.
    """
    cluster = with_corrected_expiries(cluster, client)
    # A wrong clock comes early, because it can cause the connection problems.
    result = [*_unfinished_recovery(cluster, client), *check_clocks(cluster, client)]
    result += _of_cluster(cluster)
    for member in cluster.members:
        result += check_member(cluster, member)
    if client is not None:
        result += check_client(cluster, client)
    result += check_client_certificates(cluster, client)
    result += check_revocation_lists(cluster, client)
    result = with_blank_members(_with_risk_merged(cluster, result), cluster)
    if split := find_split(cluster, client):
        result = [split, *map(deferred, result)]
    result = with_missing_joins(result, cluster, client)
    return tuple(sorted(result, key=lambda problem: SEVERITIES.index(problem.severity)))


def _with_risk_merged(cluster: ClusterHealth, findings: list[Problem]) -> list[Problem]:
    """State a risk to the quorum in the finding about its cause: one dead member is one finding."""
    down = {each.display_name for each in cluster.members if each.votes and not each.reachable}
    risk = next((each for each in findings if each.id == "quorum-at-risk"), None)
    cause = next((it for it in findings if it.member in down and it.id in _UNREACHABLE), None)
    if risk is None or cause is None or cluster.is_blank:
        return findings
    merged = {
        risk: replace(risk, is_symptom=True),
        cause: replace(
            cause,
            title=f"{cause.title}; one more failure stops the cluster",
            advice=f"Do not restart or upgrade another member now. {cause.advice}",
        ),
    }
    return [merged.get(each, each) for each in findings]


def _of_cluster(cluster: ClusterHealth) -> Iterator[Problem]:
    if not cluster.members:
        return
    yield from _majority(cluster)
    yield from _alarms(cluster)
    yield from (quota_finding(each) for each in prefix_quotas(cluster) if each.is_rejecting)
    yield from _versions(cluster)
    yield from _unfinalized(cluster)
    yield from _future_times(cluster)
    yield from _backups(cluster)
    yield from _elections(cluster)
    yield from check_tokens(cluster)
    yield from _voters(cluster)


def _majority(cluster: ClusterHealth) -> Iterator[Problem]:
    voters = [member for member in cluster.members if member.votes]
    unreachable = [member.display_name for member in voters if not member.reachable]
    needed = len(voters) // 2 + 1
    reachable = len(voters) - len(unreachable)
    if not cluster.has_quorum:
        rejected = [m.display_name for m in voters if not m.reachable and is_rejected(cluster, m)]
        stopped = [name for name in unreachable if name not in rejected]
        steps = []
        if renewal := renewal_advice(cluster):
            steps.append(renewal)
        if rejected:
            steps.append(f"Fix the rejected connections with {listed(rejected)}.")
        if stopped:
            steps.append(f"If stopped, start {listed(stopped)} with the same flags and data.")
        yield Problem(
            id="quorum-lost",
            severity="critical",
            title=f"The cluster has lost quorum: {reachable} of {len(voters)} members respond",
            advice=f"Nothing can be written through {cluster.reporter}; {needed} members are "
            f"needed. {' '.join(steps)} The others may still have a majority among themselves: the "
            "command below checks each one. Do not remove or replace members now. Use 'kvstore "
            "recover' only if the disks of a majority are lost: it can lose recent writes.",
            command="kvstore doctor --cluster",
            runbook="docs/runbooks/members.md#etcdinsufficientmembers",
        )
        return
    if not cluster.leader:
        yield Problem(
            id="no-leader",
            severity="critical",
            title="The cluster has no leader",
            advice="Writes are blocked until the members elect a leader, which takes a second "
            "or two. If this persists, fix the other problems reported here; the members' logs "
            "have the details.",
            command="kvstore endpoint status --cluster -w table",
            runbook="docs/runbooks/members.md#etcdnoleader",
        )
    if unreachable and reachable == needed:
        first = next(member for member in voters if not member.reachable)
        step = renewal_advice(cluster) or loss_advice(cluster, first)
        yield warning(
            id="quorum-at-risk",
            title="One more failure stops the cluster",
            advice=f"{reachable} of {len(voters)} members respond, and {needed} are needed. Bring "
            f"{listed(unreachable)} back before you restart or upgrade another member. {step}",
            command="kvstore endpoint health --cluster",
            runbook="docs/runbooks/members.md#etcdmembersdown",
        )


def _unfinished_recovery(cluster: ClusterHealth, client: ClientView | None) -> Iterator[Problem]:
    voters = [member for member in cluster.members if member.votes]
    # A cluster that was created with one member is meant to have one, and so may a restored one,
    # unless the client still lists other endpoints.
    if len(voters) > 2 or not any(voter.is_restored for voter in voters):
        return
    expects_more = client is not None and any(each.error for each in client.endpoints)
    has_learner = any(member.role == "learner" for member in cluster.members)
    if len(voters) == 1:
        problem_id = "single-voter"
        title = f"Only one voter remains: if {voters[0].display_name} fails, the cluster stops"
    elif expects_more and cluster.has_quorum and not has_learner:
        problem_id = "two-voters"
        title = "There are only two voters: if either fails, the cluster stops"
    else:
        return
    yield Problem(
        id=problem_id,
        severity="warning" if expects_more else "info",
        title=title,
        advice="Add any lost members again, one at a time. In a cluster that 'kvstore init' did "
        "not create, use 'kvstore member add NAME --peer-urls=URL --promote'.",
        command="kvstore init member DIR NAME=HOST --replace NAME",
        runbook="docs/operations/recovery.md#if-machines-are-missing",
    )


def _alarms(cluster: ClusterHealth) -> Iterator[Problem]:
    if "CORRUPT" in cluster.alarms:
        yield Problem(
            id="members-differ",
            severity="critical",
            title="The members' data has diverged, and no majority agrees (alarm CORRUPT)",
            advice="Writes are rejected. Save a snapshot from each member, compare the hashes, and "
            "decide which member is right. Make it the leader, stop and replace the others one at "
            "a time, then run 'kvstore alarm disarm'.",
            command="kvstore endpoint hashkv --cluster",
            runbook="docs/runbooks/damage.md#kvstoremembersdiffer",
        )
    if "NOSPACE" in cluster.alarms:
        yield Problem(
            id="no-space",
            severity="critical",
            title="The NOSPACE alarm is active",
            advice="Writes that grow the store are rejected until the alarm is cleared. Check that "
            "all members have space, then clear it.",
            command="kvstore alarm disarm",
            runbook="docs/runbooks/space.md#kvstorealarmraised",
        )


def prefix_quotas(cluster: ClusterHealth) -> list[PrefixQuota]:
    """List each reported prefix once. Only the member that got a write knows of its rejection."""
    reported = [each for member in cluster.members for each in member.prefix_quotas or ()]
    worst: dict[tuple[str | None, int], PrefixQuota] = {}
    for each in sorted(reported, key=lambda it: (it.is_rejecting, it.share), reverse=True):
        # The quota distinguishes most of the prefixes that have no name.
        worst.setdefault((each.prefix, each.quota_bytes), each)
    return list(worst.values())


def quota_finding(quota: PrefixQuota) -> Problem:
    """Describe a prefix that rejects writes, or is near its quota."""
    if quota.prefix is None:
        subject, argument = "A prefix that this user may not read", "PREFIX"
    else:
        subject, argument = f'The prefix "{quota.prefix}"', command(quota.prefix)
    usage = f"{subject} uses {quota.share:.0%} of its quota of {format_size(quota.quota_bytes)}"
    advice = (
        "Replaced and deleted values count until they are compacted, and while a policy keeps "
        "them. If a client writes in a loop, stop it, shorten the history of only its keys, and "
        f"compact. If the usage is normal, run 'kvstore policy update {argument} --quota SIZE'."
    )
    if quota.is_rejecting:
        return warning(
            id="prefix-quota-reached",
            title=f"{usage}: writes to it are rejected",
            advice=advice,
            command="kvstore top --cluster",
            runbook="docs/runbooks/space.md#kvstoreprefixquotareached",
        )
    return warning(
        id="prefix-quota-fills-up",
        title=usage,
        advice=f"Puts that would exceed the quota are rejected. {advice}",
        command="kvstore top --cluster",
        runbook="docs/runbooks/space.md#kvstoreprefixquotafillsup",
    )


def differing_builds(members: Sequence[MemberHealth]) -> list[str]:
    """Describe who runs each build, if there are several. They may differ on purpose."""
    names: dict[str, list[str]] = {}
    for member in members:
        if member.build:
            names.setdefault(member.build, []).append(member.display_name)
    if len(names) < 2:
        return []
    return [f"{listed(sorted(names[build]))}: {build}" for build in sorted(names)]


def _versions(cluster: ClusterHealth) -> Iterator[Problem]:
    reachable = [member for member in cluster.members if member.reachable]
    versions = sorted({member.version for member in reachable}, key=version_order)
    if len(versions) < 2:
        return
    # A member's version can change only when it restarts.
    starts = [member.up_seconds for member in reachable if member.up_seconds is not None]
    seconds = min(starts, default=0.0)
    labels = [version or "an older version" for version in versions]
    unsupported = skipped_release_advice(versions[0], versions[-1])
    compatible = (
        "Finish or roll back the upgrade. The members are compatible, but new features stay off "
        "until every member is upgraded."
    )
    yield Problem(
        id="versions-differ",
        severity="warning" if unsupported or seconds > UPGRADE_SECONDS else "info",
        title=f"The members run different versions: {listed(labels)}",
        advice=f"Writes may fail: {unsupported}." if unsupported else compatible,
        command="kvstore upgrade status",
        runbook="docs/runbooks/members.md#kvstoreversionsdiffer",
    )


def skipped_release_advice(oldest: str, target: str) -> str:
    """Return what to do if two versions cannot run together, or else an empty string."""
    previous = version_order(PREVIOUS_VERSION)
    if not (oldest and version_order(oldest) < previous < version_order(target)):
        return ""
    return (
        f"{target} cannot run beside {oldest}; stop all members and start {target}, or upgrade "
        f"them to {PREVIOUS_VERSION} first"
    )


def _unfinalized(cluster: ClusterHealth) -> Iterator[Problem]:
    current, newest = state_formats(cluster.members)
    # Below the baseline, there is nothing to finalize: the cluster raises its own format.
    if BASELINE_FORMAT <= current < newest:
        yield Problem(
            id="upgrade-not-finalized",
            severity="info",
            title=f"The upgrade is not finalized: the cluster uses state format {current}, not "
            f"{newest}",
            advice=f"You can still roll back, but {rollback_range(current)}. Changes "
            f"that need format {newest} stay off. Once the members, the gateways and the backup "
            "jobs run the new version and you want to keep it, finalize the upgrade. That cannot "
            "be undone. This command names the next step.",
            command="kvstore upgrade status",
            runbook="docs/operations/upgrades.md#finalizing",
        )


def rollback_range(state_format: int) -> str:
    """Describe the versions that can start at a state format."""
    oldest = OLDEST_VERSIONS.get(state_format, f"the first with format {state_format}")
    return f"not to a version before {oldest}"


def _future_times(cluster: ClusterHealth) -> Iterator[Problem]:
    voters = [member for member in cluster.members if member.votes]
    offsets = [member.clock_seconds for member in voters if member.clock_seconds is not None]
    # If any clock agrees with the revision times, the others may be behind.
    now = cluster.unix_seconds + max(offsets, default=0.0)
    if (seconds := cluster.revision_unix_seconds - now) > FUTURE_SECONDS_MAX:
        yield warning(
            id="times-in-future",
            title=f"Revision times are {format_duration(seconds)} ahead of the members' clocks",
            advice="New writes get that time, and reads by time return old values. Check the "
            "clocks. If they are right, run 'kvstore repair-times'.",
            command="kvstore repair-times --dry-run",
            runbook="docs/runbooks/members.md#kvstorerevisiontimesinfuture",
        )


def state_formats(members: Sequence[MemberHealth]) -> tuple[int, int]:
    """Return the cluster's state format and the newest that a member supports, or 0 if unknown."""
    return (
        max([member.state_format or 0 for member in members], default=0),
        max([member.newest_format or 0 for member in members], default=0),
    )


def _backups(cluster: ClusterHealth) -> Iterator[Problem]:
    reachable = [member for member in cluster.members if member.version]
    ages = [each.backup_age_seconds for each in reachable if each.backup_age_seconds is not None]
    is_critical = False
    if ages:
        seconds = min(ages)
        if seconds <= BACKUP_WARNING_SECONDS:
            return
        is_critical = seconds > BACKUP_CRITICAL_SECONDS
        title = f"The last backup was downloaded {format_duration(seconds)} ago"
    else:
        seconds = backups_known_seconds(reachable)
        if seconds <= BACKUP_CRITICAL_SECONDS:
            return
        title = f"No backup has been taken for {format_duration(seconds)}"
    yield Problem(
        id="backup-old",
        severity="critical" if is_critical else "warning",
        title=title,
        advice="If the disks fail, all writes since then are lost. Take a backup now, and "
        "schedule one every hour. Copies made by other means are not detected."
        + unknown_backups(cluster),
        command="kvstore backup --to backups",
        runbook="docs/runbooks/backups.md#kvstorebackupold",
    )


def backups_known_seconds(members: Sequence[MemberHealth]) -> float:
    """Return for how long these members would know of any backup."""
    known = [each.backups_known_seconds or each.up_seconds or 0.0 for each in members]
    return min(known, default=0.0)


def unknown_backups(cluster: ClusterHealth) -> str:
    """Return a caveat if members are down, since their last backup may not have been copied."""
    names = [member.display_name for member in cluster.members if not member.reachable]
    return f" Backups taken from {listed(names)} (unreachable) may be missing." if names else ""


def _elections(cluster: ClusterHealth) -> Iterator[Problem]:
    changes = max([each.leader_changes for each in cluster.members if each.votes], default=0)
    if changes > LEADER_CHANGES_MAX:
        yield warning(
            id="leader-changes",
            title=f"The leader changed {changes} times in 15 minutes",
            advice="Clients wait during each election. A disk, the network or a CPU is too slow, "
            "or members are crashing: fix the other problems first.",
            command="kvstore top",
            runbook="docs/runbooks/slow.md#etcdhighnumberofleaderchanges",
        )


def _voters(cluster: ClusterHealth) -> Iterator[Problem]:
    voters = sum(member.votes for member in cluster.members)
    if not cluster.has_quorum:
        return
    if voters % 2 or any(member.role == "learner" for member in cluster.members):
        # A learner will make the count odd when it is promoted.
        return
    yield Problem(
        id="even-voters",
        severity="info",
        title=f"{voters} voting members tolerate no more failures than {voters - 1}",
        advice="Add one more member, or remove one.",
        command="kvstore member add NAME --peer-urls=http://HOST:2380 --learner",
        runbook="docs/operations/membership.md#changing-the-members",
    )
