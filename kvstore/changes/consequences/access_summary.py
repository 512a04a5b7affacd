"""Summaries of changes to users, roles, tokens and issuers, for ``--dry-run`` and the console."""

from collections.abc import Iterable

from kvstore import types as t
from kvstore.changes.consequences import holders
from kvstore.changes.consequences.reader import Reader
from kvstore.changes.permissions import ROOT, describe_permission, describe_range
from kvstore.errors import ErrorKind
from kvstore.util.quoting import escape_text


async def access_summary(reader: Reader, action: object) -> list[str]:
    """Return lines that begin with "would"; none for an action of another kind.

    Raises:
        KvError: The action would fail with this error.
    """
    match action:
        case t.AuthUserDeleteRequest(name):
            user = await holders.user_holder(reader, name)
            await _protect_root(reader, name)
            return [f"would delete {user.label}, who {_has(user.roles)}"]
        case t.AuthUserRevokeRoleRequest(name, role):
            return await _role_revocation(reader, name, role)
        case t.AuthRoleDeleteRequest(role):
            await holders.permissions_of(reader, role)
            await _protect_root(reader, role)
            return await _with_holders(reader, f"would delete role {escape_text(role)}", role)
        case t.AuthRoleRevokePermissionRequest(role, key, range_end):
            granted = await holders.permissions_of(reader, role)
            if not any((key, range_end) == (each.key, each.range_end) for each in granted):
                raise ErrorKind.PERMISSION_NOT_GRANTED.error()
            keys = describe_range(key, range_end)
            line = f"would revoke access to {keys} from role {escape_text(role)}"
            return await _with_holders(reader, line, role)
        case t.TokenRevokeRequest(name):
            token = (await holders.tokens(reader)).get(name)
            if token is None:
                raise ErrorKind.TOKEN_NOT_FOUND.error()
            access = _has(token.roles)
            if token.permissions and not token.roles:
                access = f"may {', '.join(map(describe_permission, token.permissions))}"
            return [f"would revoke token {escape_text(name)}, which {access}"]
        case t.IssuerDeleteRequest(name):
            issuer = (await holders.issuers(reader)).get(name)
            if issuer is None:
                raise ErrorKind.ISSUER_NOT_FOUND.error()
            mappings = [holders.mapping_holder(name, mapping) for mapping in issuer.mappings]
            return [f"would delete issuer {escape_text(name)}", *_affected(mappings)]
    return []


async def _role_revocation(reader: Reader, name: str, role: str) -> list[str]:
    if role == ROOT:
        await _protect_root(reader, name)
    user = await holders.user_holder(reader, name)
    if role not in user.roles:
        raise ErrorKind.ROLE_NOT_GRANTED.error()
    remaining = _names(other for other in user.roles if other != role) or "no role"
    return [f"would revoke role {escape_text(role)} from {user.label}, who keeps {remaining}"]


async def _with_holders(reader: Reader, line: str, role: str) -> list[str]:
    users = await holders.users_with(reader, role)
    have = f"{_names(users)} {'has' if len(users) == 1 else 'have'}" if users else "no user has"
    return [f"{line}, which {have}", *_affected(await holders.services_with(reader, role))]


def _affected(services: Iterable[holders.Holder]) -> list[str]:
    return [f"would affect {holder.label}" for holder in services]


async def _protect_root(reader: Reader, name: str) -> None:
    """Reject the removal of root while authentication is enabled."""
    if name == ROOT and (await reader.read(t.AuthStatusRequest(), t.AuthStatusResponse)).enabled:
        raise ErrorKind.INVALID_AUTH_MANAGEMENT.error()


def _has(roles: list[str]) -> str:
    return f"has the roles {_names(roles)}" if roles else "has no role"


def _names(names: Iterable[str]) -> str:
    return ", ".join(map(escape_text, names))
