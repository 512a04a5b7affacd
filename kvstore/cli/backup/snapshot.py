"""The ``kvstore snapshot`` commands.

``save`` contacts a member. ``status`` and ``restore`` work offline, on a file or a URL.
"""

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import msgspec

from kvstore.cli.backup.age_keys import (
    Encryption,
    encryption_options,
    identity_option,
    or_cluster_key,
)
from kvstore.cli.backup.keys import decryption_option, reading_keys
from kvstore.cli.backup.no_quorum import confirmed_header, survivor_advice
from kvstore.cli.backup.point_in_time import BackupReader, point_in_time_options
from kvstore.cli.backup.restore import disk_errors, member_options, no_loop, restore_member
from kvstore.cli.common.global_options import FORMS, ClientGroup, client_command, current_options
from kvstore.cli.common.output import write_line, write_table
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from kvstore.member.backup import BUMP_REVISION
from kvstore.types import ResponseHeader
from kvstore.util.sizes import format_size
lazy from kvstore.member.backup.create import BackupSource, save_as
lazy from kvstore.member.backup.destinations import BackupDirectory, summarize_path_or_url
lazy from wal.disk import OsDisk


@click.group(cls=ClientGroup)
def snapshot() -> None:
    """Save, verify and restore snapshots."""


@snapshot.command(forms=FORMS)
@click.argument("file", type=click.Path(dir_okay=False))
@click.option(
    "--allow-stale",
    is_flag=True,
    help="Save the member's own data without a quorum, although it may lack acknowledged writes.",
)
@encryption_options
@client_command
def save(client: Client, file: str, encryption: Encryption, *, allow_stale: bool) -> None:
    """Save a snapshot of a member to FILE.

    FILE appears only after it has been synced to disk, read back and verified, and only if it has
    every acknowledged write. Only you can read it, because it contains every key and all password
    hashes. The snapshot of a store that is encrypted at rest needs a key, or --plaintext.
    """
    path = _checked_path(file)
    downloads = []

    def fetch(write: Callable[[bytes], object]) -> None:
        downloads.append(client.save_snapshot(write, progress=_DownloadProgress()))

    with survivor_advice(allows_stale=allow_stale):
        header = ResponseHeader() if allow_stale else _current_header(client)
        recipients = encryption.recipients(client)
        source = BackupSource(header.cluster_id, header.revision, fetch, allows_etcd=True)
        directory = BackupDirectory(OsDisk(no_loop), str(path.parent))
        with disk_errors(file):
            save_as(directory, path.name, source, recipients)
    print(f"Snapshot saved at {file}")
    [saved] = downloads
    # The checksum is that of the plaintext.
    form = "encrypted in the age format" if recipients else f"SHA-256 {saved.sha256}"
    print(f"{format_size(saved.size_bytes, decimal=True)}, {form}", file=sys.stderr)
    if saved.version:
        print(f"Server version {saved.version}", file=sys.stderr)
    if allow_stale:
        print(
            "warning: no quorum has confirmed this snapshot, so it may lack acknowledged writes",
            file=sys.stderr,
        )


def _checked_path(file: str) -> Path:
    """Return the path for a snapshot, unless it could not be verified there."""
    if "://" in file:
        raise click.UsageError("FILE must be a local path; for a URL, use 'kvstore backup --to'")
    path = Path(file)
    with disk_errors(file):
        if file == "-" or (path.exists() and (not path.is_file() or _is_own_output(path))):
            raise click.UsageError(
                "FILE must be a regular file, not standard output, a pipe or a device, because the "
                "snapshot is read back and verified; save it to a file, and pass that file on"
            )
        if path.is_symlink():
            # Replacing the link would leave an old snapshot at its target.
            path = Path(os.path.realpath(path))
        # A missing directory is probably a mistake, or a volume that is not mounted.
        path.parent.stat()
    return path


def _is_own_output(path: Path) -> bool:
    """Return whether a path such as ``/dev/stdout`` leads to a redirected standard stream."""
    return any(os.path.samestat(path.stat(), os.fstat(descriptor)) for descriptor in (1, 2))


def _current_header(client: Client) -> ResponseHeader:
    """Return a header with the revision that the snapshot must include."""
    try:
        return confirmed_header(client)
    except KvError as error:
        if not ErrorKind.NOT_SUPPORTED_FOR_LEARNER.matches(error):
            raise
    # A learner or a read replica cannot ask a quorum, but knows whether it follows a leader.
    member = client.status()
    if not member.leader:
        raise ErrorKind.NO_LEADER.error()
    if ErrorKind.NOT_CAUGHT_UP.message in member.errors:
        raise ErrorKind.NOT_CAUGHT_UP.error()
    return member.header or ResponseHeader()


@snapshot.command(forms=("simple", "json", "table"))
@click.argument("file", type=click.Path())
@identity_option
@decryption_option
def status(file: str, identities: list[Any], key_files: tuple[str, ...]) -> None:
    """Verify a snapshot, and print a summary.

    The columns are: state hash, revision, number of keys, file size, and cluster version. A corrupt
    file is rejected, with the offset of the corruption. FILE may be a URL such as
    s3://bucket/path/name.
    """
    with disk_errors(file):
        backup = summarize_path_or_url(
            OsDisk(no_loop), file, or_cluster_key(identities), reading_keys(key_files)
        )
    version = backup.cluster_version
    form = current_options().write_out
    if form == "json":
        fields = {
            "hash": backup.state_hash,
            "revision": backup.revision,
            "totalKey": backup.key_count,
            "totalSize": backup.size_bytes,
            "version": version,
        }
        write_line(msgspec.json.encode(fields))
        return
    row = (
        f"{backup.state_hash:x}",
        str(backup.revision),
        str(backup.key_count),
        format_size(backup.size_bytes, decimal=True),
        version,
    )
    if form == "table":
        write_table(("hash", "revision", "total keys", "total size", "version"), [row])
    else:
        print(", ".join(row))


@snapshot.command()
@click.argument("file", type=click.Path())
@member_options(bump_revision=BUMP_REVISION)
@identity_option
@decryption_option
@point_in_time_options
def restore(
    file: str,
    *,
    identities: list[Any],
    log_of: str,
    revision: int | None,
    moment: str | None,
    **current_options: Any,
) -> None:
    """Create a member's data directory from a snapshot.

    Run it for each member of the new cluster, with the same file and flags except for the name,
    directory and URLs. Then start all members. FILE may be a URL such as s3://bucket/path/name.
    The revision rises and the history is compacted, so that clients reload.
    These are etcd's steps; 'kvstore recover --from-backup' needs fewer.
    """
    if current_options["bump_revision"]:
        current_options["mark_compacted"] = True
    read = BackupReader(
        or_cluster_key(identities, current_options["config_file"]), log_of, revision, moment
    )
    restore_member(file, read, **current_options)
    read.print_notes()


class _DownloadProgress:
    """Shows download progress on a terminal, in steps of one percent."""

    def __init__(self) -> None:
        self._shown = -1
        self._terminal = sys.stderr.isatty()

    def __call__(self, total_bytes: int, remaining_bytes: int) -> None:
        percent = 100 * (total_bytes - remaining_bytes) // max(total_bytes, 1)
        if not self._terminal or percent == self._shown:
            return
        self._shown = percent
        end = "" if remaining_bytes else "\n"
        print(
            f"\r{percent:3d} % of {format_size(total_bytes, decimal=True)}",
            end=end,
            file=sys.stderr,
            flush=True,
        )
