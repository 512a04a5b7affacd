"""Warnings about a cluster's setup. They do not make the cluster unhealthy."""

from collections.abc import Iterator
from typing import Final

from kvstore.health.cluster_checks import (
    BACKUP_CRITICAL_SECONDS,
    backups_known_seconds,
    prefix_quotas,
    quota_finding,
    unknown_backups,
)
from kvstore.health.encryption import encryption_warnings
from kvstore.health.exposure import exposure_warnings
from kvstore.health.formatting import DAY, listed
from kvstore.health.member_checks import EARLY_COMPACTION
from kvstore.health.models import ClusterHealth, MemberHealth, Problem, warning
from kvstore.util.revocations import GENERATED_CA

QUOTA_FLAG: Final = "--quota-backend-bytes"
RETENTION_FLAG: Final = "--auto-compaction-retention"
COMPACTION_SECONDS: Final = DAY
"""A more recent compaction shows that a client, such as kube-apiserver, compacts the history."""


def setup_warnings(cluster: ClusterHealth) -> tuple[Problem, ...]:
    """Warn about missing protection, backups or compaction, low quotas and differing settings."""
    members = [member for member in cluster.members if member.up_seconds is not None]
    if not members:
        return ()
    return (
        *exposure_warnings(members),
        *_no_backup(cluster, members),
        *_no_compaction(members),
        *(quota_finding(each) for each in prefix_quotas(cluster) if not each.is_rejecting),
        *_different_settings(members),
        *encryption_warnings(members),
        *_unfinished_ca_rotation(members),
    )


def _unfinished_ca_rotation(members: list[MemberHealth]) -> Iterator[Problem]:
    names = [
        member.display_name
        for member in members
        if any(
            sum(name.startswith(GENERATED_CA) for name in each.authorities) > 1
            for each in member.certificates
        )
    ]
    if names:
        yield warning(
            id="ca-rotation-unfinished",
            title=f"A CA rotation is not finished on {listed(names)}",
            advice="Certificates from the old CA stay valid unless they are revoked. "
            "Run the remaining steps, 'issue' and 'finish', and copy the files after each.",
            command="kvstore init rotate-ca --help",
            runbook="docs/operations/tls.md#replace-the-ca",
        )


def _no_backup(cluster: ClusterHealth, members: list[MemberHealth]) -> Iterator[Problem]:
    if any(member.backup_age_seconds is not None for member in members):
        return
    if backups_known_seconds(members) > BACKUP_CRITICAL_SECONDS:
        # After this long, the cluster checks report it as a problem instead.
        return
    yield warning(
        id="no-backup",
        title="No backup has been taken since the members started",
        advice="Replication does not protect against a mistaken deletion or the loss of a "
        "majority of disks. Take backups regularly, to another machine." + unknown_backups(cluster),
        command="kvstore backup --to backups",
        runbook="docs/operations/backups.md",
    )


def _no_compaction(members: list[MemberHealth]) -> Iterator[Problem]:
    if any(EARLY_COMPACTION in member.settings for member in members):
        return
    retentions = {_settings(member).get(RETENTION_FLAG) for member in members} - {None}
    ages = [m.compaction_age_seconds for m in members if m.compaction_age_seconds is not None]
    if retentions != {"0"} or (ages and min(ages) < COMPACTION_SECONDS):
        return
    yield warning(
        id="no-compaction",
        title="Automatic compaction is off, and no client has compacted recently",
        advice="The history grows until it reaches the quota, and then writes are rejected. Start "
        f"all members with {RETENTION_FLAG}=12h, or however long you need old revisions.",
        command="kvstore endpoint status --cluster -w table",
        runbook="docs/operations/space.md#compaction",
    )


def _different_settings(members: list[MemberHealth]) -> Iterator[Problem]:
    names: dict[str, dict[str, list[str]]] = {}
    for member in members:
        for flag, value in _settings(member).items():
            names.setdefault(flag, {}).setdefault(value, []).append(member.display_name)
    for flag, by_value in names.items():
        if len(by_value) > 1:
            values = "; ".join(f"{value} on {listed(who)}" for value, who in by_value.items())
            yield warning(
                id="settings-differ",
                title=f"{flag} differs between members: {values}",
                advice="The cluster's behavior depends on which member leads or serves a request. "
                "Set the same value everywhere, and restart one member at a time.",
                command="kvstore endpoint health --cluster",
                runbook="docs/operations/health.md#diagnosing-problems",
            )


def _settings(member: MemberHealth) -> dict[str, str]:
    quota = {QUOTA_FLAG: str(member.db_quota_bytes or "unlimited")}
    return quota | {each.flag: each.value for each in member.settings}
