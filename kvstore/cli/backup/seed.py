"""The forms of ``kvstore recover`` that restore one member and let the others join it."""

import os
import random
import secrets
import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import click
import msgspec

from kvstore.cli.backup.keys import reading_keys, writing_keys
from kvstore.cli.backup.plan import AccessPlan, plan_members, read_local
from kvstore.cli.backup.point_in_time import BackupReader
from kvstore.cli.backup.restore import (
    disk_errors,
    inherit_owner,
    member_config,
    no_loop,
    print_restored,
    warn_of_other_directory,
)
from kvstore.cli.backup.running_member import UnstoppableError, member_pid, stop_member
from kvstore.errors import KvstoreError
from kvstore.member.backup import seed
from kvstore.member.backup.destinations import read_path_or_url
from kvstore.member.backup.file import Backup
from kvstore.member.backup.outline import outline_backup
from kvstore.member.backup.quorum_recovery import member_directory
from kvstore.member.backup.restore import check_unused
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.urls import checked_url
from kvstore.member.node.identity import derive
from kvstore.member.node.startup.known_cluster import forbid_founding
from kvstore.member.node.storage.bootstrap import layout, log_options
from kvstore.member.node.storage.data_dir import check_not_foreign
from kvstore.shared.runtime.file_checks import check_writable, nearest_existing
from kvstore.shared.runtime.json_log import timestamp
from kvstore.store.apply.new_cluster import check_bump
from kvstore.util.quoting import command
from kvstore.util.sizes import format_size
from wal.disk import OsDisk


class Confirmation(msgspec.Struct, frozen=True, kw_only=True):
    """The ``--yes`` and ``--dry-run`` options."""

    yes: bool
    dry_run: bool

    def ask(self, action: str, data_dir: str) -> bool:
        """Confirm an action that replaces a member's data. Return False in a dry run.

        Raises:
            click.Abort: The user declined.
            click.ClickException: There is no terminal, or the member cannot be stopped.
            ConfigError: The directory is not writable.
            ForeignError: The path is not a data directory.
        """
        with disk_errors(data_dir):
            check_not_foreign(OsDisk(no_loop), data_dir)
            for directory in (data_dir, layout(data_dir).member):
                check_writable(directory, "--data-dir")
            pid = self._member_to_stop(data_dir)
        if self.dry_run:
            print(f"would {action}")
            return False
        if pid:
            action = f"stop the running member (process {pid}), {action}"
        print(f"This will {action}.", file=sys.stderr)
        if not self.yes:
            if not sys.stdin.isatty():
                raise click.UsageError("cannot prompt without a terminal: pass --yes to continue")
            click.confirm("Continue?", abort=True, err=True)
        return True

    def _member_to_stop(self, data_dir: str) -> int:
        try:
            return member_pid(data_dir)
        except UnstoppableError:
            if not self.dry_run:
                raise
        # Containers are stopped between the dry run and the recovery.
        print(f"Stop the member in {data_dir} first: this command cannot.", file=sys.stderr)
        return 0


def check_new_member(
    config: ServerConfig, *, revision: int, bump_revision: int | None, size_bytes: int
) -> None:
    """Raise the predictable errors of writing a member from a source of this revision and size."""
    derive(config.name, config.initial_cluster, config.initial_cluster_token)
    check_bump(revision, bump_revision or 0)
    with disk_errors(config.data_dir):
        free_bytes = OsDisk(no_loop).free_bytes(nearest_existing(config.data_dir))
    log_bytes = log_options(config).segment_bytes_for(free_bytes)
    free = format_size(free_bytes, decimal=True)
    needed = format_size(log_bytes + size_bytes, decimal=True)
    shortage = (
        f"{config.data_dir} has {free} free, and the new member may need {needed} beside the old "
        "data; free some space first"
    )
    if free_bytes < log_bytes:
        raise click.ClickException(shortage)
    if free_bytes < log_bytes + size_bytes:
        # The state may still fit, because a restore drops the history.
        print(f"warning: {shortage}", file=sys.stderr)


