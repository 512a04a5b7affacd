"""The ``kvstore auth`` and ``user`` commands."""

import sys

import click

from kvstore import types as t
from kvstore.changes.permissions import ROOT, check_root
from kvstore.cli.auth.roles import show_role
from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option, review_access_change
from kvstore.cli.common.escaping import escape_text
from kvstore.cli.common.global_options import ClientGroup, client_command, current_options
from kvstore.cli.common.output import show_lines
from kvstore.cli.common.passwords import new_password, parse_login
from kvstore.cli.common.sessions import SessionClient
from kvstore.client import Client, KvError
from kvstore.types import calls


@click.group(cls=ClientGroup)
def auth() -> None:
    """Enable or disable authentication."""


@auth.command()
@client_command
def enable(client: Client) -> None:
    """Enable authentication.

    First create the root user with the root role: 'kvstore user add root', 'kvstore role add root',
    'kvstore user grant-role root root'.
    """
    show_lines(client.auth_enable(), "Authentication Enabled")


@auth.command()
@dry_run_option
@client_command
def disable(client: Client, *, dry_run: bool) -> None:
    """Disable authentication. Users and roles are kept."""
    warn_about(client.transport, t.AuthDisableRequest())
    if dry_run:
        check_root(client)
        print("would disable authentication")
        return
    show_lines(client.auth_disable(), "Authentication Disabled")


@auth.command("status")
@client_command
def auth_status(client: Client) -> None:
    """Print the authentication status and revision, and at a terminal who you are."""
    response = client.auth_status()
    enabled = str(response.enabled).lower()
    show_lines(
        response, f"Authentication Status: {enabled}", f"AuthRevision: {response.authRevision}"
    )
    if response.enabled and sys.stdout.isatty() and current_options().write_out == "simple":
        print(escape_text(_describe_caller(client)))


def _describe_caller(client: Client) -> str:
    try:
        if client.transport.login is not None:
            # The client does not log in for this call, which is open to anyone.
            client.transport.token()
        caller = client.call(calls.AUTH_STATUS, t.AuthStatusRequest(identify=True)).caller
    except KvError as error:
        return f"Cannot log in: {error.message}"
    if caller is None:
        return "This server's version does not report who you are"
    if not caller.name:
        return "Not logged in; run 'kvstore login', or set KVSTORE_TOKEN or KVSTORE_CONFIG"
    return f"Logged in as {caller.name} (roles: {', '.join(caller.roles) or 'none'})"


# --- Users ----------------------------------------------------------------------------------------


@click.group(cls=ClientGroup)
def user() -> None:
    """Manage users and their roles."""


_from_stdin = click.option(
    "--password-stdin", is_flag=True, help="Read the password from the first line of stdin."
)
_interactive = click.option(
    "--interactive",
    type=bool,
    default=True,
    is_flag=False,
    flag_value="true",
    hidden=True,
    help="As in etcdctl, --interactive=false means --password-stdin.",
)


@user.command("add")
@click.argument("name")
@_from_stdin
@_interactive
@click.option(
    "--new-user-password",
    metavar="PASSWORD",
    help="The password. Other processes can see arguments, so prefer --password-stdin.",
)
@click.option("--no-password", is_flag=True, help="Create a user that cannot log in by password.")
@client_command
def user_add(
    client: Client,
    name: str,
    new_user_password: str | None,
    *,
    password_stdin: bool,
    interactive: bool,
    no_password: bool,
) -> None:
    """Create a user.

    Prompts for the password. NAME:PASSWORD also works, but other processes can see it.
    """
    secret = ""
    if not no_password:
        if new_user_password is not None:
            secret = new_user_password
        elif ":" in name:
            name, _, secret = name.partition(":")
        else:
            secret = new_password(name, from_stdin=password_stdin or not interactive)
    if not name:
        raise click.UsageError("the user name must not be empty")
    show_lines(client.user_add(name, secret, no_password=no_password), f"User {name} created")


@user.command("delete")
@click.argument("name")
@dry_run_option
@client_command
def user_delete(client: Client, name: str, *, dry_run: bool) -> None:
    """Delete a user."""
    review_access_change(client, t.AuthUserDeleteRequest(name), dry_run=dry_run)
    if not dry_run:
        show_lines(client.user_delete(name), f"User {name} deleted")


@user.command("get")
@click.argument("name")
@click.option("--detail", is_flag=True, help="Also print each role's permissions.")
@client_command
def user_get(client: Client, name: str, *, detail: bool) -> None:
    """Print a user's roles."""
    response = client.user_get(name)
    if not detail or current_options().write_out != "simple":
        show_lines(response, f"User: {name}", " ".join(["Roles:", *response.roles]))
        return
    print(f"User: {name}")
    for role in response.roles:
        print()
        show_role(role, client.role_get(role))


@user.command("list")
@client_command
def user_list(client: Client) -> None:
    """List all users."""
    response = client.user_list()
    show_lines(response, *response.users)


@user.command("passwd")
@click.argument("name", required=False)
@_from_stdin
@_interactive
@client_command
def user_passwd(
    client: Client, name: str | None, *, password_stdin: bool, interactive: bool
) -> None:
    """Change a user's password, or without NAME your own.

    To change your own, you need your current password. Changing another user's requires the root
    role.
    """
    login = client.transport.login
    own, current = ("", "") if login is None else (login.name, login.password)
    has_session = False
    if isinstance(client, SessionClient) and client.session.has_password:
        own, has_session = client.session.user, True
    if name is None and not own:
        raise click.UsageError(
            "name a user, or log in with --user to change your own password; a token has none"
        )
    name = own if name is None else name
    # Root uses etcd's call, so that this also works with etcd.
    needs_current = bool(own) and name == own and not _is_root(client, own)
    if needs_current and has_session:
        current = parse_login(own, current_options().password)[1]
    if name == own and sys.stdin.isatty():
        # The prompt, which is etcdctl's, looks like the one for logging in.
        click.echo("Enter the new password.", err=True)
    secret = new_password(name, from_stdin=password_stdin or not interactive)
    response: t.AuthUserChangePasswordResponse | t.OwnPasswordResponse
    if needs_current:
        response = client.change_own_password(current, secret)
    else:
        response = client.user_change_password(name, secret)
    show_lines(response, "Password updated")
    if has_session and name == own:
        click.echo("This ended your session; run 'kvstore login' again.", err=True)


def _is_root(client: Client, name: str) -> bool:
    return not client.auth_status().enabled or ROOT in client.user_get(name).roles


@user.command("grant-role")
@click.argument("name")
@click.argument("role")
@client_command
def user_grant_role(client: Client, name: str, role: str) -> None:
    """Grant a role to a user."""
    show_lines(client.user_grant_role(name, role), f"Role {role} is granted to user {name}")


@user.command("revoke-role")
@click.argument("name")
@click.argument("role")
@dry_run_option
@client_command
def user_revoke_role(client: Client, name: str, role: str, *, dry_run: bool) -> None:
    """Revoke a role from a user."""
    review_access_change(client, t.AuthUserRevokeRoleRequest(name, role), dry_run=dry_run)
    if not dry_run:
        show_lines(client.user_revoke_role(name, role), f"Role {role} is revoked from user {name}")
