"""Helpers that create a data directory from a file, for ``snapshot restore`` and ``import``."""

import contextlib
import errno
import os
import random
import secrets
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from kvstore.cli.admin.alarm import alarm_name
from kvstore.cli.backup.keys import reading_keys, writing_keys
from kvstore.cli.common.param_types import option_group
from kvstore.member.config.sources import load
from kvstore.shared.http.addresses import is_https
from kvstore.util.quoting import command
lazy from kvstore.member.backup.restore import Restored, StateFileReader
lazy from kvstore.member.backup.restore import restore as restore_into
lazy from kvstore.member.node.storage.archive import former_clusters
lazy from kvstore.member.node.storage.bootstrap import CLUSTER_EXISTS
lazy from wal.disk import OsDisk
lazy from wal.errors import WalError

if TYPE_CHECKING:
    from kvstore.member.config.server import ServerConfig


cluster_options: Final = option_group(
    click.option("--config-file", metavar="FILE", help="The new member's configuration file."),
    click.option("--data-dir", metavar="DIR", help="The new member's data directory."),
    click.option("--name", help="Name of the member, as in --initial-cluster."),
    click.option("--initial-cluster", metavar="NAME=URL,…", help="All members of the new cluster."),
    click.option("--initial-cluster-token", metavar="TEXT", help="Unique token for the cluster."),
    click.option(
        "--initial-advertise-peer-urls",
        metavar="URL,…",
        help="Peer URLs of this member. [default: from --initial-cluster]",
    ),
    click.option("--encryption-key-file", metavar="FILE", help="The new member's key file."),
)
"""The options that identify the new member and its cluster."""


def member_options[T: Callable[..., Any]](bump_revision: int) -> Callable[[T], T]:
    """Return the options that ``restore_member`` takes, with a default for ``--bump-revision``."""
    return option_group(
        cluster_options,
        click.option("--skip-hash-check", is_flag=True, help="Do not verify the file's SHA-256."),
        click.option(
            "--bump-revision",
            metavar="N",
            type=click.IntRange(min=0),
            default=bump_revision,
            show_default=True,
            help="Raise the revision by N, beyond any revision that clients saw in the old "
            "cluster. Use 0 to keep the revision and history.",
        ),
        click.option(
            "--mark-compacted",
            is_flag=True,
            help="Compact all history before the new revision. "
            + ("A bump implies this." if bump_revision else "Required with --bump-revision."),
        ),
    )


def restore_member(
    file: str,
    read: StateFileReader,
    *,
    skip_hash_check: bool,
    bump_revision: int,
    mark_compacted: bool,
    key_files: Sequence[str] = (),
    **options: str | None,
) -> Restored:
    """Create a member's data directory from a file, and print how to start the member."""
    if bool(bump_revision) != mark_compacted:
        raise click.UsageError("--bump-revision and --mark-compacted must be used together")
    config = member_config(options)
    with disk_errors(file):
        restored = restore_into(
            OsDisk(no_loop),
            file,
            config,
            random.Random(secrets.randbits(64)),
            bump_revision=bump_revision,
            check_hash=not skip_hash_check,
            read=read,
            source_keys=reading_keys(key_files, config),
            keys=writing_keys(config),
        )
        inherit_owner(config.data_dir)
    print_restored(file, config, restored)
    print_start_command(config, options)
    return restored


def member_config(options: Mapping[str, str | None]) -> ServerConfig:
    """Return the settings that ``cluster_options`` describe. Variables are not read."""
    flags = {name.replace("_", "-"): text for name, text in options.items() if text is not None}
    return load(flags, {}, lambda path: Path(path).read_bytes()).config


def inherit_owner(data_dir: str) -> None:
    """Give the files that root restored to the data directory's owner, who runs the member."""
    owner = Path(data_dir).stat()
    if os.geteuid() != 0 or owner.st_uid == 0:
        return
    try:
        for name in ("member", CLUSTER_EXISTS, *former_clusters(OsDisk(no_loop), data_dir)):
            if Path(data_dir, name).exists():
                _change_owner(Path(data_dir, name), owner.st_uid, owner.st_gid)
    except OSError as error:
        print(
            f"warning: cannot change the owner of the files in {data_dir}: {error.strerror}. The "
            "member's user must own them (chown -R)",
            file=sys.stderr,
        )


def _change_owner(directory: Path, uid: int, gid: int) -> None:
    # Bottom-up, so that the owner cannot change a directory while it is being walked.
    for _, _, names, parent in os.fwalk(directory, topdown=False):
        for name in (*names, "."):
            os.chown(name, uid, gid, dir_fd=parent, follow_symlinks=False)


def print_restored(file: Path | str, config: ServerConfig, restored: Restored) -> None:
    """Print what was restored."""
    identity = restored.identity
    print(
        f"Restored {file}, revision {restored.revision} with {restored.key_count} keys, as member "
        f"{identity.member_id:x} of cluster {identity.cluster_id:x} in {config.data_dir}"
    )
    if restored.archive:
        print(f"the old data is in {restored.archive}", file=sys.stderr)
    for alarm in restored.alarms:
        raised = f"{alarm_name(alarm)} of member {alarm.memberID:x}"
        print(f"cleared the old cluster's alarm {raised}", file=sys.stderr)
    if restored.has_new_root:
        print(
            "the source had authentication disabled; enabled it with the root password from "
            "initial-root-password-hash",
            file=sys.stderr,
        )


def print_start_command(config: ServerConfig, options: Mapping[str, str | None]) -> None:
    """Print the command that starts a restored member, and what could make it go wrong."""
    cluster = ",".join(
        f"{name}={url}" for name, urls in config.initial_cluster.items() for url in urls
    )
    start = [
        "kvstore",
        "serve",
        f"--name={config.name}",
        f"--data-dir={config.data_dir}",
        f"--initial-cluster={cluster}",
    ]
    if config.encryption_key_file:
        start.append(f"--encryption-key-file={config.encryption_key_file}")
    if options.get("config_file"):
        # The flags that overrode the file must override it again, above all the directory.
        start[2:] = [
            f"--{name.replace('_', '-')}={text}"
            for name, text in sorted(options.items())
            if text is not None
        ]
    print(f"start it with: {command(*start)} …", file=sys.stderr)
    if not options.get("config_file") and any(map(is_https, config.own_peer_urls)):
        print("add the member's --config-file, or its TLS flags", file=sys.stderr)
    warn_of_other_directory(config, options)


def warn_of_other_directory(config: ServerConfig, options: Mapping[str, str | None]) -> None:
    """Warn if the data directory came from a configuration file, which a variable may override."""
    if options.get("config_file") and not options.get("data_dir"):
        print(
            f"warning: the data is in {config.data_dir}. If a systemd unit, a container or a "
            "variable selects another directory, move it there before you start the member",
            file=sys.stderr,
        )


@contextlib.contextmanager
def disk_errors(file: Path | str) -> Iterator[None]:
    """Convert disk and corruption errors into command errors."""
    try:
        yield
    except WalError as error:
        raise click.ClickException(str(error)) from error
    except OSError as error:
        where = error.filename or file
        if error.errno == errno.ESPIPE:
            raise click.ClickException(f"{where} is a pipe; save it to a file first") from error
        raise click.ClickException(f"{where}: {error.strerror or error}") from error


def no_loop(*_: object) -> None:
    """Stand in for an event loop, which these commands never need."""
    raise AssertionError("unexpected use of the event loop")
