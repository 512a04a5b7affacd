"""Checks of a single member."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from kvstore.health.connection_problems import (
    is_in_other_cluster,
    missing_links,
    peer_port,
    unreachable_member,
)
from kvstore.health.formatting import DAY, MINUTE, RENEWAL_NOTE, argument
from kvstore.health.models import ClusterHealth, MemberHealth, Problem, SettingValue, warning
from kvstore.health.readiness import (
    DISK_WAITS_SECONDS,
    LAG_ENTRIES_MAX,
    NO_LEADER,
    member_fault,
)
from kvstore.util.durations import format_duration
from kvstore.util.sizes import format_size
from kvstore.util.space_advice import KEPT_HISTORY

SYNC_WARNING_SECONDS: Final = 0.25
"""Matches the etcdHighCommitDurations alert."""
SYNC_CRITICAL_SECONDS: Final = 1.0
"""Matches the etcdHighFsyncDurations alert."""
SYNCS_MIN: Final = 20
"""With fewer samples, the 99th percentile is meaningless."""
SLOW_SECONDS: Final = 1.0
DISK_HEADROOM_BYTES: Final = 64 * 1024 * 1024
"""Space that the WAL needs in addition to the next snapshot."""
EARLY_COMPACTION: Final = SettingValue(flag="--auto-compaction-near-quota", value="true")
EARLY_COMPACTION_FRACTION: Final = 0.85
"""The used share of the quota at which that compaction starts."""
QUOTA_WARNING: Final = 0.80
QUOTA_CRITICAL: Final = 0.95
CERTIFICATE_WARNING_SECONDS: Final = 14 * DAY
CA_WARNING_SECONDS: Final = 28 * DAY
"""Replacing a CA takes longer, because every client needs the new one."""
CERTIFICATE_CRITICAL_SECONDS: Final = 3 * DAY
LEARNER_SECONDS: Final = 30 * MINUTE
THIRD_VOTER_SECONDS: Final = 30.0
"""The limit for a learner beside two voters, which tolerate no failure until it is promoted."""

_FIXED_BY_MEMBERSHIP_CHANGE: Final = (
    "files-damaged",
    "learner-waits",
    "member-not-started",
    "members-differ",
)
_EXPLAIN_UNREADINESS: Final = (
    "disk-full",
    "disk-hangs",
    "member-lags",
    "member-rebuilding",
    "member-without-leader",
    "members-differ",
    "peer-url-unreachable",
    "replica-stale",
)
_FREE_DISK: Final = (
    "Free or add space on that volume, but delete nothing in the data directory. If the store's "
    "history fills it, compact. If it is out of inodes ('df -i'), delete other programs' files."
)
_NARROW_POLICY: Final = (
    "Prefixes that keep history use most of the space, and compaction does not free what they "
    "keep. Find the keys with 'kvstore top --cluster', and give only those a shorter history."
)


def check_member(cluster: ClusterHealth, member: MemberHealth) -> list[Problem]:
    """Report the problems of one member."""
    problems = list(_problems(cluster, member))
    if not any(each.id in _EXPLAIN_UNREADINESS for each in problems):
        problems += _not_ready(cluster, member)
    problems = [replace(each, member=member.display_name) for each in problems]
    return problems if cluster.has_quorum else list(map(_without_quorum, problems))


def _without_quorum(problem: Problem) -> Problem:
    """Defer a fix that changes the members, because that needs a quorum."""
    if problem.id not in _FIXED_BY_MEMBERSHIP_CHANGE:
        return problem
    advice = f"{problem.advice} Members can be changed only once the quorum is back."
    return replace(problem, advice=advice, command="kvstore doctor --cluster")


def _problems(cluster: ClusterHealth, member: MemberHealth) -> Iterator[Problem]:
    if not member.reachable:
        if member.has_diverged:
            yield _diverged(member)
        elif not is_in_other_cluster(cluster, member):
            yield unreachable_member(cluster, member)
        # Its alarms block writes even while it is down.
        yield from _alarms(member)
        return
    yield from _leader(cluster, member)
    yield from missing_links(cluster, member)
    yield from peer_port(member)
    yield from _slow(cluster, member)
    if member.is_at_connection_limit:
        yield connection_limit(member.display_name, member.connections_max)
    yield from _lag(member)
    yield from _alarms(member)
    yield from _quota(cluster, member)
    yield from _disk_speed(member)
    yield from _past_stall(member)
    yield from _disk_space(member)
    yield from _corruption(member)
    yield from _certificates(member)
    yield from _startup_files(member)
    yield from _issuers(member)
    yield from _learner(cluster, member)


def _not_ready(cluster: ClusterHealth, member: MemberHealth) -> Iterator[Problem]:
    """Report a member that responds but is not ready, unless the whole cluster is affected."""
    is_corrupt = "CORRUPT" in cluster.alarms or any(
        "CORRUPT" in each.alarms for each in cluster.members
    )
    if is_corrupt or not (cluster.leader and cluster.has_quorum):
        return
    fault = member_fault(member)
    is_electing = fault == NO_LEADER and member.has_leader and not member.failed_checks
    if member.version and member.reachable and fault and not is_electing:
        yield warning(
            id="member-not-ready",
            title=f"{member.display_name} {fault}",
            advice="Do not stop another member: the quorum cannot rely on this one. If it has just "
            "started, check again shortly. Otherwise its log has the cause.",
            command="kvstore endpoint status --cluster -w table",
            runbook="docs/runbooks/members.md#a-member-is-not-ready",
        )


def _leader(cluster: ClusterHealth, member: MemberHealth) -> Iterator[Problem]:
    is_explained = member.rebuilding or member.disk_full_error or member.stale
    if cluster.leader and not member.has_leader and not is_explained:
        yield warning(
            id="member-without-leader",
            title=f"The cluster has a leader, but {member.display_name} is unaware of it",
            advice="It has just started, or has no connection to the leader. Its log and any "
            "connection problem reported here name the cause.",
            command="kvstore endpoint status --cluster -w table",
            runbook="docs/runbooks/members.md#etcdnoleader",
        )


def _slow(cluster: ClusterHealth, member: MemberHealth) -> Iterator[Problem]:
    if (seconds := member.response_seconds or 0.0) > SLOW_SECONDS:
        yield Problem(
            id="member-slow",
            severity="info",
            title=f"{member.display_name} took {seconds:.1f} s to respond to {cluster.reporter}",
            advice="If this repeats, check its CPU and the network between the two.",
            command="kvstore top",
            runbook="docs/runbooks/slow.md#etcdmembercommunicationslow",
        )


def connection_limit(name: str, connections_max: int | None = None) -> Problem:
    """Describe a member or an endpoint that rejects new connections."""
    limit = f"its limit of {connections_max:,} connections" if connections_max else "its limit"
    return warning(
        id="connection-limit",
        title=f"{name} rejects new connections: it has reached {limit} (--max-connections)",
        advice="A client probably leaks connections. Find it with the command below on that "
        "machine, and restart it. If all connections are needed, raise --max-connections and the "
        "open file limit.",
        command="ss -tn state established",
        runbook="docs/runbooks/requests.md#kvstoreconnectionsrefused",
    )


def _lag(member: MemberHealth) -> Iterator[Problem]:
    if member.stale:
        yield warning(
            id="replica-stale",
            title=f"The replica {member.display_name} has not caught up, and rejects reads",
            advice="It recovers automatically once it reaches a leader and catches up. If it has "
            "just started, wait. Otherwise check its connection to the voters, its disk and its "
            "CPU.",
            command="kvstore top",
            runbook="docs/runbooks/members.md#kvstorereplicastale",
        )
    elif (member.lag or 0) > LAG_ENTRIES_MAX and not (member.rebuilding or member.disk_full_error):
        yield warning(
            id="member-lags",
            title=f"{member.display_name} is {member.lag} entries behind the leader",
            advice="Linearizable reads on it are slow"
            f"{', and it cannot become leader' if member.votes else ''}. If it has just started, "
            "let it catch up. Otherwise its disk, its CPU or the network is too slow.",
            command="kvstore top",
            runbook="docs/runbooks/slow.md#etcdmembercommunicationslow",
        )


def _alarms(member: MemberHealth) -> Iterator[Problem]:
    if "NOSPACE" in member.alarms:
        recovery = (
            "The alarm clears automatically a few seconds later."
            if member.reachable
            else "This member is down and may not clear its alarm: start it, or run 'kvstore alarm "
            "disarm'."
        )
        advice = (
            "Delete keys and compact, or raise --quota-backend-bytes on all members. "
            f"{recovery}{_kept_history(member)}"
        )
        command, heading = "kvstore endpoint status --cluster -w table", "kvstorealarmraised"
        if member.disk_full_error:
            advice = f"Its disk is full. {_FREE_DISK} {recovery}"
            command, heading = "df -h", "kvstorediskfull"
        elif _is_mostly_kept(member):
            advice, heading = f"{_NARROW_POLICY} {advice}", "a-writer-fills-the-history"
        elif EARLY_COMPACTION in member.settings:
            advice = (
                "Early compaction is on (--auto-compaction-near-quota): if history fills the "
                "store, writes resume automatically once it is five minutes old. Use 'kvstore top "
                f"--cluster' to find the writer. If the alarm lasts longer: {advice}"
            )
        elif not member.version:
            advice = f"Check whether its disk is full. {_FREE_DISK} If it has space: {advice}"
        yield Problem(
            id="no-space",
            severity="critical",
            title=f"{member.display_name} is out of space (alarm NOSPACE): writes that grow the "
            "store are rejected",
            advice=advice,
            command=command,
            runbook=f"docs/runbooks/space.md#{heading}",
        )
    if "CORRUPT" in member.alarms:
        yield Problem(
            id="members-differ",
            severity="critical",
            title=f"The data on {member.display_name} has diverged from the other members "
            "(alarm CORRUPT)",
            advice="Writes are rejected. Confirm with 'kvstore endpoint hashkv --cluster' that the "
            "others agree. Then stop this member, keep its data directory, replace it, and run "
            "'kvstore alarm disarm'.",
            command=f"kvstore member replace {argument(member.name, member.id)}",
            runbook="docs/runbooks/damage.md#kvstoremembersdiffer",
        )


def _diverged(member: MemberHealth) -> Problem:
    return Problem(
        id="members-differ",
        severity="critical",
        title=f"{member.display_name} stopped because its data differs from the majority's",
        advice="Keep a copy of its data directory: if the other members' disks were reverted, it "
        "may have the only copy of some writes. Then replace it.",
        command=f"kvstore member replace {argument(member.name, member.id)}",
        runbook="docs/runbooks/damage.md#kvstoremembersdiffer",
    )


def _kept_history(member: MemberHealth) -> str:
    return "" if member.history_policy_bytes == 0 else f" {KEPT_HISTORY}."


def _is_mostly_kept(member: MemberHealth) -> bool:
    """Check whether most of the store is under policies that keep history."""
    return 2 * (member.history_policy_bytes or 0) > (member.db_size_bytes or 0)


def _freeing_step(cluster: ClusterHealth, member: MemberHealth) -> tuple[str, str]:
    """Return the most useful command for freeing space, after a description of it."""
    if _is_mostly_kept(member):
        return _NARROW_POLICY, "kvstore policy list"
    if member.compacted_revision >= cluster.revision > 0:
        return (
            "Nothing is left to compact; the command below shows the largest prefixes.",
            "kvstore top",
        )
    return (
        "The command below keeps current values and permanently discards earlier versions; take a "
        "backup first if you need them.",
        f"kvstore compaction {cluster.revision} --physical",
    )


def _replica_memory(member: MemberHealth) -> Problem | None:
    capacity = member.memory_capacity_bytes
    if member.role != "replica" or not capacity:
        return None
    used = (member.db_size_bytes or 0) / capacity
    if used <= QUOTA_WARNING:
        return None
    return Problem(
        id="replica-memory-low",
        severity="critical" if used > QUOTA_CRITICAL else "warning",
        title=f"The replica {member.display_name} holds {used:.0%} of the "
        f"{format_size(capacity)} that fit its memory limit",
        advice="A replica cannot stop writes. If the store grows beyond 100%, it fails its "
        "readiness check, then runs out of memory and cannot restart. Give it as much memory as "
        f"the voters and restart it, or delete keys and compact.{_kept_history(member)}",
        command="kvstore endpoint status --cluster -w table",
        runbook="docs/runbooks/members.md#kvstorereplicamemorylow",
    )


def _quota(cluster: ClusterHealth, member: MemberHealth) -> Iterator[Problem]:
    if problem := _replica_memory(member):
        yield problem
        return
    if not member.db_quota_bytes or member.db_size_bytes is None or "NOSPACE" in member.alarms:
        return
    used = member.db_size_bytes / member.db_quota_bytes
    if used <= QUOTA_WARNING:
        return
    is_critical = used > QUOTA_CRITICAL
    heading = "etcddatabasequotalowspace" if is_critical else "kvstorequotafillsup"
    description, command = _freeing_step(cluster, member)
    if EARLY_COMPACTION in member.settings and not _is_mostly_kept(member):
        description = f"Early compaction is on, and frees old history at 85%. {description}"
    yield Problem(
        id="quota-fills-up",
        severity="critical" if is_critical else "warning",
        title=f"{member.display_name} uses {used:.0%} of its quota "
        f"of {format_size(member.db_quota_bytes)}",
        advice="At 100% the cluster rejects writes. Raise --quota-backend-bytes on all members, "
        f"or delete keys and compact. {description}{_kept_history(member)}",
        command=command,
        runbook=f"docs/runbooks/space.md#{heading}",
    )


def _disk_speed(member: MemberHealth) -> Iterator[Problem]:
    if member.disk_waits_seconds > DISK_WAITS_SECONDS:
        yield warning(
            id="disk-hangs",
            title=f"The disk of {member.display_name} has been unresponsive for "
            f"{format_duration(member.disk_waits_seconds)}",
            advice="Check the kernel log and SMART data. If the disk is failing and the "
            "other members are healthy, stop it and replace it with a member on another disk.",
            command="dmesg | tail",
            runbook="docs/runbooks/slow.md#kvstorediskhangs",
        )
        return
    seconds = member.sync_p99_seconds or 0.0
    if seconds <= SYNC_WARNING_SECONDS or member.syncs < SYNCS_MIN:
        return
    is_critical = seconds > SYNC_CRITICAL_SECONDS
    heading = "etcdhighfsyncdurations" if is_critical else "etcdhighcommitdurations"
    yield Problem(
        id="disk-slow",
        severity="critical" if is_critical else "warning",
        title=f"The disk of {member.display_name} is slow: p99 fsync latency is "
        f"{format_duration(seconds)}",
        advice="Give the member a dedicated SSD, and move other I/O, such as backups and log "
        "files, off it.",
        command="iostat -x 1",
        runbook=f"docs/runbooks/slow.md#{heading}",
    )


def _past_stall(member: MemberHealth) -> Iterator[Problem]:
    """Report a stall that has ended. It is one sample, so the percentiles hide it."""
    seconds = member.sync_max_seconds or 0.0
    is_stalled_now = member.disk_waits_seconds > DISK_WAITS_SECONDS
    if seconds > DISK_WAITS_SECONDS and not is_stalled_now:
        yield Problem(
            id="disk-stalled",
            severity="info",
            title=f"The disk of {member.display_name} stalled for {format_duration(seconds)} in "
            "the last five minutes",
            advice="It responds again. Unless a volume snapshot or a pause of the machine explains "
            "this, check the kernel log and SMART data.",
            command="dmesg | tail",
            runbook="docs/runbooks/slow.md#kvstorediskhangs",
        )


def disk_needed_bytes(member: MemberHealth) -> int:
    """Return the free space below which a member's disk is nearly full."""
    return (member.db_size_bytes or 0) + DISK_HEADROOM_BYTES


