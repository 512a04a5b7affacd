"""Reads the file of ``--encryption-key-file``.

Each line has one key of 32 bytes, in base64 or hexadecimal. The first encrypts new files, and all
of them decrypt. If the first line is ``none``, new files are not encrypted.
"""

import base64
import os
import re
from collections.abc import Callable
from typing import Final

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.util.text_encoding import decode_text
from wal.encryption import NO_KEYS, Keyring

FLAG: Final = "--encryption-key-file"
NONE: Final = "none"
FILE_BYTES_MAX: Final = 64 * 1024
_HEX: Final = re.compile(r"[0-9a-fA-F]{64}")
_BASE64: Final = re.compile(r"[A-Za-z0-9+/_-]{43}=?")
_ENDS_IN_KEY: Final = re.compile(r"([0-9a-fA-F]{64}|[A-Za-z0-9+/_-]{43}=)\s*$")
"""A key given instead of a path. A configuration file may have prefixed it with a directory."""
_GENERATE: Final = "generate one with 'openssl rand -base64 32'"


def read_keys(path: str, read_file: Callable[[str], bytes], flag: str = FLAG) -> list[bytes | None]:
    """Return the keys of a file in order, with None for ``none``.

    Raises:
        ConfigError: The file is unreadable or invalid. The message never contains a key.
    """
    source = f"{flag} {path}"
    try:
        data = read_file(path)
    except OSError as error:
        if _ENDS_IN_KEY.search(path):
            raise ConfigError(
                f"{flag}: the value looks like a key; write it to a file, and pass that file's path"
            ) from None
        raise ConfigError(
            f"{source}: {error.strerror}; restore the file, or let this user read it. A new key "
            "cannot open existing data"
        ) from error
    if len(data) > FILE_BYTES_MAX:
        raise ConfigError(f"{source}: larger than {FILE_BYTES_MAX} bytes; is it the right file?")
    try:
        lines = decode_text(data, source).splitlines()
    except ConfigError:
        raise ConfigError(f"{source}: not a text file; write the key in base64") from None
    keys: list[bytes | None] = []
    for number, line in enumerate(lines, 1):
        text = line.partition("#")[0].strip()
        if _HEX.fullmatch(text):
            keys.append(bytes.fromhex(text))
        elif _BASE64.fullmatch(text):
            standard = text.replace("-", "+").replace("_", "/")
            keys.append(base64.b64decode(standard.rstrip("=") + "=", validate=True))
        elif text.lower() == NONE:
            keys.append(None)
        elif text:
            raise ConfigError(
                f"{source}: line {number} is not a key of 32 bytes in base64 or hexadecimal; "
                f"put one key on each line, or {_GENERATE}"
            )
    if not keys:
        raise ConfigError(f"{source}: contains no key; for a new member, {_GENERATE}")
    return keys


def member_keys(config: ServerConfig, read_file: Callable[[str], bytes]) -> list[bytes | None]:
    """Return the keys that a member is configured with. See ``read_keys``."""
    path = config.encryption_key_file
    if not path:
        return [None]
    directory = os.path.realpath(config.data_dir)
    if os.path.realpath(path).startswith(os.path.join(directory, "")):
        raise ConfigError(
            f"{FLAG} {path} is inside the data directory, so a copy of that directory would "
            "include it; move it to another volume"
        )
    return read_keys(path, read_file)


def member_keyring(
    config: ServerConfig, read_file: Callable[[str], bytes], random_bytes: Callable[[int], bytes]
) -> Keyring:
    """Return the keyring of a running member. See ``read_keys``."""
    if not config.encryption_key_file:
        return NO_KEYS
    current, *others = member_keys(config, read_file)
    return Keyring(current, [key for key in others if key], random_bytes)