def restore_backup(
    file: str,
    read: BackupReader,
    options: Mapping[str, str | None],
    confirmation: Confirmation,
    *,
    key_files: Sequence[str],
    bump_revision: int | None,
    restores_access: bool,
) -> None:
    """Verify a backup, stop the member, and make it the seed of a new cluster."""
    has_flags = options["name"] and options["initial_cluster"] and options["data_dir"]
    if not options["config_file"] and not has_flags:
        raise click.UsageError(
            "--from-backup needs the member's --config-file, or its --name, --initial-cluster and "
            "--data-dir"
        )
    disk, config = OsDisk(no_loop), member_config(options)
    config.check_initial_cluster()
    keys = reading_keys(key_files, config)
    # A running member may leave no memory for a second state, so the backup is loaded only later.
    with disk_errors(file):
        summary, source = outline_backup(disk, file, read.identities, keys)
        replay_plan = read.check(disk, file, summary, keys, config.data_dir)
    changed = f", last changed at {timestamp(summary.time)}" if summary.time else ""
    print(
        f"Verified {file}: revision {summary.revision}, {summary.key_count} keys{changed}.",
        file=sys.stderr,
    )
    if replay_plan:
        print(replay_plan, file=sys.stderr)
    local = read_local(config.data_dir, keys)
    config = plan_members(config, source, local, is_explicit=bool(options["initial_cluster"]))
    access = AccessPlan(local, config.data_dir, restores_access=restores_access)
    if read.replays_log:
        print("Before --log is replayed:", file=sys.stderr)
    access.show(source)
    _note_unused_directory(config.data_dir)
    check_new_member(
        config,
        revision=summary.revision,
        bump_revision=bump_revision,
        size_bytes=summary.size_bytes,
    )
    action = f"archive any data in {config.data_dir}, and restore {config.name} from the backup"
    if not confirmation.ask(action, config.data_dir):
        return
    with disk_errors(config.data_dir):
        forbid_founding(disk, config.data_dir)
        inherit_owner(config.data_dir)
        stop_member(config.data_dir)
    try:
        with disk_errors(file):
            backup = read(disk, file, check_hash=True, keys=keys)
    except click.ClickException, KvstoreError:
        print(f"{config.name} is stopped, and its data is unchanged.", file=sys.stderr)
        raise
    access.carry_out(backup.machine, keys)
    create_seed(file, backup, config, bump_revision)
    read.print_notes()
    warn_of_other_directory(config, options)
    print_next_steps(config)


def join_seed(url: str, options: Mapping[str, str | None], confirmation: Confirmation) -> None:
    """Stop the member, and make it join the seed at its next start."""
    if not options["data_dir"] and not options["config_file"]:
        raise click.UsageError("--join needs the member's --data-dir")
    url, config = checked_url(url, "--join"), member_config(options)
    data_dir = config.data_dir
    _note_unused_directory(data_dir)
    if not confirmation.ask(f"archive any data in {data_dir}, and prepare to join {url}", data_dir):
        return
    with disk_errors(data_dir):
        stop_member(data_dir)
        archive = seed.prepare_to_join(OsDisk(no_loop), data_dir, url)
        inherit_owner(data_dir)
    print(f"The member in {data_dir} will join {url} when you start it")
    if archive:
        print(f"the old data is in {archive}", file=sys.stderr)
    warn_of_other_directory(config, options)


def _note_unused_directory(data_dir: str) -> None:
    """Point out a directory without data, because a mistyped path looks like a new disk."""
    with disk_errors(data_dir):
        if os.path.isfile(data_dir) or os.path.isdir(member_directory(OsDisk(no_loop), data_dir)):
            return
    print(
        f"{data_dir} has no member data. Unless its disk is new, check --data-dir: a member that "
        "uses another directory stays in the old cluster.",
        file=sys.stderr,
    )


def restore_locally(file: str, identities: Sequence[Any], configs: Sequence[ServerConfig]) -> None:
    """Restore a backup into the unused directories of a cluster on this machine."""
    disk = OsDisk(no_loop)
    first, *others = configs
    with disk_errors(file):
        for config in configs:
            check_unused(disk, config.data_dir)
        backup = read_path_or_url(disk, file, identities=identities)
        # The seed comes last, so that the directories count as unused after an interruption.
        for config in others:
            seed.prepare_to_join(disk, config.data_dir, first.own_peer_urls[0])
    create_seed(file, backup, first, None)


def create_seed(
    source: str, backup: Backup, config: ServerConfig, bump_revision: int | None
) -> None:
    """Write a stopped member's new directory. Without a bump, the clock sets the revision."""
    disk, keys = OsDisk(no_loop), writing_keys(config)
    with disk_errors(config.data_dir):
        if bump_revision is None:
            revision = backup.machine.store.revision
            known_revision = max(revision, seed.snapshot_revision(disk, config.data_dir, keys))
            bump_revision = _next_revision(known_revision) - revision
        rng = random.Random(secrets.randbits(64))
        restored = seed.restore_seed(
            disk, backup, config, rng, bump_revision=bump_revision, keys=keys
        )
        inherit_owner(config.data_dir)
    print_restored(source, config, restored)


def _next_revision(known_revision: int) -> int:
    now = datetime.now(UTC).timestamp()
    revision = seed.next_revision(known_revision, now)
    if revision != seed.clock_revision(now):
        print(
            f"warning: the old revision {known_revision} is ahead of this machine's clock. If "
            f"clients have seen a revision above {revision}, correct the clock or pass "
            "--bump-revision, and run the command again",
            file=sys.stderr,
        )
    return revision


def print_next_steps(config: ServerConfig) -> None:
    """Print how to complete a seed's cluster."""
    if others := sorted(config.initial_cluster.keys() - {config.name}):
        url = command(config.initial_cluster[config.name][0])
        print(
            f"on {', '.join(others)}, run: kvstore recover --join={url} --data-dir=DIR "
            "(unless you already have)",
            file=sys.stderr,
        )
    print("then start every member with its usual settings", file=sys.stderr)
