"""Password input from a prompt, a pipe or the environment."""

import sys
from io import BufferedIOBase
from typing import cast

import click

lazy from kvstore.util.text_encoding import decode_text


def parse_login(user: str, password: str | None) -> tuple[str, str]:
    """Split ``--user name[:password]``, prompting for the password if it is missing.

    Raises:
        click.UsageError: A prompt is needed, but there is no terminal.
    """
    if password is not None:
        return user, password
    name, separator, inline = user.partition(":")
    if separator:
        return name, inline
    if not sys.stdin.isatty():
        raise click.UsageError(
            f"no password for user {name}: set KVSTORE_PASSWORD, or run this in a terminal"
        )
    return name, _prompt(f"Password of {name}")


def read_password(name: str, *, from_stdin: bool) -> str:
    """Read an existing password from the first line of standard input, or by prompting once.

    Raises:
        click.UsageError: A prompt is needed, but there is no terminal.
    """
    if sys.stdin.isatty():
        return _prompt(f"Password of {name}")
    if not from_stdin:
        raise click.UsageError("cannot prompt without a terminal: use --password-stdin")
    return _first_line(cast("BufferedIOBase", sys.stdin.buffer), single_line=False)


def new_password(name: str, *, from_stdin: bool, single_line: bool = False) -> str:
    """Read a new password from the first line of standard input, or by prompting twice.

    ``single_line`` warns of further lines that arrive with the first. It does not wait for more,
    because the writer may keep the pipe open.

    Raises:
        click.UsageError: The password is empty, or there is no terminal.
    """
    if from_stdin and sys.stdin.buffer.isatty():
        password = _prompt(f"Password of {name}")
    elif from_stdin:
        password = _first_line(cast("BufferedIOBase", sys.stdin.buffer), single_line=single_line)
    elif sys.stdin.isatty():
        password = _prompt(f"Password of {name}", again=f"Type password of {name} again")
    else:
        raise click.UsageError("cannot prompt without a terminal: use --password-stdin")
    if not password:
        raise click.UsageError("the password must not be empty")
    return password


def _first_line(source: BufferedIOBase, *, single_line: bool) -> str:
    data = source.read1() if single_line else b""
    if b"\n" not in data:
        data += source.readline()
    end = data.find(b"\n") + 1 or len(data)  # Further lines need not be text.
    try:
        data[:end].decode()
    except UnicodeDecodeError:
        data += source.read()  # Only UTF-8 can be split into lines before it is decoded.
        end = len(data)
    line, _, rest = decode_text(data[:end], "standard input").partition("\n")
    if single_line and (rest.strip() or data[end:].strip()):
        print(
            "warning: standard input has more than one line, and the first is the password; if "
            "that line is other output, run this command again before you restart the member",
            file=sys.stderr,
        )
    return line.rstrip("\r")


def _prompt(prompt: str, *, again: str | None = None) -> str:
    response: str = click.prompt(
        prompt, hide_input=True, err=True, confirmation_prompt=again if again is not None else False
    )
    return response
