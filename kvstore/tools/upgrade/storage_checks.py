"""The checks of compaction and backups, which need only the members' health reports."""

from collections.abc import Iterator, Sequence

from kvstore.health.formatting import listed
from kvstore.health.member_checks import EARLY_COMPACTION, EARLY_COMPACTION_FRACTION
from kvstore.health.models import MemberHealth
from kvstore.tools.upgrade.cluster import Cluster, is_current
from kvstore.tools.upgrade.findings import Affected, Result, Unchecked
from kvstore.util.quoting import escape_text


def early_compaction(cluster: Cluster) -> Iterator[Result]:
    """Find the members that will compact as soon as they run this release."""
    voters = [each for each in cluster.members if each.votes and not is_current(each.version)]
    yield from _unreported(voters, "size and quota")
    full = [each for each in voters if EARLY_COMPACTION not in each.settings and _is_full(each)]
    if full:
        quota = 2 * max(each.db_size_bytes or 0 for each in full)
        yield Affected(
            "",
            f"The store uses at least {EARLY_COMPACTION_FRACTION:.0%} of the quota or memory limit "
            f"on {_names(full)}, so its oldest history will be compacted immediately.",
            f"To keep the history, restart each member with --quota-backend-bytes={quota} and "
            f"enough memory. Or set {EARLY_COMPACTION.flag}=false on each, and accept this",
        )


def _is_full(member: MemberHealth) -> bool:
    limits = filter(None, (member.db_quota_bytes, member.memory_capacity_bytes))
    return any((member.db_size_bytes or 0) >= EARLY_COMPACTION_FRACTION * it for it in limits)


def backup_key(cluster: Cluster) -> Iterator[Result]:
    """Find out whether backups will fail, because the store is encrypted and they have no key."""
    if cluster.backup_key.is_chosen:
        return
    if not any(member.encryption_key for member in cluster.members):
        yield from _unreported(cluster.members, "encryption")
        return
    advice = (
        "If every backup job has --encrypt-to or KVSTORE_BACKUP_PLAINTEXT=true, accept this. "
        "Otherwise create a key, keep backup.key away from the backups, and "
    )
    if cluster.backup_key.command:
        advice += "copy backup.pub beside each job's client configuration"
    else:
        advice += "give each job the printed public key with --encrypt-to; then accept this"
    yield Affected(
        "",
        "The store is encrypted at rest, so 'kvstore backup' and 'kvstore snapshot save' will fail "
        "without a key, and this client's configuration has none.",
        advice,
        cluster.backup_key.command or "age-keygen -o backup.key",
    )


def _unreported(members: Sequence[MemberHealth], facts: str) -> Iterator[Unchecked]:
    if silent := [each for each in members if not each.version]:
        yield Unchecked("", f"there is no report of the {facts} of {_names(silent)}")


def _names(members: Sequence[MemberHealth]) -> str:
    return escape_text(listed([each.display_name for each in members]))
