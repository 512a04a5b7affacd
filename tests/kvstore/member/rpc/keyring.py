"""Helpers for users, roles and tokens on an in-process cluster."""

import base64
from typing import TYPE_CHECKING, Any

from kvstore import types as t
from kvstore.member.rpc.context import CallContext

if TYPE_CHECKING:
    from tests.support.host import Host

READ = t.PermissionType.READ
WRITE = t.PermissionType.WRITE
READWRITE = t.PermissionType.READWRITE


def password_of(name: str) -> str:
    """Return a distinctive password, since tests search logs and disks for it."""
    return f"sesame-of-{name}"


async def add_user(
    host: Host, name: str, *permissions: tuple[t.PermissionType, bytes, bytes], **options: Any
) -> None:
    """Add a user with a role of the same name that has these permissions."""
    request = t.AuthUserAddRequest(name, password_of(name))
    await host.call("user_add", request, **options)
    await host.call("role_add", t.AuthRoleAddRequest(name), **options)
    for kind, key, range_end in permissions:
        grant = t.AuthRoleGrantPermissionRequest(name, t.Permission(kind, key, range_end))
        await host.call("role_grant_permission", grant, **options)
    await host.call("user_grant_role", t.AuthUserGrantRoleRequest(name, name), **options)


async def enable(host: Host) -> CallContext:
    """Add root, enable authentication and log in as root."""
    await host.call("user_add", t.AuthUserAddRequest("root", password_of("root")))
    await host.call("user_grant_role", t.AuthUserGrantRoleRequest("root", "root"))
    await host.call("auth_enable", t.AuthEnableRequest())
    return await log_in(host, "root")


async def log_in(host: Host, name: str) -> CallContext:
    """Log in with the password set by ``add_user``."""
    response: t.AuthenticateResponse = await host.call(
        "authenticate", t.AuthenticateRequest(name, password_of(name))
    )
    return CallContext(token=response.token)


def basic(name: str, password: str) -> CallContext:
    return CallContext("Basic " + base64.b64encode(f"{name}:{password}".encode()).decode())
