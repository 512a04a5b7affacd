"""The encryption keys of commands that read or create a data directory."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from kvstore.client import Client
from kvstore.errors import ConfigError, KvError

if TYPE_CHECKING:
    from kvstore.member.config.server import ServerConfig
    from wal.encryption import Keyring

_FLAG: Final = "--decryption-key-file"

decryption_option = click.option(
    _FLAG,
    "key_files",
    metavar="FILE",
    multiple=True,
    help="The key file of a member whose encrypted log or snapshot is read. Repeatable.",
)


def _read_identities(_context: object, _option: object, paths: tuple[str, ...]) -> list[Any]:
    from kvstore.member.node.backup.encryption import read_identities

    identities = []
    for path in paths:
        try:
            identities += read_identities(path)
        except OSError as error:
            raise click.ClickException(f"{path}: {error.strerror}") from error
    return identities


identity_option = click.option(
    "--identity",
    "identities",
    metavar="FILE",
    type=click.Path(dir_okay=False),
    multiple=True,
    callback=_read_identities,
    help="Decrypt with the age or SSH private key in this file. Repeatable.",
)


def unencrypted_backup_warning(client: Client) -> str:
    """Return a warning if the store is encrypted at rest on any member, or else an empty string."""
    # The backup itself reports an outage or a missing permission.
    with contextlib.suppress(KvError):
        if client.status().isEncrypted or _has_encrypted_member(client):
            return (
                "the store is encrypted at rest, but this backup is plain text; use 'kvstore "
                "backup --encrypt-to RECIPIENT'"
            )
    return ""


def _has_encrypted_member(client: Client) -> bool:
    """Check the health report of the first endpoint that returns one."""
    from kvstore.tools.doctor.probe import ask

    if len(client.member_list().members) < 2:
        return False
    for endpoint in client.transport.endpoints:
        if health := ask(client, endpoint, client.transport.timeout_seconds).health:
            return any(member.encryption_key for member in health.members)
    return False


def _read(path: str) -> bytes:
    return Path(path).read_bytes()


def reading_keys(key_files: Sequence[str], config: ServerConfig | None = None) -> Keyring:
    """Return the keys of ``--decryption-key-file``, and those of the new member.

    Raises:
        ConfigError: A file is invalid, or encrypted data would be written unencrypted by omission.
    """
    from kvstore.member.node.storage.key_file import member_keys, read_keys
    from wal.encryption import Keyring

    keys = [key for path in key_files for key in read_keys(path, _read, _FLAG)]
    if config is not None:
        if key_files and not config.encryption_key_file:
            raise ConfigError(
                "the new member would not be encrypted; pass its key with --encryption-key-file, "
                "or a file that contains 'none' if that is intended"
            )
        keys += member_keys(config, _read)
    return Keyring(None, [key for key in keys if key], advice=f"pass its file with {_FLAG}")


def writing_keys(config: ServerConfig) -> Keyring:
    """Return the keys of the new member."""
    from kvstore.member.node.storage.key_file import member_keyring

    return member_keyring(config, _read, os.urandom)
