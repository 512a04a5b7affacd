"""``--from-backup``: a backup as the source of ``revert`` and ``export``."""

import functools
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click

from kvstore.changes.policies import Policies
from kvstore.cli.backup.age_keys import identity_option, or_cluster_key
from kvstore.cli.backup.keys import decryption_option, reading_keys
from kvstore.cli.common.param_types import with_options
from kvstore.tools.common.retry import print_status
from kvstore.util.quoting import escape_bytes
from kvstore.util.sizes import format_size
lazy from kvstore.cli.backup.restore import disk_errors, no_loop
lazy from kvstore.member.backup.destinations import open_path_or_url
lazy from kvstore.member.backup.encryption import decrypting
lazy from kvstore.member.backup.prefix import read_prefix
lazy from wal.disk import OsDisk

if TYPE_CHECKING:
    from kvstore.documents.planning.listing import Listing
    from kvstore.member.backup.streams import Read


PROGRESS_BYTES: Final = 50_000_000
"""Progress is reported after each such part of a backup."""


class BackupSource(NamedTuple):
    """The path or URL of a backup, and the keys that decrypt it."""

    path: str
    identities: Sequence[Any]
    key_files: Sequence[str]

    def read(self, prefix: bytes) -> tuple[Listing, Policies]:
        """Verify the whole backup, and return its keys under a prefix and its policies.

        Raises:
            click.ClickException: The backup is unreadable or corrupt, or lacks the prefix.
        """
        path = self.path
        with disk_errors(path), open_path_or_url(OsDisk(no_loop), path) as read:
            keys = reading_keys(self.key_files)
            parse = functools.partial(read_prefix, path=path, prefix=prefix, keys=keys)
            listing, policies = decrypting(_with_progress(read), path, self.identities, parse)
        if not listing.items:
            raise click.ClickException(
                f"no key begins with '{escape_bytes(prefix)}' in {path} (revision "
                f"{listing.revision}); check the prefix, or use another backup"
            )
        return listing, Policies(policies)


def backup_options[T](function: Callable[..., T]) -> Callable[..., T]:
    """Add ``--from-backup`` and its keys. The command gets them as ``backup``, or else None."""

    @functools.wraps(function)
    def command(
        from_backup: str | None, identities: list[Any], key_files: Sequence[str], **options: Any
    ) -> T:
        if from_backup is not None:
            backup = BackupSource(from_backup, or_cluster_key(identities), key_files)
            return function(backup=backup, **options)
        if identities or key_files:
            raise click.UsageError("--identity and --decryption-key-file require --from-backup")
        return function(backup=None, **options)

    source = click.option(
        "--from-backup",
        metavar="FILE",
        type=click.Path(),
        help="Take the keys from this backup: a file, or a URL such as s3://bucket/path/name.",
    )
    return with_options(command, [source, identity_option, decryption_option])


def _with_progress(read: Read) -> Read:
    total = 0

    def counting(length: int) -> bytes:
        nonlocal total
        chunk = read(length)
        reported_parts = total // PROGRESS_BYTES
        total += len(chunk)
        if total // PROGRESS_BYTES > reported_parts:
            print_status(f"verifying the backup: {format_size(total, decimal=True)} read")
        return chunk

    return counting