def _disk_space(member: MemberHealth) -> Iterator[Problem]:
    if member.disk_full_error:
        yield warning(
            id="disk-full",
            title=f"The disk of {member.display_name} is full",
            advice=f"{member.disk_full_error.rstrip('.')}. {_FREE_DISK} The member then recovers "
            "automatically.",
            command="df -h",
            runbook="docs/runbooks/space.md#kvstorediskfull",
        )
        return
    free = member.disk_free_bytes
    needed = disk_needed_bytes(member)
    if free is not None and free < needed and "NOSPACE" not in member.alarms:
        yield warning(
            id="disk-nearly-full",
            title=f"The disk of {member.display_name} is nearly full: {format_size(free)} free",
            advice=f"The next snapshot and the WAL need {format_size(needed)}. Free space on the "
            "--data-dir volume, or enlarge it. If the store's history fills it, compact.",
            command="df -h",
            runbook="docs/runbooks/space.md#kvstoredisknearlyfull",
        )


def _corruption(member: MemberHealth) -> Iterator[Problem]:
    if member.rebuilding:
        yield warning(
            id="member-rebuilding",
            title=f"{member.display_name} is rebuilding its state because its files were corrupt",
            advice="Leave it running. It cannot vote until it receives a snapshot from the "
            "leader. If there is no leader, start the other members.",
            command="kvstore endpoint status --cluster -w table",
            runbook="docs/runbooks/damage.md#kvstorememberrebuilding",
        )
    if member.damaged_files:
        yield warning(
            id="files-damaged",
            title=f"{member.display_name} has {member.damaged_files} corrupt files",
            advice="Do not restart it: its in-memory state is intact. Its disk is probably full "
            "or read-only. Take a backup with 'kvstore snapshot save', then free space. Only if a "
            "majority is healthy without it, you can instead stop and replace it.",
            command=f"kvstore member replace {argument(member.name, member.id)}",
            runbook="docs/runbooks/damage.md#kvstorefilesstaydamaged",
        )


