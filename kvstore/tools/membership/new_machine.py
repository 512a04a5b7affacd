"""The cluster's side of ``kvstore init member``: its checks, and the wait for a replacement.

Each step follows from the member list, so an interrupted command can be run again.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from kvstore.client import Client
from kvstore.errors import ConfigError
from kvstore.tools.membership.liveness import is_alive, still_alive_message
from kvstore.tools.membership.replace import Replacement
from kvstore.types import Member
from kvstore.util.quoting import command


class NewMachine(NamedTuple):
    """The member to add.

    Attributes:
        listed: The member that already has its peer URL, if any.
    """

    name: str
    peer_url: str
    client_url: str
    is_replica: bool
    listed: Member | None


def check_unclaimed(new: NewMachine, members: Sequence[Member]) -> None:
    """Raise ``ConfigError`` if one of these members conflicts with the new one."""
    for row in members:
        has_address = row is new.listed or not {new.peer_url, new.client_url}.isdisjoint(
            (*row.peerURLs, *row.clientURLs)
        )
        if row.name and (has_address or row.name.casefold() == new.name.casefold()):
            raise ConfigError(
                f"a member with this name or address already exists: {row.name} at "
                f"{','.join(row.peerURLs)}. Choose another or, if it is lost, pass --replace "
                f"{command(row.name)}"
            )
        if row is new.listed and new.is_replica and not row.isReplica:
            raise ConfigError(
                f"member {row.ID:x} at {new.peer_url} was not added as a replica; omit --replica, "
                "or remove it first with 'kvstore member remove'"
            )


def find_lost(
    client: Client,
    members: Sequence[Member],
    old_name: str,
    new: NewMachine,
    *,
    has_folder: bool,
    is_resumed: bool,
) -> Member | None:
    """Validate a replacement, and return the member to remove, or None if it is already removed.

    Args:
        client: A client for the running members.
        members: The current member list.
        old_name: The old member's name, or its ID in hexadecimal.
        new: Its replacement.
        has_folder: Whether a folder shows that the old member existed.
        is_resumed: Whether an earlier run began to replace it.

    Raises:
        ConfigError: The replacement is unsafe, or would fail after the removal.
    """
    old = next((row for row in members if old_name in (row.name, f"{row.ID:x}")), None)
    if old is None and not (has_folder or is_resumed):
        names = ", ".join(row.name or f"{row.ID:x}" for row in members)
        raise ConfigError(f"no member {old_name}; the members are {names}. Nothing was changed")
    successor = new.listed if is_resumed and new.listed and new.listed.name == new.name else None
    if old is not None:
        responds = is_alive(client, old)
        if old is successor and old.name == old_name and (responds or _awaits_promotion(old)):
            old = None
        elif responds:
            raise ConfigError(still_alive_message(old))
        elif old.isReplica != new.is_replica:
            # After the removal, a second run knows the role only from its command line.
            fix = "is a read replica; pass" if old.isReplica else "is not a read replica; omit"
            raise ConfigError(f"member {old_name} {fix} --replica. Nothing was changed")
        else:
            # A member that has started cannot be the successor of one that is still listed.
            successor = None
    others = [row for row in members if row not in (old, successor)]
    check_unclaimed(new, others)
    for row in others:
        if _awaits_promotion(row) and new.listed in (None, old) and not new.is_replica:
            raise ConfigError(
                f"member {row.ID:x} at {','.join(row.peerURLs)} is still a learner, so nothing "
                f"was changed. First run 'kvstore member promote {row.ID:x}' or 'kvstore member "
                f"remove {row.ID:x}'"
            )
    return old


def _awaits_promotion(member: Member) -> bool:
    return member.isLearner and not member.isReplica


class Succession(Replacement):
    """The steps after the old member's removal: add the new one, wait for it, and promote it.

    Args:
        instructions: How to start the new member.
    """

    def __init__(
        self,
        client: Client,
        new: NewMachine,
        wait_seconds: float,
        instructions: str,
        *,
        on_progress: Callable[[str], None],
    ) -> None:
        urls = new.listed.peerURLs if new.listed else (new.peer_url,)
        super().__init__(
            client, new.name, urls, wait_seconds, on_progress=on_progress, is_replica=new.is_replica
        )
        self._instructions = instructions

    def _find_old(self, _members: list[Member], /) -> None:
        return None

    def _is_known(self, row: Member) -> bool:
        return row.peerURLs == self._peer_urls

    def _how_to_start(self, _new: Member, _members: list[Member], /) -> str:
        return self._instructions

    def _resume_command(self, _peer_urls: Sequence[str], /) -> str:
        return "the same command again"
