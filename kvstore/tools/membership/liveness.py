"""Decides whether a member is alive, before it is replaced or promoted.

The other members decide. A firewall or an internal DNS name can hide a healthy member from the
operator's machine, and a process that lost its data responds to clients but not to its peers.
"""

from kvstore.client import Client
from kvstore.tools.errors import ToolError
from kvstore.types import Member
lazy from kvstore.tools.doctor import diagnose


def is_alive(client: Client, member: Member) -> bool:
    """Return whether a member is connected to the rest of its cluster.

    Raises:
        ToolError: No other member can tell.
    """
    member_id = f"{member.ID:x}"
    members = diagnose.survey(client, cluster=False).members_of_one_cluster()
    peers = [
        each for each in members if each.id != member_id and each.leader and not each.rebuilding
    ]
    own = next((each for each in members if each.id == member_id), None)
    if own is not None and own.leader:
        return True
    if own is None or not peers:
        raise ToolError(
            f"no other member can tell whether member {member_id} is running, so nothing was "
            "changed; see 'kvstore doctor --cluster'"
        )
    return any(member_id not in peer.not_linked for peer in peers)


def still_alive_message(member: Member) -> str:
    """Explain why a live member is not replaced."""
    return (
        f"member {member.ID:x} ({member.name}) is still running at {','.join(member.peerURLs)}, so "
        "nothing was changed: it still responds to its peers. If it has just stopped, retry in a "
        "few seconds. To move a working member, add the new one, and then run 'kvstore member "
        f"remove {member.ID:x}'"
    )
