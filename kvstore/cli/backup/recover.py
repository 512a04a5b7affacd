"""The ``kvstore recover`` command, which rebuilds a cluster from a backup or a survivor."""

import os
import random
import secrets
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import click

from kvstore.cli.backup.age_keys import identity_option, or_cluster_key
from kvstore.cli.backup.keys import decryption_option, reading_keys, writing_keys
from kvstore.cli.backup.plan import AccessPlan, plan_members, read_local
from kvstore.cli.backup.point_in_time import BackupReader, point_in_time_options
from kvstore.cli.backup.restore import (
    cluster_options,
    disk_errors,
    inherit_owner,
    no_loop,
    print_restored,
    print_start_command,
)
from kvstore.cli.backup.running_member import is_running, stop_member
from kvstore.cli.backup.seed import (
    Confirmation,
    check_new_member,
    create_seed,
    join_seed,
    print_next_steps,
    restore_backup,
)
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientCommand, connect, current_options
from kvstore.client import Client, is_transient
from kvstore.errors import KvError, KvstoreError
from kvstore.member.backup import BUMP_REVISION
from kvstore.member.backup.file import Backup
from kvstore.member.backup.live_directory import read_administration, read_with_retries
from kvstore.member.backup.outline import Outline
from kvstore.member.backup.quorum_recovery import (
    Survivor,
    examine,
    member_directory,
    newest,
    own_member,
    recover_state,
)
from kvstore.member.backup.restore import check_unused, restore_state
from kvstore.member.backup.seed import clock_revision
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.sources import load
from kvstore.member.node.storage.archive import is_of_former_cluster
from kvstore.member.node.storage.bootstrap import layout
from kvstore.shared.http.addresses import is_https
from kvstore.store.apply import StateMachine
from wal.disk import OsDisk
from wal.encryption import Keyring
from wal.errors import EncryptionKeyError, WalError
from wal.lock import lock_to_read


@click.command(cls=ClientCommand, forms=("simple",))
@click.argument("directories", nargs=-1, metavar="[DIR…]")
@click.option("--from-backup", metavar="FILE", help="Restore this member from a file or a URL.")
@click.option("--join", metavar="URL", help="Join the restored member that has this peer URL.")
@click.option(
    "--keep-members", is_flag=True, help="With DIR, keep the other voters, which then use --join."
)
@cluster_options
@identity_option
@decryption_option
@point_in_time_options
@click.option(
    "--bump-revision",
    metavar="N",
    type=click.IntRange(min=0),
    help="Raise the revision by N and compact the history, so that clients that saw lost changes "
    "reload all keys. Use 0 to keep the revision and history. [default: beyond the old cluster's]",
)
@click.option(
    "--restore-access",
    "restores_access",
    is_flag=True,
    help="Take users, roles, tokens and issuers from the source too. [default: keep those in "
    "--data-dir, if it has a later state of the same cluster]",
)
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@dry_run_option
def recover(
    directories: tuple[str, ...],
    *,
    from_backup: str | None,
    join: str | None,
    keep_members: bool,
    identities: list[Any],
    key_files: tuple[str, ...],
    log_of: str,
    revision: int | None,
    moment: str | None,
    bump_revision: int | None,
    restores_access: bool,
    yes: bool,
    dry_run: bool,
    **member: str | None,
) -> None:
    """Recover a lost cluster from a backup or a survivor.

    Run it with --join on all members but one. On the last, give the source: --from-backup FILE, or
    DIR --keep-members. Then start them all. Each command stops its member and archives its data, so
    check the source with --dry-run first.

    Each DIR is the --data-dir of a stopped member of the cluster. The newest log is used. Without
    --keep-members, its member becomes a single-member cluster, and its old data is archived.
    With --data-dir and --initial-cluster, its directory is left untouched and a new one is created,
    as with 'kvstore snapshot restore'.

    Without any of these, the command reports how far each member at --endpoints has progressed, and
    changes nothing.
    """
    if sum((bool(directories), from_backup is not None, join is not None)) > 1:
        raise click.UsageError("pass only one of DIR, --from-backup and --join")
    if from_backup is None and (identities or log_of or revision or moment):
        raise click.UsageError("--identity, --log, --revision and --time need --from-backup")
    if keep_members and not directories:
        raise click.UsageError("--keep-members needs DIR")
    if restores_access and from_backup is None and not keep_members:
        raise click.UsageError("--restore-access needs --from-backup or --keep-members")
    if join is not None and (bump_revision is not None or key_files):
        raise click.UsageError("--bump-revision and --decryption-key-file do not apply to --join")
    confirmation = Confirmation(yes=yes, dry_run=dry_run)
    if from_backup is not None:
        read = BackupReader(
            or_cluster_key(identities, member["config_file"]), log_of, revision, moment
        )
        restore_backup(
            from_backup,
            read,
            member,
            confirmation,
            key_files=key_files,
            bump_revision=bump_revision,
            restores_access=restores_access,
        )
    elif join is not None:
        join_seed(join, member, confirmation)
    elif directories:
        _recover_survivor(
            directories,
            member,
            confirmation,
            key_files=key_files,
            bump_revision=bump_revision,
            restores_access=restores_access,
            keep_members=keep_members,
        )
    else:
        with connect(current_options()) as client:
            _report_members(client)


