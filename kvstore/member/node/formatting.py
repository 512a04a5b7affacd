"""Formatters for members and alarms in logs and error messages."""

from collections.abc import Iterable

from kvstore.store.apply.members import MemberList
from kvstore.store.mvcc.store import Store
from kvstore.types import AlarmType, MemberId
from kvstore.util.quoting import command
from kvstore.util.space_advice import KEPT_HISTORY

AS_ROOT = "(with --user=root if authentication is enabled)"
"""Appended to a suggested command that requires the root user."""


def add_command(name: str, peer_urls: Iterable[str]) -> str:
    """Return the command that adds a member."""
    return command("kvstore", "member", "add", name, f"--peer-urls={','.join(peer_urls)}")


def replacement_advice(name: str) -> str:
    """Return how to replace a member whose data is lost or unusable."""
    name = command(name)
    return (
        f"run 'kvstore member replace {name}' against a running member {AS_ROOT} or, in a cluster "
        f"from 'kvstore init', 'kvstore init member DIR NAME=HOST --replace {name}'. Then start "
        "this one on an empty directory as that command describes, with "
        "--initial-cluster-state=existing"
    )


def lost_data_advice(name: str) -> str:
    """Return what to do about a member that its cluster knows, but whose data is missing."""
    return (
        "if --data-dir names the wrong directory, or its volume is not mounted, correct that. "
        "Otherwise the member lost its data and must not return under its old ID. Do not start it "
        "on a copy or a volume snapshot taken before it last stopped: the cluster could silently "
        f"lose acknowledged writes. Replace it: {replacement_advice(name)}. If no majority is "
        "left, run 'kvstore recover' on a surviving member, or else restore a backup with "
        "'kvstore recover --from-backup'"
    )


def named(roster: MemberList, member_id: int) -> str:
    """Format a member as ``member 8e9e05c52164694d (n1)``. Removed and unstarted ones have
    no name.
    """
    member = roster.members.get(MemberId(member_id))
    name = f" ({member.name})" if member is not None and member.name else ""
    return f"member {member_id:x}{name}"


def alarm_name(alarm: int) -> str:
    """Return an alarm's name as etcd spells it. One raised by hand may have an undefined type."""
    return AlarmType(alarm).name if alarm in set(AlarmType) else "UNKNOWN"


def history_advice(store: Store) -> str:
    """Return the sentence to append to "delete keys and compact" if policies keep history."""
    return f". {KEPT_HISTORY}" if store.history_policy_bytes else ""
