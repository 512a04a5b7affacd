"""The plan of a restore: the new cluster's members, and whose credentials it gets."""

import os
from datetime import UTC, datetime
from typing import Final

from kvstore.cli.backup.restore import no_loop
from kvstore.cli.common.escaping import escape_text
from kvstore.member.backup.live_directory import READ_ERRORS
from kvstore.member.backup.outline import Outline, read_outline
from kvstore.member.backup.quorum_recovery import member_directory
from kvstore.member.backup.seed import with_former_voters
from kvstore.member.config.server import ServerConfig
from kvstore.store.apply import StateMachine
from kvstore.tools.common.retry import print_status
from kvstore.util.quoting import command
from wal.disk import OsDisk
from wal.encryption import Keyring

_ACCESS: Final = "Users, roles, tokens and issuers"


def read_local(data_dir: str, keys: Keyring) -> Outline | None:
    """Read the data that a restore replaces, if possible. Its loss may be why there is one."""
    disk = OsDisk(no_loop)
    try:
        if os.path.isdir(member_directory(disk, data_dir)):
            return read_outline(disk, data_dir, keys)
    except READ_ERRORS as error:
        print_status(f"warning: cannot read the current members and credentials: {error}")
    return None


def plan_members(
    config: ServerConfig,
    source: Outline,
    local: Outline | None,
    *,
    is_explicit: bool,
    keeps_members: bool = False,
) -> ServerConfig:
    """Choose and print the voters: those of ``--initial-cluster``, or else of the newer state.

    ``keeps_members`` prefers the source's, so that an undo also undoes a wrong list of members.
    """
    if not is_explicit:
        config = of_source = with_former_voters(config, source.members)
        if local is not None:
            of_local = with_former_voters(config, local.members)
            if _voters(of_local) != _voters(of_source):
                print_status(
                    f"The members have changed: {config.data_dir} lists {_voters(of_local)} "
                    f"instead of {_voters(of_source)}."
                )
            if not keeps_members and not local.is_older_than(source):
                config = of_local
    print_status(f"The new cluster is {_voters(config)}; --initial-cluster changes that.")
    return config


class AccessPlan:
    """Chooses between the source's users, roles, tokens and issuers, and those that it replaces.

    Args:
        local: The data that the restore replaces, if it is readable.
        restores_access: Whether the operator has asked for the source's.
        is_undo: Whether the source is the archive of an earlier restore.
    """

    def __init__(
        self, local: Outline | None, data_dir: str, *, restores_access: bool, is_undo: bool = False
    ) -> None:
        self._local = local
        self._data_dir = data_dir
        self._restores_access = restores_access
        self._is_undo = is_undo
        self._shown: list[str] = []

    def show(self, source: Outline) -> None:
        """Print the plan."""
        self._shown = self._notes(source)
        for note in self._shown:
            print_status(note)

    def carry_out(self, restored: StateMachine, keys: Keyring) -> None:
        """Decide again, now that the member has stopped and any log is replayed, and apply that."""
        if self._local is not None:
            self._local = read_local(self._data_dir, keys) or self._local
        source = Outline.of_state(restored)
        if (notes := self._notes(source)) != self._shown:
            print_status("\n".join(["The final data changes the plan:", *notes]))
        if self._local is not None and not self._reason_for_source(source):
            self._local.pass_access_to(restored)

    def _reason_for_source(self, source: Outline) -> str:
        """Return why the source's credentials apply, or "" if the current ones stay."""
        local = self._local
        if self._restores_access:
            return "you passed --restore-access"
        if local is None:
            return f"{self._data_dir} has no readable data"
        # The first restore may have taken the credentials back to its backup.
        is_behind = self._is_undo and local.machine.auth.revision < source.machine.auth.revision
        if is_behind or not local.continues(source):
            return f"{self._data_dir} has no later state of that cluster"
        return "" if local.can_secure(source) else f"{self._data_dir} has no root user"

    def _notes(self, source: Outline) -> list[str]:
        local = self._local
        if reason := self._reason_for_source(source):
            notes = [f"{_ACCESS} come from the source, because {reason}.", *self._tokens(source)]
        else:
            notes = [
                f"{_ACCESS} stay as they are in {self._data_dir}; --restore-access takes the "
                "source's instead."
            ]
            notes += map(_newer_team, local.teams_missing_in(source.machine) if local else ())
        if local is not None and not local.is_older_than(source):
            advice = "return, or get their earlier contents back"
            names = source.consumers_changed_in(local)
        else:
            advice = "return, even if they were deleted or changed later"
            names = source.consumers_changed_in(None)
        if names:
            notes.append(
                f"These gateway consumers {advice}: {_listed(names)}. Check them afterward."
            )
        return notes

    def _tokens(self, source: Outline) -> list[str]:
        """Name the tokens that stop working or work again, or say that they are unknown."""
        local = self._local
        if self._is_undo:
            # The usual advice would revive the tokens that were revoked before the first restore.
            lost_advice = "Create or rotate only those that you issued after the first restore."
            revived_advice = (
                "Revoke or rotate only those that you withdrew after the first restore."
            )
        else:
            lost_advice = (
                "Create or rotate them again afterward, and give their services the new secrets."
            )
            revived_advice = "Revoke or rotate them again afterward."
        notes = []
        if local is not None:
            now = datetime.now(UTC).timestamp()
            if lost := local.tokens_rejected_by(source, now):
                notes.append(f"These tokens will stop working: {_listed(lost)}. {lost_advice}")
            if revived := source.tokens_rejected_by(local, now):
                notes.append(
                    f"Earlier secrets of these tokens will work again: {_listed(revived)}. "
                    f"{revived_advice}"
                )
        if local is None or local.is_older_than(source):
            notes.append(
                "This machine has no newer data to compare with. Any token that was created or "
                "rotated later will stop working, and any that was revoked later will work again."
            )
        return notes


def _newer_team(prefix: str) -> str:
    name = prefix.removesuffix(".")
    return (
        f"Team {escape_text(name)} is newer than the source. It keeps its masking and quotas, but "
        f"not its limits; set them afterward with: kvstore team add {command(name)} --upgrade"
    )


def _listed(names: list[str]) -> str:
    return escape_text(", ".join(names))


def _voters(config: ServerConfig) -> str:
    voters = sorted(config.initial_cluster.items())
    return ",".join(f"{name}={url}" for name, urls in voters for url in urls)
