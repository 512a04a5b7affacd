"""The role that a service gets together with its credential."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from kvstore.changes.consequences import Reader, holders
from kvstore.changes.grants import Grants, check_grant, suggested_prefix
from kvstore.client import Client, prefix_end
from kvstore.client.lowlevel import run
from kvstore.client.settings.definitions import fetch_definition
from kvstore.errors import KvError, KvstoreError, UnknownOutcomeError
from kvstore.tools.errors import ToolError
from kvstore.types import Permission, PermissionType, TokenCreateResponse
from kvstore.types.definitions import HOST
from kvstore.util.quoting import command, escape_text, some_of


def with_services(
    client: Client, grants: Grants, services: Sequence[str], hosts: Sequence[str]
) -> Grants:
    """Add what the instances of some services need: to read their layers, and to register.

    Raises:
        ToolError: A layer has ``{host}``, and no option names the hosts that may be read.
        KvError: A service has no definition, or a name is invalid.
    """
    named = grants
    for name in services:
        definition = run(fetch_definition(client.transport, name))
        if layer := named.layer_without_host(definition, hosts):
            folder = layer.partition(HOST)[0].encode()
            raise ToolError(
                f"service {name} reads {layer}; name the instance's machine with --host, or "
                f"allow the values of all machines with {command('--read', folder)}"
            )
        grants = grants.with_service(name, definition, hosts)
    return grants


def create_token(client: Client, name: str, grants: Grants, ttl: int) -> TokenCreateResponse:
    """Create a token. For its prefixes, root creates a role, and a team's token has a private one.

    Raises:
        ToolError: See ``granted_roles``.
    """
    if _manages_roles(client):
        with granted_roles(client, name, grants) as roles:
            return client.token_create(name, roles, ttl)
    permissions = grants.permissions()
    for each in permissions:
        if b"*" in each.key:
            run(check_grant(client.transport.invoke, each, force="Python's 'token_create'"))
    return client.token_create(name, grants.roles, ttl, permissions=permissions)


def _manages_roles(client: Client) -> bool:
    caller = client.whoami()
    return caller.is_root or not caller.authentication


@contextmanager
def granted_roles(client: Client, name: str, grants: Grants) -> Iterator[list[str]]:
    """Yield the roles for a new credential, after creating the role ``name`` for any prefixes.

    An existing role is reused if it has exactly these permissions, so that a revoked token can be
    created again. It is replaced only if nobody has it, and the prefixes add a slash or remove a
    ``*``. A new role is deleted if the credential is rejected.

    Raises:
        ToolError: The role exists with other permissions.
        KvError: A prefix has a ``*`` that no key has.
    """
    permissions = grants.permissions()
    for each in permissions:
        run(check_grant(client.transport.invoke, each, force="'role grant-permission --force'"))
    roles = list(dict.fromkeys([*grants.roles, name] if permissions else grants.roles))
    if not permissions or _reuse_or_clear(client, name, permissions):
        yield roles
        return
    client.role_add(name)
    try:
        for each in permissions:
            kind = PermissionType(each.permType)
            client.role_grant_permission(name, kind, each.key, each.range_end)
        yield roles
    except KvstoreError as error:
        if not isinstance(error, UnknownOutcomeError):
            _delete_unused(client, name)
        raise


def _reuse_or_clear(client: Client, name: str, permissions: list[Permission]) -> bool:
    """Return whether the role can be reused. Otherwise, its name is free afterward."""
    if name == "root":
        raise ToolError("the role root has all permissions; choose another name")
    if name not in client.role_list().roles:
        return False
    stored, role = client.role_get(name).perm, command(name)
    if sorted(stored, key=lambda each: each.key) == permissions:
        return True
    if not _corrects(permissions, stored):
        raise ToolError(
            f"nothing was created: the role {role} already exists with other permissions; choose "
            f"another name, or check it with 'kvstore role get {role}' and pass only --role {role}"
        )
    reader = Reader.of(client.transport)
    labels = [f"user {escape_text(user)}" for user in run(holders.users_with(reader, name))]
    labels += [holder.label for holder in run(holders.services_with(reader, name))]
    if labels:
        raise ToolError(
            f"nothing was created: the role {role} has the uncorrected prefix, and is in use by "
            f"{some_of(labels)}; revoke that first, as with 'kvstore token revoke {role}', or "
            "choose another name"
        )
    client.role_delete(name)
    return False


def _corrects(permissions: list[Permission], stored: list[Permission]) -> bool:
    """Check whether the permissions differ only by an added slash, or a removed ``*``."""
    wanted = {(each.permType, each.key) for each in permissions if each.range_end}
    corrected = {
        (each.permType, each.key if each in permissions else suggested_prefix(each.key))
        for each in stored
        if each.range_end == prefix_end(each.key)
    }
    # The only other permission that ``Grants`` creates is for the key of a folder's name.
    return corrected == wanted and all(
        each.range_end == prefix_end(each.key)
        or (not each.range_end and (each.permType, each.key + b"/") in wanted)
        for each in stored
    )


def _delete_unused(client: Client, name: str) -> None:
    """Delete a new role, unless a concurrent run of the same command has given it to a token."""
    with suppress(KvError):
        if not any(name in token.roles for token in client.token_list().tokens):
            client.role_delete(name)
