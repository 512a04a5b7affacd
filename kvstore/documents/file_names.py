"""The mapping between keys and file names. Unusual characters are percent-encoded, as in URLs.

::

    db/port             db/port
    <img src=x>         %3Cimg src=x%3E
    /etc/hosts          %2Fetc/hosts        a leading, trailing or doubled slash
    a/../b              a/%2E%2E/b
    a, while a/b exists a/%value

A file's name alone determines its key, regardless of other files. Names also satisfy the stricter
rules of Windows, macOS and Git.
"""

import re
import unicodedata
from typing import Final

VALUE: Final = "%value"
"""The file name for key ``a`` when ``a`` is also a folder. The file is inside that folder."""
EXACT: Final = "%exact"
"""The suffix of a file whose content is used byte for byte; see ``normalize``."""

_SEPARATOR: Final = re.compile(r"(?<=[^/])/(?=[^/])")
_FORBIDDEN: Final = frozenset('%"*/:<>?\\|')
"""Characters that Windows forbids, plus our escape character and the path separator."""

_SKIPPED: Final = re.compile(
    r"""
    ^\.                                     # Git, editor and system files
    | ~\Z                                   # backups
    | ^\#(?=.*\#\Z)
    | \.(?=(?:bak|orig|rej|swp|tmp)\Z)
    | _(?=__jb_(?:old|tmp)___\Z)
    | ^t(?=humbs\.db\Z) | ^d(?=esktop\.ini\Z)
    """,
    re.VERBOSE | re.IGNORECASE,
)
"""File names that are skipped. The match is the character to escape in a key with such a name."""

_NOT_PORTABLE: Final = re.compile(
    r"""
    [ .]\Z                                  # Windows strips these
    | (?<=^git)~(?=[0-9]+\Z)                # its short name for .git
    | ^(?=(?:con|prn|aux|nul|conin\$|conout\$|(?:com|lpt)[0-9¹²³])[ ]*(?:\.|\Z))[a-z]
    """,
    re.VERBOSE | re.IGNORECASE,
)
"""Names that some system rejects or alters. The match is the character to escape."""

_ESCAPE: Final = re.compile(rb"%([0-9A-Fa-f]{2})")
_INVALID_ESCAPE: Final = re.compile(r"%(?![0-9A-Fa-f]{2})")
_NON_ASCII: Final = re.compile(r"[^\0-\x7f]")
_CASE_SENSITIVE: Final = re.compile(r"%[0-9A-F]{2}|[A-Z]|[^\0-\x7f]")


def parts_of(key: bytes) -> list[str]:
    """Return the path components for a key, given without its prefix."""
    return list(map(_escape_part, _SEPARATOR.split(key.decode("utf-8", "surrogateescape"))))


def key_of(path: str) -> tuple[bytes, bool]:
    """Return a file's key, and whether its content is used byte for byte.

    Args:
        path: Relative to the folder, with slashes.

    Raises:
        ValueError: The name has an invalid escape.
    """
    # Some versions of macOS decompose Unicode characters.
    name = path if path.isascii() else unicodedata.normalize("NFC", path)
    is_exact = name.endswith(EXACT)
    name = name.removesuffix(EXACT)
    if name == VALUE:
        name = ""
    elif name.endswith(f"/{VALUE}"):
        name = name[: -len(VALUE) - 1]
    if invalid := _INVALID_ESCAPE.search(name):
        escape = name[invalid.start() : invalid.start() + 3]
        raise ValueError(f"invalid escape {escape!r}: write a percent sign in a key as %25")
    data = name.encode("utf-8", "surrogateescape")
    return _ESCAPE.sub(lambda match: bytes([int(match[1], 16)]), data), is_exact


def is_skipped_name(name: str) -> bool:
    """Check whether a file or folder with this name is skipped: ``.git``, ``port~``."""
    return _SKIPPED.search(name) is not None


def escape_case(name: str) -> str:
    """Escape a name from ``parts_of`` so that it is unique even on a case-insensitive file
    system.
    """
    return _CASE_SENSITIVE.sub(
        lambda match: match[0] if match[0][0] == "%" else _percent_encode(match[0]), name
    )


def _escape_part(part: str) -> str:
    name = "".join(
        character if _is_plain(character) else _percent_encode(character) for character in part
    )
    while found := _SKIPPED.search(name) or _NOT_PORTABLE.search(name):
        name = name[: found.start()] + _percent_encode(found[0]) + name[found.end() :]
    if not name.isascii() and unicodedata.normalize("NFC", name) != name:
        # Some file systems treat the normalized form as the same name.
        name = _NON_ASCII.sub(lambda match: _percent_encode(match[0]), name)
    return name


def _is_plain(character: str) -> bool:
    return character.isprintable() and character not in _FORBIDDEN


def _percent_encode(character: str) -> str:
    return "".join(f"%{byte:02X}" for byte in character.encode("utf-8", "surrogateescape"))


def printable(path: str) -> str:
    """Escape control characters in a path, for display in a message."""
    return "".join(letter if letter.isprintable() else _percent_encode(letter) for letter in path)
