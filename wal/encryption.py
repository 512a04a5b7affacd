"""Encryption of log batches and snapshot sections with AES-256-GCM.

Checksums cover the encrypted bytes, so corruption is found and handled without a key. A payload
that passes its checksum but cannot be decrypted means that the key is missing or wrong::

    byte  0          8          24            32
          +----------+----------+-------------+------------+----------+
          | key ID   | salt     | counter u64 | ciphertext | tag (16) |
          +----------+----------+-------------+------------+----------+

Each writer of a file draws a random salt and derives a subkey from it, and its counter is the
nonce. A nonce therefore never repeats after a crash or a truncation, or in a cloned directory. Each
payload carries its salt, so it stays readable when an earlier one is corrupt.
"""

import hmac
import os
import struct
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Final

lazy from cryptography.exceptions import InvalidTag
lazy from cryptography.hazmat.primitives.ciphers.aead import AESGCM
lazy from cryptography.hazmat.primitives.hashes import SHA256
lazy from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from wal.errors import EncryptionKeyError, WalError

KEY_BYTES: Final = 32
KEY_ID_BYTES: Final = 8
_SALT_BYTES: Final = 16
_COUNTER: Final = struct.Struct("<Q")
_PREFIX_BYTES: Final = KEY_ID_BYTES + _SALT_BYTES
_HEADER_BYTES: Final = _PREFIX_BYTES + _COUNTER.size
OVERHEAD_BYTES: Final = _HEADER_BYTES + 16
_NONCE_PADDING: Final = bytes(4)
_SUBKEYS_CACHED: Final = 16


def key_id(key: bytes) -> bytes:
    """Return the public identifier of a key."""
    return hmac.digest(key, b"kvstore key id", "sha256")[:KEY_ID_BYTES]


def _cipher(key: bytes, salt: bytes) -> AESGCM:
    return AESGCM(HKDF(SHA256(), KEY_BYTES, salt, b"kvstore file subkey").derive(key))


class Encryptor:
    """Encrypts the payloads of one file under a fresh subkey. Use it from one thread at a time."""

    __slots__ = ("_cipher", "_count", "_prefix")

    def __init__(self, key: bytes, salt: bytes) -> None:
        self._cipher = _cipher(key, salt)
        self._prefix = key_id(key) + salt
        self._count = 0

    def encrypt(self, payload: bytes, position: bytes) -> tuple[bytes, bytes]:
        """Return the parts of an encrypted payload, which is valid only at ``position``."""
        self._count += 1
        counter = _COUNTER.pack(self._count)
        encrypted = self._cipher.encrypt(counter + _NONCE_PADDING, payload, position)
        return self._prefix + counter, encrypted


class Keyring:
    """The keys of a data directory.

    Args:
        current: The key that encrypts new files, or None to write them unencrypted.
        others: Keys that only decrypt.
        random_bytes: The source of salts. It must be unpredictable, except in a simulation.
        advice: How the operator supplies a missing key.

    Attributes:
        current_id: The ID of the current key, or empty.
    """

    def __init__(
        self,
        current: bytes | None = None,
        others: Sequence[bytes] = (),
        random_bytes: Callable[[int], bytes] = os.urandom,
        advice: str = "add that key to the file in --encryption-key-file",
    ) -> None:
        keys = [*others] if current is None else [current, *others]
        if any(len(key) != KEY_BYTES for key in keys):
            raise WalError(f"an encryption key must have {KEY_BYTES} bytes")
        self._current = current
        self._keys = {key_id(key): key for key in keys}
        self._random_bytes = random_bytes
        self._advice = advice
        self._cipher = lru_cache(_SUBKEYS_CACHED)(_cipher)
        self.current_id = b"" if current is None else key_id(current)

    def new_encryptor(self) -> Encryptor | None:
        """Return an encryptor with a fresh subkey, or None if new files are not encrypted."""
        if self._current is None:
            return None
        return Encryptor(self._current, self._random_bytes(_SALT_BYTES))

    def decrypt(self, payload: bytes | bytearray, position: bytes, file: str) -> bytes:
        """Decrypt a payload that has passed its checksum.

        Raises:
            EncryptionKeyError: The key is missing or wrong, or the file was tampered with.
        """
        header = bytes(payload[:_HEADER_BYTES])
        wanted = header[:KEY_ID_BYTES]
        key = self._keys.get(wanted)
        if key is None:
            given = ", ".join(each.hex() for each in self._keys) or "none"
            raise EncryptionKeyError(
                f"{file} is encrypted with key {wanted.hex()}, which is missing (keys given: "
                f"{given}). The file is intact and was not changed; {self._advice}"
            )
        cipher = self._cipher(key, header[KEY_ID_BYTES:_PREFIX_BYTES])
        nonce = header[_PREFIX_BYTES:] + _NONCE_PADDING
        try:
            return cipher.decrypt(nonce, bytes(payload[_HEADER_BYTES:]), position)
        except InvalidTag, ValueError:
            raise EncryptionKeyError(
                f"{file} passes its checksums, but key {wanted.hex()} does not decrypt it: the key "
                "is wrong, or the file was tampered with. The file was not changed; find the key "
                f"that it was written with, and {self._advice}"
            ) from None


NO_KEYS: Final = Keyring()