def _recover_survivor(
    directories: Sequence[str],
    member: dict[str, str | None],
    confirmation: Confirmation,
    *,
    key_files: Sequence[str],
    bump_revision: int | None,
    keep_members: bool,
    restores_access: bool,
) -> None:
    """Create a member of a new cluster from the newest of these directories."""
    for path in directories:
        if "://" in path or os.path.isfile(path):
            print(f"hint: if {path} is a backup, pass it with --from-backup", file=sys.stderr)
    disk = OsDisk(no_loop)
    keys = _reading_keys(key_files, member)
    running = set(filter(is_running, directories)) if confirmation.dry_run else set()
    examined = (_try_examine(disk, path, keys, is_live=path in running) for path in directories)
    survivors = [each for each in examined if each]
    if not survivors:
        raise click.ClickException(
            "none of these directories is recoverable: fix the errors above. Restore a "
            "backup only if no other data directory is left"
        )
    survivor = newest(survivors)
    is_live = survivor.data_dir in running
    with disk_errors(Path(survivor.data_dir)):
        backup = _read_state(disk, survivor, keys, is_live=is_live)
    config = _config_of(survivor, backup, member)
    new_keys = writing_keys(config)
    is_archiving = keep_members or config.data_dir == survivor.data_dir
    if not is_archiving:
        check_unused(disk, config.data_dir)
    _explain(
        survivors, survivor, backup.machine, is_bumped=bump_revision != 0, has_keys=not is_live
    )
    access = None
    if keep_members:
        source = Outline.of_state(backup.machine)
        is_own_data = config.data_dir == survivor.data_dir
        local = source if is_own_data else read_local(config.data_dir, keys)
        config = plan_members(
            config, source, local, is_explicit=bool(member["initial_cluster"]), keeps_members=True
        )
        if not is_own_data:
            is_undo = is_of_former_cluster(os.path.abspath(survivor.where.member))
            access = AccessPlan(
                local, config.data_dir, restores_access=restores_access, is_undo=is_undo
            )
            access.show(source)
    store = backup.machine.store
    check_new_member(
        config, revision=store.revision, bump_revision=bump_revision, size_bytes=store.size_bytes
    )
    if bump_revision is None and not keep_members:
        # Fail before the member stops. The bump itself depends on the time of the confirmation.
        _default_bump(survivor, config, store.revision)
    archiving = ", and archive its current data" if is_archiving else ""
    action = f"create the new member {config.name} in {config.data_dir}{archiving}"
    if not confirmation.ask(action, config.data_dir):
        return
    with disk_errors(config.data_dir):
        stop_member(config.data_dir)
    if access is not None:
        access.carry_out(backup.machine, keys)
    if keep_members:
        create_seed(survivor.data_dir, backup, config, bump_revision)
        print_next_steps(config)
        return
    if bump_revision is None:
        bump_revision = _default_bump(survivor, config, backup.machine.store.revision)
    own = own_member(survivor, backup.machine)
    has_tls = any(map(is_https, (*own.peerURLs, *own.clientURLs)))
    rng = random.Random(secrets.randbits(64))
    with disk_errors(Path(config.data_dir)):
        restored = restore_state(
            disk, backup, config, rng, bump_revision=bump_revision, keys=new_keys
        )
        inherit_owner(config.data_dir)
    print_restored(Path(survivor.data_dir), config, restored)
    is_in_place = not any(text for name, text in member.items() if name != "encryption_key_file")
    if is_in_place and has_tls:
        # Only its usual settings name its certificates.
        print(
            "start it with the same settings as before, for example with 'systemctl start kvstore'",
            file=sys.stderr,
        )
    else:
        print_start_command(config, member)
    if len(restored.identity.members) == 1:
        print(
            "it is the only voter: add the others again with 'kvstore init member DIR NAME=HOST "
            "--replace NAME', or with 'kvstore member add'",
            file=sys.stderr,
        )


