"""The keys that encrypt and decrypt backups: the operator's own, or else the cluster's.

``kvstore init --encrypt`` writes the cluster's key pair beside ``admin.yaml``, and copies the
public key to each client's folder. Commands therefore look beside their configuration file.
"""

import contextlib
import functools
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import click
from click.core import ParameterSource

from kvstore.cli.common.backup_key import PLAINTEXT_VARIABLE, default_key_file, key_command
from kvstore.cli.common.global_options import GlobalOptions
from kvstore.cli.common.param_types import with_options
from kvstore.client import Client
from kvstore.client.config import BACKUP_KEY_FILE, BACKUP_PUBLIC_KEY_FILE, CONFIG_VARIABLE
from kvstore.errors import ConfigError, KvError
lazy from kvstore.member.backup.encryption import parse_recipients, read_identities, read_recipients
lazy from kvstore.tools.doctor.probe import ask


class Encryption(NamedTuple):
    """How a command was asked to encrypt its backups.

    Attributes:
        own: The keys of ``--encrypt-to``.
        key_file: Where the cluster's public key would be.
    """

    own: Sequence[Any]
    key_file: Path | None
    is_plaintext: bool

    def recipients(self, client: Client) -> Sequence[Any]:
        """Return the public keys for the next backup, or none for a plaintext one.

        Raises:
            ConfigError: The store is encrypted and there is no key, or the key file is invalid.
            KvError: The cluster cannot say whether it is encrypted.
        """
        if self.own or self.is_plaintext:
            return self.own
        if self.key_file is not None and self.key_file.exists():
            return _read_recipients(self.key_file)
        if client.status().isEncrypted or _has_encrypted_member(client):
            raise ConfigError(
                "the store is encrypted at rest, but this backup has no key; pass --encrypt-to "
                f"PUBLIC_KEY (age or SSH), or --plaintext. {self._key_advice()}"
            )
        return ()

    def _key_advice(self) -> str:
        if self.key_file is None:
            return (
                f"To create a key, run 'age-keygen -o {BACKUP_KEY_FILE}', which prints PUBLIC_KEY. "
                f"Keep {BACKUP_KEY_FILE} away from the backups: a restore needs it"
            )
        return (
            "Or create a key that backups use by default:\n"
            f"  {key_command(self.key_file)}\n"
            f"Keep {BACKUP_KEY_FILE} away from the backups: a restore needs it"
        )


def encryption_options[T](function: Callable[..., T]) -> Callable[..., T]:
    """Add ``--encrypt-to`` and ``--plaintext``. The command gets them as ``encryption``."""

    @functools.wraps(function)
    def command(recipients: list[Any], *, plaintext: bool, **options: Any) -> T:
        source = click.get_current_context().get_parameter_source("plaintext")
        if recipients and plaintext and source is ParameterSource.COMMANDLINE:
            raise click.UsageError("pass only one of --encrypt-to and --plaintext")
        return function(encryption=Encryption(recipients, default_key_file(), plaintext), **options)

    encrypt_to = click.option(
        "--encrypt-to",
        "recipients",
        metavar="RECIPIENT",
        multiple=True,
        callback=_parse_recipients,
        help="Encrypt in the age format to this public key (age1… or SSH). Repeatable. [default: "
        f"{BACKUP_PUBLIC_KEY_FILE} beside the client configuration]",
    )
    plaintext = click.option(
        "--plaintext",
        is_flag=True,
        envvar=PLAINTEXT_VARIABLE,
        help="Do not encrypt, even if the store is encrypted at rest.",
    )
    return with_options(command, [encrypt_to, plaintext])


def _parse_recipients(_context: object, _option: object, keys: Sequence[str]) -> list[Any]:
    try:
        return [*parse_recipients(text) for text in keys]
    except ConfigError as error:
        raise click.BadParameter(str(error)) from error


def _read_recipients(path: Path) -> list[Any]:
    try:
        return read_recipients(path)
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror}") from error


def _has_encrypted_member(client: Client) -> bool:
    """Check the health report of the first endpoint that returns one."""
    # A read replica serves snapshots, but no member list.
    with contextlib.suppress(KvError):
        if len(client.member_list().members) < 2:
            return False
    for endpoint in client.transport.endpoints:
        if health := ask(client, endpoint, client.transport.timeout_seconds).health:
            return any(member.encryption_key for member in health.members)
    return False


def _read_identities(_context: object, _option: object, paths: tuple[str, ...]) -> list[Any]:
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
    help="Decrypt with the age or SSH private key in this file. Repeatable. [default: "
    f"{BACKUP_KEY_FILE} beside the configuration]",
)


def or_cluster_key(identities: Sequence[Any], member_file: str | None = None) -> Sequence[Any]:
    """Return the keys of ``--identity``, or else the cluster's private key, if it is at hand.

    ``member_file`` is a member's ``--config-file``, which may still be in the cluster's directory.
    """
    if identities:
        return identities
    context = click.get_current_context()
    options = context.find_object(GlobalOptions)
    folders = list(Path(member_file).absolute().parents[:2]) if member_file else []
    if config := options.config_path if options else os.environ.get(CONFIG_VARIABLE):
        folders.append(Path(config).parent)
    found = []
    for folder in folders:
        # A plaintext backup needs no key, and the error for an encrypted one asks for it.
        with contextlib.suppress(OSError, ConfigError):
            found += read_identities(str(folder / BACKUP_KEY_FILE))
    return found
