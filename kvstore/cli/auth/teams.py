"""The ``kvstore team`` commands."""

import re

import click

from kvstore.cli.auth.access_options import warn_if_unenforced
from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import cell, counted, write_table
from kvstore.cli.common.passwords import new_password
from kvstore.client import Client, prefix_end
from kvstore.tools.errors import ToolError
from kvstore.tools.teams import (
    QUOTA_BYTES,
    Group,
    add_team,
    check_team,
    owned_prefixes,
    role_of,
    stored_limits,
)
from kvstore.types.definitions import DEFINITIONS
from kvstore.types.prefixes import GATEWAY
from kvstore.types.teams import TeamLimits
from kvstore.util.sizes import format_size, size_bytes


class _TeamGroup(ClientGroup):
    """A command group that points to the roles, because a team is stored only as its role."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Explain how to list the teams."""
        if args[:1] in (["list"], ["ls"]):
            ctx.fail(
                f"No such command {args[0]!r}: 'kvstore role list' shows each team as the role "
                "team-NAME, and 'kvstore policy list' shows its usage."
            )
        return super().parse_args(ctx, args)


@click.group(cls=_TeamGroup)
def team() -> None:
    """Let a team run its own services without root."""


def _group(text: str) -> Group:
    issuer, _, name = text.partition(":")
    if not issuer or not name.strip("*"):
        raise click.BadParameter(f"{text!r} is not ISSUER:GROUP, such as corp:shop-team")
    return Group(issuer, name)


def _quota(text: str) -> int:
    size = size_bytes(text)
    if size is None:
        raise click.BadParameter(f"{text!r} is not a size, such as 100MB or 1GiB")
    return size


def _limit(text: str) -> tuple[str, int]:
    name, _, value = text.partition("=")
    if name not in TeamLimits.__struct_fields__:
        names = ", ".join(TeamLimits.__struct_fields__)
        raise click.BadParameter(f"unknown limit {name!r}; expected one of {names}")
    if not re.fullmatch(r"[0-9]{1,15}", value):
        raise click.BadParameter(f"{text!r} is not NAME=NUMBER, such as instances=50000")
    return name, int(value)


@team.command(forms=("simple",))
@click.argument("name")
@click.option("--lead", metavar="USER", help="Give this user the role. A new user is created.")
@click.option(
    "--password-stdin", is_flag=True, help="Read a new lead's password from standard input."
)
@click.option(
    "--group",
    type=_group,
    metavar="ISSUER:GROUP",
    help="Give the role to everyone whose single sign-on has GROUP in its 'groups' claim.",
)
@click.option(
    "--quota",
    type=_quota,
    metavar="SIZE",
    help="Limit the team's configuration, and its secrets; 0 for none.  "
    f"[default for a new team: {format_size(QUOTA_BYTES, decimal=True)}]",
)
@click.option(
    "--limit",
    "limits",
    type=_limit,
    multiple=True,
    metavar="NAME=NUMBER",
    help=f"Set one of the limits {', '.join(TeamLimits.__struct_fields__)}; 0 for none. "
    "Repeatable.",
)
@click.option(
    "--upgrade",
    is_flag=True,
    help="Give a team of an earlier release the quotas, limits and permissions that it lacks.",
)
@client_command
def add(
    client: Client,
    name: str,
    lead: str | None,
    group: Group | None,
    quota: int | None,
    limits: tuple[tuple[str, int], ...],
    *,
    password_stdin: bool,
    upgrade: bool,
) -> None:
    """Create the role team-NAME, which owns the names that start with NAME and a dot.

    For team shop, the role administers config/shop.*, secrets/shop.*, and the services, their
    definitions, and the routes, consumers, groups and tokens named shop.*. It also reads
    config/base/, all services and routes, and the gateways' status. An existing team gets only the
    options that you give.
    """
    if lead == "" or (password_stdin and lead is None):
        raise click.UsageError("give the lead's user name with --lead")
    groups = [group] if group else []
    if not check_team(client, name, groups) and upgrade:
        raise ToolError(f"team {name} not found; check its name, or omit --upgrade to create it")
    warn_if_unenforced(client)
    if lead and lead not in client.user_list().users:
        client.user_add(lead, new_password(lead, from_stdin=password_stdin))
        print(f"User {cell(lead)} created")
    elif password_stdin:
        print(f"User {cell(lead)} exists, and keeps their password")
    leads = [lead] if lead else []
    is_new = add_team(
        client,
        name,
        leads=leads,
        groups=groups,
        quota_bytes=quota,
        limits=dict(limits),
        upgrade=upgrade,
    )
    print(f"Team {name} {'created' if is_new else 'exists'}, with the role {role_of(name)}")
    if lead:
        print(f"User {cell(lead)} has the role")
    if group:
        print(f"Group {cell(group.name)} of issuer {cell(group.issuer)} has the role")
    _print_prefixes(client, name)
    shown = [f"{cell(limit)}={value}" for limit, value in stored_limits(client, name).items()]
    print(f"Limits: {' '.join(shown) or 'none; add them with --upgrade'}")


def _print_prefixes(client: Client, name: str) -> None:
    """Show what the role administers now, including the keys that were there before the team."""
    granted = {each.key for each in client.role_get(role_of(name)).perm if each.admin}
    rows = []
    for prefix in filter(granted.__contains__, owned_prefixes(name)):
        policies = client.policy_list(prefix, exact=True).policies
        quota = next((each.quota_bytes for each in policies), 0)
        count = client.get(prefix, prefix_end(prefix), count_only=True).count
        is_document = prefix.startswith((GATEWAY, DEFINITIONS))
        example = prefix.decode() + ("web" if is_document else "web/")
        size = format_size(quota, decimal=True) if quota else "none"
        rows.append((prefix.decode(), example, size, counted(count, "key")))
    write_table(("prefix", "example", "quota", "stored"), rows)
