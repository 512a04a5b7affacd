"""Password hashing with bcrypt. It is slow by design, so run it off the event loop."""

from base64 import b64encode
from typing import Final

import bcrypt

from kvstore.errors import ErrorKind

PASSWORD_BYTES_MAX: Final = 72
"""The input limit of bcrypt."""

SALT_BYTES: Final = 16

_BASE64_ALPHABET: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_BCRYPT_ALPHABET: Final = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
_SALT_DIGITS: Final = 22


def check_password_length(password: str) -> None:
    """Check that a password is short enough to hash.

    Raises:
        KvError: PASSWORD_TOO_LONG.
    """
    if len(_bytes(password)) > PASSWORD_BYTES_MAX:
        raise ErrorKind.PASSWORD_TOO_LONG.error()


def hash_password(password: str, salt: bytes, cost: int) -> str:
    """Return the bcrypt hash of a password.

    Args:
        password: At most 72 bytes.
        salt: 16 random bytes.
        cost: The base-2 logarithm of the number of rounds, from 4 to 31.
    """
    assert len(salt) == SALT_BYTES, "a bcrypt salt is 16 bytes"
    digits = b64encode(salt).translate(bytes.maketrans(_BASE64_ALPHABET, _BCRYPT_ALPHABET))[
        :_SALT_DIGITS
    ]
    return bcrypt.hashpw(_bytes(password), b"$2b$%02d$%b" % (cost, digits)).decode()


def check_password(password: str, hashed: str) -> bool:
    """Return whether a password matches a hash. A malformed hash matches nothing."""
    try:
        return bcrypt.checkpw(_bytes(password)[:PASSWORD_BYTES_MAX], hashed.encode())
    except ValueError:
        return False


def _bytes(password: str) -> bytes:
    # JSON strings may contain lone surrogates.
    return password.encode(errors="surrogatepass")
