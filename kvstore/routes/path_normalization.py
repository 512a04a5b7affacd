"""Path normalization, so that routes and instances interpret a path the same way.

Escapes of unreserved characters are decoded, other escapes are uppercased, dot segments are
resolved and repeated slashes are merged (RFC 3986 §6.2.2). Ambiguous paths are rejected; otherwise
a client could bypass a rule for ``/admin`` with a spelling that only the instance recognizes.
"""

import re
from typing import Final
from urllib.parse import quote

_UNRESERVED: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~"
SEGMENT_PUNCTUATION: Final = "!$&'()*+,;=:@"
_CONTROLS: Final = bytes(range(0x21)) + b"\x7f"
_SEMICOLON: Final = ord(";")
_ESCAPE: Final = re.compile(rb"%([0-9A-Fa-f]{2})?|([^%A-Za-z0-9._~!$&'()*+,;=:@/-])")

# The fast path: nearly every target is already normalized.
_NORMAL: Final = re.compile(
    rb"((?:/(?![./;])[A-Za-z0-9._~!$&'()*+,;=:@-]+)*/?)((?:\?[^\x00-\x20\x7f]*)?)"
)

ENCODED_SLASH: Final = b"%2F"
"""Preserved within a segment of the normalized path. A route can reject it."""
ENCODED_BACKSLASH: Final = b"%5C"
"""Also preserved. Servers on Windows treat it as a slash."""
_SEPARATOR: Final = re.compile(rb"%2F|%5C")
_HIDDEN_DOTS: Final = re.compile(rb"(?:^|%2F|%5C)\.\.?(?:%2F|%5C|$)")
_BARE_PARAMETER: Final = re.compile(rb"(?:^|%2F|%5C)\.{0,2};")


class PathError(ValueError):
    """A malformed or ambiguous path."""


def split_target(target: bytes) -> tuple[bytes, bytes]:
    """Return a request's normalized path and its unmodified query, including the ``?``.

    Raises:
        PathError: The target is malformed or ambiguous.
    """
    match = _NORMAL.fullmatch(target)
    if match and target[:1] == b"/":
        return match[1], match[2]
    path, mark, query = target.partition(b"?")
    if len(query.translate(None, _CONTROLS)) != len(query):
        raise PathError("The query has an unescaped control character or space; use %20")
    return normal_path(path), mark + query


def parts_of(path: bytes) -> list[bytes]:
    """Split a normalized path into the segments that routes match, ignoring a trailing slash.

    Parameters after a ``;`` are dropped, as Java servers do. Otherwise ``/admin;x/users`` would
    bypass a rule for ``/admin/*``.
    """
    parts = path[1:].split(b"/")
    if _SEMICOLON in path:
        parts = [part.partition(b";")[0] for part in parts]
    if not parts[-1]:
        parts.pop()
    return parts


def escaped(name: str) -> bytes:
    """Encode a name as a normalized path segment."""
    return quote(name, safe=SEGMENT_PUNCTUATION).encode()


def with_slashes(path: bytes) -> bytes:
    """Return a normalized path as seen by a server that reads ``%2F`` or ``%5C`` as a slash."""
    return normal_path(_SEPARATOR.sub(b"/", path))


def slash_spellings(path: bytes) -> tuple[bytes, ...]:
    """Return the forms in which a server may decode a path's ``%2F`` or ``%5C``, if it has any."""
    if not _SEPARATOR.search(path):
        return ()
    # Java servers drop ;parameters before they decode, and other servers afterward.
    return (path, b"/" + b"/".join(parts_of(path))) if _SEMICOLON in path else (path,)


def normal_path(path: bytes) -> bytes:
    """Normalize a path. This is idempotent.

    Raises:
        PathError: The path is malformed or ambiguous.
    """
    if path[:1] != b"/":
        raise PathError("The path must begin with /")
    segments: list[bytes] = []
    path = _ESCAPE.sub(_escape, path)
    if ENCODED_SLASH in path and ENCODED_BACKSLASH in path:
        raise PathError("The path has both %2F and a backslash, which is ambiguous; use the query")
    parts = path.split(b"/")
    parameters = b""
    if parts[-1].startswith(b";") and not _SEPARATOR.search(parts[-1]):
        # Java servers link to /app/;jsessionid=1. Dropping that leaves the same directory.
        parameters, parts[-1] = parts[-1], b""
    for part in parts[1:]:
        if part == b"..":
            if not segments:
                raise PathError("The path escapes the root; remove the extra /..")
            segments.pop()
        elif part in (b"", b"."):
            continue
        elif _BARE_PARAMETER.search(part):
            raise PathError("A path segment needs a name before ;, because some servers drop it")
        elif _HIDDEN_DOTS.search(part):
            raise PathError("Some servers resolve . and .. next to %2F or a backslash; remove them")
        else:
            segments.append(part)
    is_open = parts[-1] in (b"", b".", b"..")
    return b"/" + b"/".join(segments) + (b"/" if is_open and segments else b"") + parameters


def _escape(match: re.Match[bytes]) -> bytes:
    digits, bare = match.groups()
    if bare is not None:
        if bare in _CONTROLS:
            raise PathError(
                f"The path has an unescaped control character or space; use %{bare[0]:02X}"
            )
        if bare in b"#?":
            raise PathError(f"The path has an unescaped {bare.decode()}; escape it")
        return b"%%%02X" % bare[0]
    if digits is None:
        raise PathError("The path has a % that does not start an escape; use %25")
    code: bytes = digits.upper()
    if code == b"00":
        raise PathError("The path has a NUL byte (%00), which is ambiguous; send it in the query")
    character = bytes([int(code, 16)])
    return character if character in _UNRESERVED else b"%" + code