def _read_state(disk: OsDisk, survivor: Survivor, keys: Keyring, *, is_live: bool) -> Backup:
    """Verify and load a survivor's state. A running member may leave no memory for the keys."""
    if is_live:
        _, machine = read_administration(disk, survivor.data_dir, keys)
        return Backup(machine, size_bytes=0, state_hash=0, digest=b"")
    with lock_to_read(survivor.where.wal):
        return recover_state(disk, survivor, keys)


def _default_bump(survivor: Survivor, config: ServerConfig, revision: int) -> int:
    """Return the bump for a survivor, which must not overtake the revision of a later restore.

    Raises:
        click.ClickException: The data is from before a restore, and no bump is known to pass it.
    """
    headroom = clock_revision(datetime.now(UTC).timestamp()) - revision
    # The restore that archived this data has since shown clients the clock's revision.
    undoes_restore = is_of_former_cluster(os.path.abspath(survivor.where.member))
    # Members that are recovered separately must all get the same revision.
    if headroom <= 0 or len(config.initial_cluster) > 1:
        if undoes_restore:
            raise click.ClickException(
                "this data is from before a restore, so the revision could go back. Use "
                "--keep-members, or a --bump-revision beyond the restored cluster's revision"
            )
        return BUMP_REVISION
    return headroom if undoes_restore else min(headroom, BUMP_REVISION)


def _report_members(client: Client) -> None:
    """Report which of the running members is the most up to date.

    Raises:
        click.ClickException: The cluster has a leader, or no member responds.
    """
    indexes: list[tuple[int, str]] = []
    for endpoint in client.transport.endpoints:
        try:
            status = client.status(endpoint)
        except KvError as error:
            if not is_transient(error):
                # For example, missing credentials. This member is running, and may have a leader.
                raise
            print(f"{endpoint.url}: {error.message}", file=sys.stderr)
            continue
        if status.leader:
            raise click.ClickException(
                f"{endpoint.url} has a leader, so the cluster has a quorum: replace the lost "
                "members with 'kvstore member replace NAME'"
            )
        print(f"{endpoint.url}: no leader, index {status.raftIndex} is committed", file=sys.stderr)
        if status.isReplica:
            print(
                f"{endpoint.url} is a read replica: make sure that the voters are lost, and not "
                "only unreachable from it",
                file=sys.stderr,
            )
        indexes.append((status.raftIndex, endpoint.url))
    if not indexes:
        raise click.ClickException("no member responds: pass the --data-dir of each survivor")
    print(f"{max(indexes)[1]} appears to be the most up to date")
    print(
        "Only their logs are conclusive: stop these members, and run 'kvstore recover DIR…' "
        "with the --data-dir of each",
        file=sys.stderr,
    )


def _reading_keys(key_files: Sequence[str], options: dict[str, str | None]) -> Keyring:
    """Return the keys for the directories, before the new member's other settings are known."""
    names = ("config_file", "encryption_key_file")
    flags = {name.replace("_", "-"): text for name in names if (text := options[name])}
    return reading_keys(key_files, load(flags, {}, lambda path: Path(path).read_bytes()).config)


