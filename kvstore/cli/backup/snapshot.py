"""The ``kvstore snapshot`` commands.

``save`` contacts a member. ``status`` and ``restore`` work offline, on a file or a URL.
"""

import contextlib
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
from kvstore.cli.backup.no_quorum import survivor_advice
from kvstore.cli.backup.point_in_time import BackupReader, point_in_time_options
from kvstore.cli.backup.restore import disk_errors, member_options, no_loop, restore_member
from kvstore.cli.common.global_options import FORMS, ClientGroup, client_command, current_options
from kvstore.cli.common.output import write_line, write_table
from kvstore.client import Client
from kvstore.member.backup import BUMP_REVISION
from kvstore.shared.runtime.portable import set_mode
from kvstore.util.sizes import format_size
from wal.durability import sync_directory, sync_file
lazy from kvstore.member.backup.destinations import summarize_path_or_url
lazy from kvstore.member.backup.encryption import encrypt
lazy from wal.disk import OsDisk


@click.group(cls=ClientGroup)
def snapshot() -> None:
    """Save, verify and restore snapshots."""


@snapshot.command(forms=FORMS)
@click.argument("file", type=click.Path(dir_okay=False))
@encryption_options
@client_command
def save(client: Client, file: str, encryption: Encryption) -> None:
    """Save a snapshot of a member to FILE.

    FILE appears only after it has been downloaded completely, verified against its SHA-256, and
    synced to disk. Only you can read it, because it contains every key and all password hashes.
    The snapshot of a store that is encrypted at rest needs a key, or --plaintext.
    """
    if "://" in file:
        raise click.UsageError("FILE must be a local path; for a URL, use 'kvstore backup --to'")
    with survivor_advice():
        recipients = encryption.recipients(client)
    part = Path(f"{file}.part")
    downloads = []

    def fetch(write: Callable[[bytes], object]) -> None:
        downloads.append(client.save_snapshot(write, progress=_DownloadProgress()))

    try:
        with survivor_advice(), open(part, "wb", opener=_open_private) as sink:
            if recipients:
                encrypt(fetch, recipients, sink.write)
            else:
                fetch(sink.write)
            sink.flush()
            sync_file(sink.fileno())
        part.replace(file)
        sync_directory(part.parent)
    except OSError as error:
        raise click.ClickException(f"{error.filename or file}: {error.strerror}") from error
    finally:
        with contextlib.suppress(OSError):
            part.unlink()
    print(f"Snapshot saved at {file}")
    [saved] = downloads
    # The checksum is that of the plaintext.
    form = "encrypted in the age format" if recipients else f"SHA-256 {saved.sha256}"
    print(f"{format_size(saved.size_bytes, decimal=True)}, {form}", file=sys.stderr)
    if saved.version:
        print(f"Server version {saved.version}", file=sys.stderr)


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


def _open_private(path: str, flags: int) -> int:
    """Open a file that only this user can read, regardless of the umask or its existing mode."""
    descriptor = os.open(path, flags, 0o600)
    set_mode(descriptor, 0o600)
    return descriptor
