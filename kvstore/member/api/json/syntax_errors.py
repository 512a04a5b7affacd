"""JSON syntax errors, worded like those of Go's encoding/json, which etcd's gateway uses.

This runs only on input that a parser has already rejected. It scans once, without recursion.
"""

import re
from string import digits, hexdigits
from typing import Final, NoReturn

_SPACE: Final = re.compile(r"[ \t\n\r]*")
_PLAIN: Final = re.compile(r'[^"\\\x00-\x1f]*')
_DIGITS: Final = re.compile(r"[0-9]*")
_ESCAPED: Final = {
    "'": "\\'",
    "\\": "\\\\",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\b": "\\b",
    "\f": "\\f",
    "\v": "\\v",
    "\a": "\\a",
}
_LITERALS: Final = {"t": "true", "f": "false", "n": "null"}

TRUNCATED: Final = "unexpected EOF"


class _ScanError(Exception):
    """A syntax error found by the scanner."""


def explain(text: str) -> str:
    """Describe the first syntax error in malformed or truncated JSON."""
    try:
        _Scanner(text).value()
    except _ScanError as fault:
        return str(fault)
    return "invalid JSON"


class _Scanner:
    """A single-pass scanner for the first JSON value."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0

    def value(self) -> None:
        """Scan the first value, tracking open brackets in a list instead of recursing."""
        open_brackets: list[str] = []
        expects_value = True
        while True:
            if expects_value:
                expects_value = self._begin(open_brackets)
            elif not open_brackets:
                return
            else:
                expects_value = self._after_value(open_brackets)

    def _begin(self, open_brackets: list[str]) -> bool:
        """Scan a scalar or an opening bracket, and return whether a value must follow."""
        char = self._next()
        if char in "{[":
            return self._open(char, open_brackets)
        if char == '"':
            self._string()
        elif char in "-0123456789":
            self._number(char)
        elif char in _LITERALS:
            self._literal(_LITERALS[char])
        else:
            self._fail(char, "looking for beginning of value")
        return False

    def _open(self, char: str, open_brackets: list[str]) -> bool:
        following = self._next()
        if following == ("}" if char == "{" else "]"):
            return False
        self._at -= 1
        open_brackets.append(char)
        if char == "{":
            self._key()
        return True

    def _after_value(self, open_brackets: list[str]) -> bool:
        char = self._next()
        in_object = open_brackets[-1] == "{"
        if char == ",":
            if in_object:
                self._key()
            return True
        after = "object key:value pair" if in_object else "array element"
        self._expect(char, "}" if in_object else "]", f"after {after}")
        open_brackets.pop()
        return False

    def _key(self) -> None:
        self._expect(self._next(), '"', "looking for beginning of object key string")
        self._string()
        self._expect(self._next(), ":", "after object key")

    def _string(self) -> None:
        while True:
            self._skip(_PLAIN)
            char = self._take()
            if char == '"':
                return
            self._expect(char, "\\", "in string literal")
            if self._expect(self._take(), '"\\/bfnrtu', "in string escape code") == "u":
                for _ in range(4):
                    self._expect(self._take(), hexdigits, "in \\u hexadecimal character escape")

    def _number(self, char: str) -> None:
        if char == "-":
            char = self._expect(self._take(), digits, "in numeric literal")
        if char != "0":
            self._skip(_DIGITS)
        if self._peek() == ".":
            self._at += 1
            self._expect(self._take(), digits, "after decimal point in numeric literal")
            self._skip(_DIGITS)
        if self._peek() in ("e", "E"):
            self._at += 1
            if self._peek() in ("+", "-"):
                self._at += 1
            self._expect(self._take(), digits, "in exponent of numeric literal")
            self._skip(_DIGITS)

    def _literal(self, word: str) -> None:
        for wanted in word[1:]:
            self._expect(self._take(), wanted, f"in literal {word} (expecting '{wanted}')")

    def _next(self) -> str:
        self._skip(_SPACE)
        return self._take()

    def _skip(self, pattern: re.Pattern[str]) -> None:
        match = pattern.match(self._text, self._at)
        assert match is not None, "a pattern that may be empty always matches"
        self._at = match.end()

    def _peek(self) -> str:
        return self._text[self._at : self._at + 1]

    def _take(self) -> str:
        if self._at >= len(self._text):
            raise _ScanError(TRUNCATED)
        char = self._text[self._at]
        self._at += 1
        return char

    def _expect(self, char: str, allowed: str, where: str) -> str:
        if char not in allowed:
            self._fail(char, where)
        return char

    def _fail(self, char: str, where: str) -> NoReturn:
        raise _ScanError(f"invalid character {_quoted(char)} {where}")


def _quoted(char: str) -> str:
    """Quote a character as Go does, showing only the first byte of a multibyte character."""
    first = chr(char.encode("utf-8", "surrogateescape")[0])
    return f"'{_ESCAPED.get(first) or _visible(first)}'"


def _visible(char: str) -> str:
    return char if char.isprintable() else f"\\x{ord(char):02x}"
