"""Prints text that comes from the store, whose control characters must not reach a terminal."""

import sys

from kvstore.util.quoting import escape_controls


def print_escaped(text: str, *, is_error: bool = False) -> None:
    """Print a line, escaped at a terminal. A program receives it unchanged."""
    stream = sys.stderr if is_error else sys.stdout
    print(escape_controls(text) if stream.isatty() else text, file=stream)
