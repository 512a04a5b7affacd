"""Hints for a key that selects nothing, because of a missing --prefix or a stray slash.

Callers show them only at a terminal, so that scripts make no more requests than with etcdctl.
"""

import click

import kvstore.types as t
from kvstore.client import Client, prefix_end
from kvstore.errors import KvError
from kvstore.types import calls
from kvstore.util import quoting
from kvstore.util.quoting import escape_line


def explain_no_match(client: Client, command: str, key: bytes, range_end: bytes) -> None:
    """Suggest the command that the user probably meant, if this key or prefix has no keys."""
    is_prefix = bool(range_end)
    if is_prefix and range_end != prefix_end(key):
        return
    if _first_keys(client, key, range_end):
        return
    if hint := likely_command(client, command, key, is_prefix=is_prefix):
        _print_hint(hint)


def explain_leading_slash(client: Client, key: bytes) -> None:
    """Point out a leading slash, if the key that was just stored is the only one with it."""
    if key.startswith(b"/") and _first_keys(client, b"/", prefix_end(b"/")) == [key]:
        with_slash, without = quoting.command(key), quoting.command(key[1:])
        _print_hint(
            f"the leading slash is part of the key: {with_slash} and {without} are "
            "different keys, and no other key begins with a slash"
        )


def likely_command(client: Client, command: str, key: bytes, *, is_prefix: bool) -> str:
    """Return a hint with the command that would match keys, or an empty string."""
    other = key.lstrip(b"/") if key.startswith(b"/") else b"/" + key
    for candidate in filter(None, (key, other)):
        reason = "no such key" if candidate == key else "a leading slash is part of a key"
        folder = candidate if is_prefix or candidate.endswith(b"/") else candidate + b"/"
        if not is_prefix and candidate != key and _first_keys(client, candidate, b""):
            return f"{reason}; try: kvstore {command} {quoting.command(candidate)}"
        if _first_keys(client, folder, prefix_end(folder)):
            option = quoting.command("--prefix", folder)
            return f"{reason}; for the keys under it, try: kvstore {command} {option}"
    if key.endswith(b"/") and not is_prefix:
        return "no such key; add --prefix for the keys under it"
    return ""


def _first_keys(client: Client, key: bytes, range_end: bytes) -> list[bytes]:
    """Return up to two keys of a range, or none if the user may not read it."""
    request = t.RangeRequest(key, range_end, limit=2, serializable=True, keys_only=True)
    try:
        return [pair.key for pair in client.call(calls.RANGE, request).kvs]
    except KvError:
        return []


def _print_hint(hint: str) -> None:
    click.echo(f"hint: {escape_line(hint)}", err=True)
