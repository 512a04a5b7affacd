"""The key pair that encrypts the backups of a cluster from ``kvstore init --encrypt``.

The private key stays in the cluster's directory, so that neither the machine that stores the
backups nor a removed member can read them.
"""

from pathlib import Path

from kvstore.client.config import BACKUP_KEY_FILE, BACKUP_PUBLIC_KEY_FILE
lazy from kvstore.member.backup.encryption import generate_key


def key_files(directory: Path, source: Path | None, *, is_needed: bool) -> dict[Path, bytes]:
    """Return the key files of a new directory: those in ``source``, or else new ones if needed."""
    names = BACKUP_KEY_FILE, BACKUP_PUBLIC_KEY_FILE
    kept = [source / name for name in names if source and (source / name).exists()]
    if kept or not is_needed:
        return {directory / path.name: path.read_bytes() for path in kept}
    return {directory / name: key for name, key in zip(names, generate_key(), strict=True)}


def client_copy(directory: Path, folder: Path) -> dict[Path, bytes]:
    """Return the public key for a client's folder, if the cluster has one."""
    path = directory / BACKUP_PUBLIC_KEY_FILE
    return {folder / path.name: path.read_bytes()} if path.exists() else {}
