"""A notice for commands that would otherwise seem to hang while they read from a terminal."""

import sys
from typing import BinaryIO

import click

from kvstore.errors import ConfigError
from kvstore.shared.runtime.portable import is_posix
from kvstore.util.text_encoding import decode_text


def announce_input(subject: str) -> None:
    """If standard input is a terminal, say that ``subject`` is read from it, and how to end it."""
    if sys.stdin.buffer.isatty():
        keys = "Ctrl-D" if is_posix() else "Ctrl-Z and Enter"
        print(
            f"Reading {subject} from standard input; press {keys} to finish, or Ctrl-C to cancel.",
            file=sys.stderr,
            flush=True,
        )


def read_text(file: BinaryIO, option: str) -> str:
    """Read the text file that ``option`` names, which can be standard input.

    Raises:
        click.ClickException: The file is not text.
    """
    if file.isatty():
        announce_input(option)
    try:
        return decode_text(file.read(), file.name)
    except ConfigError as error:
        raise click.ClickException(str(error)) from None