def _try_examine(disk: OsDisk, data_dir: str, keys: Keyring, *, is_live: bool) -> Survivor | None:
    """Examine a data directory. If it is unusable, print why and return None."""
    try:
        if is_live:
            print(
                f"warning: {data_dir} is in use; stop its member before the recovery",
                file=sys.stderr,
            )
            survivor = read_with_retries(partial(examine, disk, data_dir, keys))
        else:
            with lock_to_read(f"{member_directory(disk, data_dir)}/wal"):
                survivor = examine(disk, data_dir, keys)
    except EncryptionKeyError as error:
        # This may be the newest log, so skipping it could lose writes.
        raise click.ClickException(str(error)) from error
    except (KvstoreError, WalError, OSError) as error:
        print(f"skipping {data_dir}: {error}", file=sys.stderr)
        return None
    if survivor.where != layout(data_dir):
        print(
            f"warning: {data_dir} has no current log; using {survivor.where.member}",
            file=sys.stderr,
        )
    recovered = survivor.recovered
    damaged = "" if recovered.complete else " and has earlier corruption"
    print(
        f"{data_dir}: member {recovered.metadata.member_id:x} ({survivor.bootstrap_info.name}), "
        f"its log ends at term {survivor.last_term}, index {recovered.last_index}{damaged}",
        file=sys.stderr,
    )
    return survivor


def _config_of(survivor: Survivor, backup: Backup, options: dict[str, str | None]) -> ServerConfig:
    """Build the new member's configuration from the flags, defaulting to the survivor's values."""
    member = own_member(survivor, backup.machine)
    flags = {name.replace("_", "-"): text for name, text in options.items() if text is not None}
    if "config-file" not in flags:
        name = flags.setdefault("name", member.name)
        if "initial-cluster" not in flags:
            urls = flags.setdefault("initial-advertise-peer-urls", ",".join(member.peerURLs))
            flags["initial-cluster"] = ",".join(f"{name}={url}" for url in urls.split(","))
        flags.setdefault("data-dir", survivor.data_dir)
        # All members recovered from this survivor share the token, and old members cannot join.
        flags.setdefault("initial-cluster-token", f"recovered-{backup.digest.hex()[:16]}")
    config = load(flags, {}, lambda path: Path(path).read_bytes()).config
    config.check_initial_cluster()
    return config


def _explain(
    survivors: Sequence[Survivor],
    survivor: Survivor,
    machine: StateMachine,
    *,
    is_bumped: bool,
    has_keys: bool,
) -> None:
    """Print what the new cluster will contain, and what may be lost."""
    recovered = survivor.recovered
    store = machine.store
    name = f"member {recovered.metadata.member_id:x} ({own_member(survivor, machine).name})"
    contents = f": revision {store.revision}, {store.key_count} keys" if has_keys else ""
    lines = [f"The newest is {name} in {survivor.data_dir}{contents}."]
    voters = {member.ID for member in machine.roster.listed() if not member.isLearner}
    intact = {each.recovered.metadata.member_id for each in survivors if each.recovered.complete}
    is_majority = 2 * len(voters & intact) > len(voters)
    if is_of_former_cluster(os.path.abspath(survivor.where.member)):
        lines.append("This data is from before a restore, and lacks all writes since.")
        if not is_majority:
            lines.append(
                "Another member's archive may have later writes. Run this with --dry-run on each, "
                "and continue where the log ends with the highest term, and then index."
            )
    elif is_majority:
        lines.append(
            "These members form a majority, so no write is lost. You do not need a new cluster "
            "unless their addresses change: restart them."
        )
    elif machine.roster.is_replica(recovered.metadata.member_id):
        lines.append(
            "This member is a read replica, and becomes a voter. No write waited for it, so the "
            "latest acknowledged writes may be missing."
        )
    else:
        lines.append("Writes that were acknowledged without this member are lost.")
    if machine.applied_index < recovered.last_index:
        lines.append(
            f"Its log is corrupt: it reached index {recovered.last_index}, but the state ends at "
            f"index {machine.applied_index}. The writes in between are lost as well."
        )
    elif recovered.last_index > recovered.hard_state.commit_index:
        count = recovered.last_index - recovered.hard_state.commit_index
        lines.append(
            f"The last {count} entries of its log are kept, although they were not known to be "
            "committed."
        )
    if is_bumped:
        lines.append("The revision rises and the history is compacted, so that clients reload.")
    lines.append(
        "The old cluster's other members must never run again on their old data: archive it with "
        "'kvstore recover --join', and keep it until you have verified the new cluster."
    )
    print("\n".join(lines), file=sys.stderr)
