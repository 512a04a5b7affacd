"""``kvstore whoami`` and ``kvstore access``."""

from typing import Final

import click

from kvstore import types as t
from kvstore.changes.permissions import describe_range
from kvstore.cli.common.global_options import ClientCommand, client_command
from kvstore.cli.common.output import cell, show, write_table
from kvstore.cli.common.param_types import encoded
from kvstore.client import Client, KvError
from kvstore.errors import ErrorKind

_FORMS: Final = ("simple", "json")
_UNENFORCED: Final = "Authentication is off, so every client has full access."


@click.command(cls=ClientCommand, forms=_FORMS)
@client_command
def whoami(client: Client) -> None:
    """Show who you are, and what you may do."""
    response = client.whoami()
    show(response, lambda: _print_caller(response))


def _print_caller(caller: t.WhoamiResponse) -> None:
    if not caller.authentication:
        print(_UNENFORCED)
        return
    print(f"{caller.kind.title()}: {cell(caller.name)}")
    if caller.person not in ("", caller.name):
        print(f"Counts in approvals as: {cell(caller.person)}")
    if caller.roles:
        print(f"Roles: {cell(', '.join(caller.roles))}")
    if caller.is_root:
        print("You have full access to keys, policies, users, tokens and members.")
    elif caller.grants:
        rows = ((it.access, describe_range(it.key, it.range_end)) for it in caller.grants)
        write_table(("access", "keys"), rows)
        if any(grant.access == "admin" for grant in caller.grants):
            print("With admin, you read and write, and manage the policies on longer prefixes.")
        for prefix in caller.teams:
            print(f"You manage the tokens, and own the groups, named {cell(prefix)}*")
    else:
        print("You have no access to any key.")


@click.command(cls=ClientCommand, forms=_FORMS)
@click.argument("key")
@client_command
def access(client: Client, key: str) -> None:
    """List who may read KEY.

    This needs the root role, or admin permission on KEY. 'kvstore readers' lists who does read it.
    """
    try:
        response = client.key_access(encoded(key))
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            error.hint = "only root and the key's admin may list this; see 'kvstore whoami'"
        raise
    rows = (
        (it.kind, " ".join([it.name, *it.conditions]), it.access, it.roles)
        for it in response.holders
    )
    show(response, lambda: write_table(("kind", "name", "access", "roles"), rows))
    if not response.authentication:
        click.echo(_UNENFORCED, err=True)
