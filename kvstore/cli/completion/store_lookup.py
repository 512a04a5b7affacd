"""Looks up names in the store for shell completion, with tight size and time limits."""

import itertools
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

import click

from kvstore.cli.common.global_options import GlobalOptions, connect
from kvstore.cli.common.output import counted
from kvstore.cli.common.param_types import encoded
from kvstore.client import Client
from kvstore.errors import KvstoreError
from kvstore.types.prefixes import SERVICES_TEXT

TIMEOUT_SECONDS: Final = 1.0
"""A slower response is useless, because the user has kept typing."""
NAMES_MAX: Final = 200


class Name(NamedTuple):
    """A completion candidate.

    Attributes:
        text: The full, unquoted text.
        description: A short description.
        is_partial: Whether the name is incomplete, so no space is appended.
    """

    text: str
    description: str = ""
    is_partial: bool = False


type Source = Callable[[Client, str, Sequence[str]], Iterable[Name]]
"""Lists candidates, given the typed prefix and the preceding arguments."""


def names(
    source: Source, options: GlobalOptions, typed: str, arguments: Sequence[str]
) -> list[Name]:
    """Return the names with a prefix, or none if the store is slow or needs a password prompt."""
    if (
        options.user
        and not (options.token or options.token_file)
        and options.password is None
        and ":" not in options.user
    ):
        return []
    try:
        with connect(options._replace(command_timeout=TIMEOUT_SECONDS)) as client:
            matches = (
                name for name in source(client, typed, arguments) if name.text.startswith(typed)
            )
            return list(itertools.islice(matches, NAMES_MAX + 1))
    except KvstoreError, click.ClickException, OSError:
        return []


def keys(client: Client, typed: str, _: object) -> Iterable[Name]:
    """List keys one level at a time, as a shell completes paths."""
    return _children(client, encoded(typed))


def services(client: Client, typed: str, _: object) -> Iterable[Name]:
    """List the services that have an instance."""
    for child in _children(client, encoded(SERVICES_TEXT + typed)):
        yield Name(child.text.removeprefix(SERVICES_TEXT).rstrip("/"))


def instances(client: Client, typed: str, arguments: Sequence[str]) -> Iterable[Name]:
    """List the instances of the service named by the previous argument."""
    prefix = f"{SERVICES_TEXT}{arguments[-1]}/"
    for child in _children(client, encoded(prefix + typed)):
        yield Name(child.text.removeprefix(prefix))


def users(client: Client, *_: object) -> Iterable[Name]:
    """List all users."""
    return map(Name, client.user_list().users)


def roles(client: Client, *_: object) -> Iterable[Name]:
    """List all roles."""
    return map(Name, client.role_list().roles)


def leases(client: Client, *_: object) -> Iterable[Name]:
    """List the IDs of all leases."""
    return (Name(f"{lease.ID:016x}") for lease in client.lease_list().leases)


def members(client: Client, *_: object) -> Iterable[Name]:
    """List the IDs of all members."""
    return (Name(f"{row.ID:x}", row.name) for row in client.member_list().members)


def _children(client: Client, prefix: bytes) -> Iterable[Name]:
    page = client.children(prefix, limit=NAMES_MAX)
    for child in page.children:
        text = child.name.decode("utf-8", "surrogateescape")
        yield Name(
            text, counted(child.keys, "key") if child.keys else "", is_partial=child.keys > 0
        )
    if page.next_name:
        # Otherwise the shell would insert a prefix that is common only to the first page.
        yield Name(prefix.decode("utf-8", "surrogateescape") + "…", "and more", is_partial=True)
