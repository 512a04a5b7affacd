"""The ``kvstore role`` commands."""

import click

from kvstore.changes.grants import check_grant
from kvstore.changes.permissions import describe_range
from kvstore.cli.common.consequences import print_warnings, warn_about
from kvstore.cli.common.dry_run import dry_run_option, review_access_change
from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import is_interactive, show, show_lines, write_line
from kvstore.cli.common.param_types import encoded, key_range, range_options
from kvstore.client import Client, prefix_end
from kvstore.client.lowlevel import run
from kvstore.errors import ErrorKind, KvError
from kvstore.types import (
    OPEN_END,
    AuthRoleDeleteRequest,
    AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
    Permission,
    PermissionType,
)


@click.group(cls=ClientGroup)
def role() -> None:
    """Manage roles and their permissions.

    A role grants access to key ranges. The root role has all permissions.
    """


@role.command("add")
@click.argument("name")
@client_command
def role_add(client: Client, name: str) -> None:
    """Create a role with no permissions."""
    response = client.role_add(name)
    show_lines(response, f"Role {name} created")


@role.command("delete")
@click.argument("name")
@dry_run_option
@client_command
def role_delete(client: Client, name: str, *, dry_run: bool) -> None:
    """Delete a role, and revoke it from all users, tokens and issuer mappings."""
    review_access_change(client, AuthRoleDeleteRequest(name), dry_run=dry_run)
    if not dry_run:
        show_lines(client.role_delete(name), f"Role {name} deleted")


@role.command("get")
@click.argument("name")
@client_command
def role_get(client: Client, name: str) -> None:
    """Print a role's permissions."""
    response = client.role_get(name)
    show(response, lambda: show_role(name, response))


@role.command("list")
@client_command
def role_list(client: Client) -> None:
    """List all roles."""
    response = client.role_list()
    show_lines(response, *response.roles)


@role.command("grant-permission")
@click.argument("name")
@click.argument(
    "kind", type=click.Choice(["read", "write", "readwrite", "admin"], case_sensitive=False)
)
@click.argument("key")
@click.argument("range_end", required=False)
@range_options
@click.option("--force", is_flag=True, help="Accept a prefix that has neighbors, or a literal *.")
@client_command
def grant_permission(
    client: Client,
    name: str,
    kind: str,
    key: str,
    range_end: str | None,
    *,
    prefix: bool,
    from_key: bool,
    force: bool,
) -> None:
    """Grant a role access to a key or a range of keys.

    On a prefix, admin is readwrite plus the management of policies and tokens.
    """
    start, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
    is_admin = kind == "admin"
    if is_admin and end != prefix_end(start):
        raise click.UsageError("admin applies to a prefix that is not empty: add --prefix")
    access = PermissionType.READWRITE if is_admin else PermissionType[kind.upper()]
    permission = Permission(access, start, end, is_admin)
    if not force:
        run(check_grant(client.transport.invoke, permission, force="--force"))
    # This replaces any permission for the same keys.
    warn_about(client.transport, AuthRoleGrantPermissionRequest(name, permission))
    try:
        if is_admin:
            response = client.role_grant_admin(name, start)
        else:
            response = client.role_grant_permission(name, access, start, end)
    except KvError as error:
        if ErrorKind.INVALID_AUTH_MANAGEMENT.matches(error):
            error.hint = "the range is empty: give a key, and a range end that sorts after it"
        raise
    if range_end and is_interactive():
        print_warnings([f"two keys are a range: the role may access {describe_range(start, end)}"])
    show_lines(response, f"Role {name} updated")


@role.command("revoke-permission")
@click.argument("name")
@click.argument("key")
@click.argument("range_end", required=False)
@range_options
@dry_run_option
@client_command
def revoke_permission(
    client: Client,
    name: str,
    key: str,
    range_end: str | None,
    *,
    prefix: bool,
    from_key: bool,
    dry_run: bool,
) -> None:
    """Revoke a permission from a role.

    Specify the key or range exactly as it was granted.
    """
    start, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
    review_access_change(client, AuthRoleRevokePermissionRequest(name, start, end), dry_run=dry_run)
    if dry_run:
        return
    response = client.role_revoke_permission(name, start, end)
    subject = b"range " + _range_text(start, end) if end else b"key " + start
    parts = (b"Permission of ", subject, b" is revoked from role ", encoded(name))
    show(response, lambda: write_line(*parts))


def show_role(name: str, response: AuthRoleGetResponse) -> None:
    """Print a role's read, write and admin permissions."""
    write_line(b"Role ", encoded(name))
    for title, kind in ((b"KV Read:", PermissionType.READ), (b"KV Write:", PermissionType.WRITE)):
        write_line(title)
        for permission in response.perm:
            if permission.permType in (kind, PermissionType.READWRITE):
                write_line(b"\t", _permission_text(permission))
    if administered := [permission for permission in response.perm if permission.admin]:
        write_line(b"Admin:")
        for permission in administered:
            write_line(b"\t", _permission_text(permission))


def _permission_text(permission: Permission) -> bytes:
    key, end = permission.key, permission.range_end
    if not end:
        return key
    is_prefix = bool(key) and end != OPEN_END and prefix_end(key) == end
    return _range_text(key, end) + (b" (prefix " + key + b")" if is_prefix else b"")


def _range_text(key: bytes, end: bytes) -> bytes:
    return b"[" + key + b", " + (b"<open ended>" if end == OPEN_END else end + b")")
