"""The encryption keys of commands that read or create a data directory."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from kvstore.errors import ConfigError
lazy from kvstore.member.node.storage.key_file import member_keyring, member_keys, read_keys
lazy from wal.encryption import Keyring

if TYPE_CHECKING:
    from kvstore.member.config.server import ServerConfig

_FLAG: Final = "--decryption-key-file"

decryption_option = click.option(
    _FLAG,
    "key_files",
    metavar="FILE",
    multiple=True,
    help="The key file of a member whose encrypted log or snapshot is read. Repeatable.",
)


def _read(path: str) -> bytes:
    return Path(path).read_bytes()


def reading_keys(key_files: Sequence[str], config: ServerConfig | None = None) -> Keyring:
    """Return the keys of ``--decryption-key-file``, and those of the new member.

    Raises:
        ConfigError: A file is invalid, or encrypted data would be written unencrypted by omission.
    """
    keys = [*read_keys(path, _read, _FLAG) for path in key_files]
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
    return member_keyring(config, _read, os.urandom)
