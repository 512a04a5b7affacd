"""Encrypts and decrypts backups in the age format (https://age-encryption.org/v1), as streams."""

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

from kvstore.errors import ConfigError, StateError
from kvstore.node.backup.streams import Fetch, Read, pipe

T = TypeVar("T")

MAGIC: Final = b"age-encryption.org/"
IDENTITY_BYTES_MAX: Final = 1 << 20
_SECRET_PREFIX: Final = "AGE-SECRET-KEY-"  # noqa: S105 - not a secret


def _age() -> Any:
    """Import the library, which only encrypted backups need."""
    try:
        import pyrage
    except ImportError as error:
        raise ConfigError("encrypted backups need pyrage; run 'pip install pyrage'") from error
    return pyrage


def parse_recipient(text: str) -> Any:
    """Parse an age or SSH public key.

    Raises:
        ConfigError: The key is invalid. The message omits it, in case it is a private key.
    """
    age, text = _age(), text.strip()
    if text.upper().startswith(_SECRET_PREFIX):
        raise ConfigError("this is a private key; print its public key with 'age-keygen -y'")
    try:
        return (age.ssh if text.startswith("ssh-") else age.x25519).Recipient.from_str(text)
    except age.RecipientError as error:
        raise ConfigError(
            "invalid recipient; expected a public key that starts with age1, ssh-ed25519 or ssh-rsa"
        ) from error


def read_identities(path: str) -> list[Any]:
    """Read the private keys in a file from ``age-keygen``, or an SSH key without a passphrase.

    Raises:
        ConfigError: The file holds no usable key.
        OSError: The file cannot be read.
    """
    age = _age()
    with open(path, "rb") as file:
        content = file.read(IDENTITY_BYTES_MAX)
    lines = [line.strip() for line in content.decode(errors="replace").splitlines()]
    keys = [line for line in lines if line and not line.startswith("#")]
    try:
        if keys and keys[0].startswith(_SECRET_PREFIX):
            return [age.x25519.Identity.from_str(key) for key in keys]
        return [age.ssh.Identity.from_buffer(content)]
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


def decrypting(read: Read, path: str, identities: Sequence[Any], consume: Callable[[Read], T]) -> T:
    """Run ``consume`` on a stream, which is decrypted first if it is encrypted.

    Raises:
        ConfigError: The stream is encrypted, and there is no identity.
        StateError: No identity matches, or the stream is corrupt.
    """
    head = read(len(MAGIC))
    is_encrypted = head == MAGIC

    def reread(length: int) -> bytes:
        nonlocal head
        chunk, head = head[:length], head[length:]
        return chunk or read(length)

    if not is_encrypted:
        return consume(reread)
    if not identities:
        raise ConfigError(f"{path} is encrypted; pass its private key with --identity FILE")
    age = _age()

    def decrypt(write: Callable[[bytes], object]) -> None:
        with _Callbacks(reread, write) as callbacks:
            try:
                age.decrypt_io(callbacks, callbacks, list(identities))
            except (age.DecryptError, OSError) as error:
                raise StateError(
                    f"cannot decrypt {path}: {error}; check --identity, or use another backup"
                ) from error

    return pipe(decrypt, consume)


class _Callbacks:
    """A file object for the library, which replaces or drops the errors of its methods.

    Leaving the ``with`` block raises the original error instead.
    """

    def __init__(self, read: Read, write: Callable[[bytes], object]) -> None:
        self._read = read
        self._write = write
        self._error: BaseException | None = None

    def __enter__(self) -> "_Callbacks":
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

    def _call(self, function: Callable[[Any], T], argument: object) -> T:
        try:
            return function(argument)
        except BaseException as error:
            self._error = self._error or error
            raise