def _certificates(member: MemberHealth) -> Iterator[Problem]:
    for each in member.certificates:
        which = f"for the {each.port} port of {member.display_name}"
        yield from check_certificate_expiry(
            each.seconds_left, which, member.display_name, each.flag
        )


def check_certificate_expiry(
    seconds: float, which: str, member: str, flag: str
) -> Iterator[Problem]:
    """Report a certificate that has expired or expires soon.

    Args:
        seconds: Time until expiry; negative if it has expired.
        which: Identifies the certificate in the title.
        member: The member that serves it.
        flag: The flag that names its file.
    """
    is_ca = flag.endswith("trusted-ca-file")
    if seconds >= (CA_WARNING_SECONDS if is_ca else CERTIFICATE_WARNING_SECONDS):
        return
    advice = f"Replace the file named by {flag}, and its key. {RENEWAL_NOTE} No restart is needed."
    if flag == "--cert":
        advice = (
            "Replace the files named by --cert and --key. For a "
            "certificate from 'kvstore init', run 'kvstore init renew DIR', and copy client.pem."
        )
    if is_ca:
        advice = f"Replace the CA in {flag} and its certificates: see 'kvstore init rotate-ca'."
    expiry = f"expires in {format_duration(seconds)}" if seconds > 0 else "has expired"
    yield Problem(
        id="certificate-ends",
        severity="critical" if seconds < CERTIFICATE_CRITICAL_SECONDS else "warning",
        member=member,
        title=f"The {'CA' if is_ca else 'certificate'} {which} {expiry}",
        advice=advice,
        command="openssl x509 -noout -subject -enddate -in FILE",
        runbook="docs/runbooks/certificates.md#kvstorecertificateexpires",
    )


