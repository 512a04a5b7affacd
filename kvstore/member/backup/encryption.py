"""Encrypts and decrypts backups in the age format (https://age-encryption.org/v1), as streams."""

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from kvstore.errors import ConfigError, StateError
from kvstore.member.backup.streams import Fetch, Read, pipe
from kvstore.util.text_encoding import decode_text

MAGIC: Final = b"age-encryption.org/"
ARMOR: Final = b"-----BEGIN AGE ENCRYPTED FILE-----"[: len(MAGIC)]
IDENTITY_BYTES_MAX: Final = 1 << 20
_SECRET_PREFIX: Final = "AGE-SECRET-KEY-"  # noqa: S105 - not a secret


def _age() -> Any:
    """Import the library, which only encrypted backups need."""
    try:
        import pyrage  # noqa: PLC0415 - optional
    except ImportError as error:
        raise ConfigError("encrypted backups need pyrage; run 'pip install pyrage'") from error
    return pyrage


def _key_lines(text: str) -> list[str]:
    """Return the lines that are neither blank nor comments."""
    lines = map(str.strip, text.splitlines())
    return [line for line in lines if line and not line.startswith("#")]


def parse_recipients(text: str) -> list[Any]:
    """Parse one or more age or SSH public keys, one per line.

    Raises:
        ConfigError: A key is invalid. The message omits it, in case it is a private key.
    """
    age = _age()
    if _SECRET_PREFIX in text.upper():
        raise ConfigError("this is a private key; print its public key with 'age-keygen -y'")
    try:
        # The library would ignore all lines after the first SSH key.
        return [
            (age.ssh if key.startswith("ssh-") else age.x25519).Recipient.from_str(key)
            for key in _key_lines(decode_text(os.fsencode(text), "the recipients")) or [""]
        ]
    except age.RecipientError as error:
        raise ConfigError(
            "invalid recipient; expected a public key (not a file name) that starts with age1, "
            "ssh-ed25519 or ssh-rsa (2048 to 4096 bits)"
        ) from error


def read_recipients(path: Path) -> list[Any]:
    """Read the public keys in a file, one per line.

    Raises:
        ConfigError: A key is invalid.
        OSError: The file cannot be read.
    """
    with path.open("rb") as file:
        content = file.read(IDENTITY_BYTES_MAX)
    try:
        return parse_recipients(decode_text(content, "the file"))
    except ConfigError as error:
        raise ConfigError(f"{path}: {error}") from error


def generate_key() -> tuple[bytes, bytes]:
    """Return the files of a new private key and its public key, as ``age-keygen`` writes them."""
    identity = _age().x25519.Identity.generate()
    public = identity.to_public()
    return f"# public key: {public}\n{identity}\n".encode(), f"{public}\n".encode()


def read_identities(path: str) -> list[Any]:
    """Read the private keys in a file from ``age-keygen``, or an SSH key without a passphrase.

    Raises:
        ConfigError: The file holds no usable key.
        OSError: The file cannot be read.
    """
    age = _age()
    if _SECRET_PREFIX in path.upper() or "PRIVATE KEY-----" in path:
        raise ConfigError("--identity takes the name of a file, not the private key itself")
    with open(path, "rb") as file:
        content = file.read(IDENTITY_BYTES_MAX)
    if content.startswith((MAGIC, ARMOR)):
        raise ConfigError(f"--identity: {path} is encrypted; expected an unencrypted private key")
    text = decode_text(content, path)
    keys = _key_lines(text)
    try:
        if keys and keys[0].startswith(_SECRET_PREFIX):
            return [age.x25519.Identity.from_str(key) for key in keys]
        return [age.ssh.Identity.from_buffer(text.encode())]
    except age.IdentityError as error:
        raise ConfigError(
            f"{path} holds no usable private key; expected a file from age-keygen, or an SSH key "
            "without a passphrase"
        ) from error


def encrypt(fetch: Fetch, recipients: Sequence[Any], write: Callable[[bytes], object]) -> None:
    """Encrypt what ``fetch`` writes, and pass it to ``write``."""
    age = _age()

    def run(read: Read) -> None:
        with _Callbacks(read, write) as callbacks:
            age.encrypt_io(callbacks, callbacks, list(recipients))

    pipe(fetch, run)


def decrypting[T](
    read: Read, path: str, identities: Sequence[Any], consume: Callable[[Read], T]
) -> T:
    """Run ``consume`` on a stream, which is decrypted first if it is encrypted.

    Raises:
        ConfigError: The stream is encrypted and there is no identity, or it has ASCII armor.
        StateError: No identity matches, or the stream is corrupt.
    """
    head = read(len(MAGIC))
    is_encrypted = head == MAGIC
    if head == ARMOR:
        raise ConfigError(f"{path} has ASCII armor; decrypt it with 'age --decrypt' first")

    def reread(length: int) -> bytes:
        nonlocal head
        chunk, head = head[:length], head[length:]
        return chunk or read(length)

    if not is_encrypted:
        return consume(reread)
    if not identities:
        raise ConfigError(
            f"{path} is encrypted; pass its private key with --identity FILE. The key from "
            "'kvstore init DIR --encrypt' is DIR/backup.key"
        )
    age = _age()

    def decrypt(write: Callable[[bytes], object]) -> None:
        with _Callbacks(reread, write) as callbacks:
            try:
                age.decrypt_io(callbacks, callbacks, list(identities))
            except (age.DecryptError, OSError) as error:
                # The library has one error type for both causes.
                cause = (
                    "no matching key; pass the private key of one of its recipients with --identity"
                    if "No matching keys" in str(error)
                    else f"the file is truncated or corrupt ({error}); use another backup"
                )
                raise StateError(f"cannot decrypt {path}: {cause}") from error

    return pipe(decrypt, consume)


class _Callbacks:
    """A file object for the library, which replaces or drops the errors of its methods.

    Leaving the ``with`` block raises the original error instead.
    """

    def __init__(self, read: Read, write: Callable[[bytes], object]) -> None:
        self._read = read
        self._write = write
        self._error: BaseException | None = None

    def __enter__(self) -> _Callbacks:
        return self

    def __exit__(self, *_: object) -> None:
        if self._error is not None:
            raise self._error

    def read(self, length: int) -> bytes:
        return self._call(self._read, length)

    def write(self, data: bytes) -> int:
        self._call(self._write, data)
        return len(data)

    def flush(self) -> None:
        pass

    def _call[T](self, function: Callable[[Any], T], argument: object) -> T:
        try:
            return function(argument)
        except BaseException as error:
            self._error = self._error or error
            raise
