r"""The tokenizer of ``kvstore txn``, with etcdctl's quoting rules.

Unquoted words (``{"port":80}``, ``C:\temp``, ``it's``) and single-quoted strings are literal.
Double-quoted strings use Go's escapes (``"a\nb"``). Comparisons quote their keys and values. Input
that etcdctl would silently ignore is rejected.

Sources: etcdctl's ``Argify`` and ``ParseCompare``; Go's ``strconv.Unquote`` and ``fmt.Sscanf``.
"""

import re
from typing import Final, NamedTuple

import click

SPACE: Final = "\t\n\v\f\r \x85\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000"
"""The whitespace that Go's ``strings.TrimSpace`` removes. Python's ``strip`` removes more."""

_TRIMMED: Final = re.compile(rf"[{SPACE}]*(.*?)[{SPACE}]*", re.DOTALL)
_WORD: Final = re.compile(
    r"""(?P<double>"(?:[^"\\]|\\.)*")|'(?P<single>[^']*)'|(?P<plain>[^'"\t\n\f\r ][^\t\n\f\r ]*)""",
    re.DOTALL,
)
_COMPARISON: Final = re.compile(
    r"""\s*(?P<target>\w+)\s*\(\s*(?P<key>"(?:[^"\\]|\\.)*"|`[^`]*`)\s*\)
        \s*(?P<sign>[=!<>]+)\s*(?P<operand>"(?:[^"\\]|\\.)*"|`[^`]*`|[^"`\s]\S*)\s*""",
    re.DOTALL | re.VERBOSE,
)
_ESCAPE: Final = re.compile(
    r"\\(?:(?P<letter>[abfnrtv\\\"])|x(?P<byte>[0-9a-fA-F]{2})|(?P<octal>[0-3][0-7]{2})"
    r"|u(?P<short>[0-9a-fA-F]{4})|U(?P<long>[0-9a-fA-F]{8})|(?P<unknown>.))",
    re.DOTALL,
)
_LETTERS: Final = dict(zip('abfnrtv\\"', b'\a\b\f\n\r\t\v\\"', strict=True))


class Comparison(NamedTuple):
    """The parts of a line such as ``mod("key") > "0"``."""

    target: str
    key: bytes
    sign: str
    operand: bytes


def trimmed(line: str) -> str:
    """Strip surrounding whitespace as Go does."""
    match = _TRIMMED.fullmatch(line)
    assert match is not None, "every text matches"
    return match[1]


def words(line: str) -> list[bytes]:
    """Split a request into arguments.

    Raises:
        click.UsageError: A quote is not closed, or an escape is invalid.
    """
    arguments = []
    end = 0
    for match in _WORD.finditer(line):
        _check_gap(line, end, match.start())
        end = match.end()
        if match["double"] is not None:
            arguments.append(unquoted(match["double"]))
        else:
            kept = match["single"] if match["single"] is not None else match["plain"]
            arguments.append(kept.encode())
    _check_gap(line, end, len(line))
    return arguments


def _check_gap(line: str, start: int, end: int) -> None:
    """Reject non-whitespace between arguments, which indicates an unclosed quote."""
    if line[start:end].strip("\t\n\f\r "):
        raise click.UsageError(f"unterminated quote: {line}")


def comparison(line: str) -> Comparison:
    """Parse a comparison.

    Raises:
        click.UsageError: The line is not a comparison.
    """
    match = _COMPARISON.fullmatch(line)
    if match is None:
        raise click.UsageError(f'not a comparison, such as mod("key") > "0": {line}')
    return Comparison(
        match["target"], unquoted(match["key"]), match["sign"], unquoted(match["operand"])
    )


def unquoted(text: str) -> bytes:
    r"""Decode a quoted string, or return an unquoted one unchanged.

    Raises:
        click.UsageError: An escape is invalid.
    """
    if text.startswith("`"):
        return text[1:-1].encode()
    if not text.startswith('"'):
        return text.encode()
    parts = []
    end = 1
    for match in _ESCAPE.finditer(text, 1, len(text) - 1):
        parts += [text[end : match.start()].encode(), _unescaped(match, text)]
        end = match.end()
    return b"".join([*parts, text[end:-1].encode()])


def _unescaped(match: re.Match[str], text: str) -> bytes:
    if match["letter"]:
        return bytes([_LETTERS[match["letter"]]])
    if match["byte"] or match["octal"]:
        number = int(match["byte"], 16) if match["byte"] else int(match["octal"], 8)
        return bytes([number])
    code = int(match["short"] or match["long"] or "-1", 16)
    if 0 <= code < 0xD800 or 0xE000 <= code <= 0x10FFFF:
        return chr(code).encode()
    raise click.UsageError(
        f"{match[0]} is not a valid escape (write \\\\ for a backslash); "
        f"use single quotes for literal text: {text}"
    )
