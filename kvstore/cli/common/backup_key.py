"""The key that backups use by default, and the variable that does without it."""

from pathlib import Path
from typing import Final

from kvstore.cli.common.global_options import current_options
from kvstore.client.config import BACKUP_KEY_FILE, BACKUP_PUBLIC_KEY_FILE
from kvstore.util.quoting import command

PLAINTEXT_VARIABLE: Final = "KVSTORE_BACKUP_PLAINTEXT"


def default_key_file() -> Path | None:
    """Return where the cluster's public key would be: beside the client configuration."""
    config = current_options().config_path
    return Path(config).with_name(BACKUP_PUBLIC_KEY_FILE) if config else None


def key_command(key_file: Path) -> str:
    """Return the shell command that creates a public key, and its private key beside it."""
    private = command(str(key_file.with_name(BACKUP_KEY_FILE)))
    return f"age-keygen -o {private} && age-keygen -y {private} > {command(str(key_file))}"