def _startup_files(member: MemberHealth) -> Iterator[Problem]:
    for error in member.startup_errors:
        yield warning(
            id="restart-would-fail",
            title=f"{member.display_name} would not start again: {error}",
            advice="Do not restart it until the file is restored. If an encryption key is lost, "
            "take a backup now, while the member still has that key in memory.",
            command="kvstore backup --to backups",
            runbook="docs/runbooks/members.md#kvstorerestartwouldfail",
        )


def _issuers(member: MemberHealth) -> Iterator[Problem]:
    for each in member.issuer_failures:
        effect = (
            "It uses its last keys until it restarts, and misses new and withdrawn ones."
            if each.has_keys
            else "It rejects that issuer's JWTs and sign-ins."
        )
        yield warning(
            id="issuer-keys",
            title=f"{member.display_name} cannot load the keys of issuer {each.issuer}: "
            f"{each.error}",
            advice=f"{effect} Check the issuer's URL and CA, and the member's route to it.",
            command="kvstore issuer list",
            runbook="docs/runbooks/issuers.md#kvstoreissuerkeysunavailable",
        )


def _learner(cluster: ClusterHealth, member: MemberHealth) -> Iterator[Problem]:
    seconds = member.learner_seconds or 0.0
    is_third = sum(each.votes for each in cluster.members) == 2
    seconds_max = THIRD_VOTER_SECONDS if is_third else LEARNER_SECONDS
    if member.role == "learner" and seconds > seconds_max:
        yield warning(
            id="learner-waits",
            title=f"{member.display_name} has been a learner for {format_duration(seconds)}",
            advice="A learner does not add fault tolerance. Promote it if it has caught up, or "
            "remove it if it is not needed.",
            command=f"kvstore member promote {member.id}",
            runbook="docs/runbooks/damage.md#kvstorelearnerwaits",
        )
