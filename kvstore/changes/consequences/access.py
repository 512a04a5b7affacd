"""Warnings about who loses which access when users, roles, tokens or issuers change."""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences import holders
from kvstore.changes.consequences.holders import Holder
from kvstore.changes.consequences.reader import Reader, checked
from kvstore.changes.permissions import ROOT, describe_range
from kvstore.client.neighbors import find_neighbors
from kvstore.errors import ErrorKind, KvError
from kvstore.shared.timestamps import format_utc
from kvstore.store.auth.ranges import Coverage
from kvstore.types.teams import admin_prefixes, team_prefixes
from kvstore.util.quoting import command, escape_bytes, some_of

_KINDS: Final = {"read": t.PermissionType.READ, "write": t.PermissionType.WRITE}
_MISSING: Final = (ErrorKind.USER_NOT_FOUND, ErrorKind.ROLE_NOT_FOUND)


async def access_warnings(reader: Reader, action: t.Record) -> list[t.Notice]:
    """Return the warnings about an action. Nobody loses access while authentication is disabled."""
    notices = []
    if isinstance(action, t.AuthRoleGrantPermissionRequest) and action.perm is not None:
        notices += await checked(
            t.NoticeKind.NEIGHBOR,
            "the role's other permissions",
            _still_wider(reader, action.name, action.perm),
        )
    return notices + await checked(
        t.NoticeKind.ACCESS, "who loses access", _warnings(reader, action)
    )


async def _still_wider(reader: Reader, role: str, new: t.Permission) -> AsyncIterator[str]:
    """Warn if a folder is granted to a role that keeps its name as a prefix without the slash."""
    name = new.key.removesuffix(b"/")
    if (
        name == new.key
        or role not in (await reader.read(t.AuthRoleListRequest(), t.AuthRoleListResponse)).roles
    ):
        return
    for old in await holders.permissions_of(reader, role):
        if old.key == name and await find_neighbors(reader.send, old):
            arguments = command(role, "--prefix", name)
            yield (
                f"the role keeps the wider prefix '{escape_bytes(name)}'; "
                f"to remove it, run `kvstore role revoke-permission {arguments}`"
            )


async def _warnings(reader: Reader, action: t.Record) -> AsyncIterator[str]:
    if not (await reader.read(t.AuthStatusRequest(), t.AuthStatusResponse)).enabled:
        return
    if isinstance(action, t.TokenRevokeRequest):
        token = (await holders.tokens(reader)).get(action.name)
        if token is not None and (used_at := max(token.last_used_at, token.old_last_used_at)):
            yield f"{holders.token_holder(token).label} was last used at {format_utc(used_at)}"
        return
    # Like the action, this requires the root role.
    await reader.read(t.AuthUserListRequest(), t.AuthUserListResponse)
    if isinstance(action, t.AuthDisableRequest):
        yield "any client that can reach the cluster then has full access"
        async for warning in _lost_rollout_rules(reader):
            yield warning
        return
    labels_by_loss: dict[str, list[str]] = {}
    try:
        replaced = await _new_permissions(reader, action)
        for holder, kept in await _new_roles(reader, action, replaced):
            for loss in await _losses(reader, holder.roles, kept, replaced):
                labels_by_loss.setdefault(loss, []).append(holder.label)
        if isinstance(action, t.AuthRoleDeleteRequest):
            replaced = {action.role: []}
        async for label, loss in _team_token_losses(reader, replaced):
            labels_by_loss.setdefault(loss, []).append(label)
    except KvError as error:
        # The action reports a missing user or role itself.
        if not any(kind.matches(error) for kind in _MISSING):
            raise
    for loss, labels in labels_by_loss.items():
        yield f"{some_of(labels)} {'loses' if len(labels) == 1 else 'lose'} {loss}"


async def _team_token_losses(
    reader: Reader, replaced: Mapping[str, list[t.Permission]]
) -> AsyncIterator[tuple[str, str]]:
    """Yield the labels and losses of a team's tokens, which never exceed the team's role."""
    for role, after in replaced.items():
        before = await holders.permissions_of(reader, role)
        teams = team_prefixes(before)
        for token in (await holders.tokens(reader)).values() if teams else ():
            if token.team in teams:
                from_other_roles = _lost_permissions(token.permissions, before)
                for loss in _lost_permissions(token.permissions, after):
                    if loss not in from_other_roles:
                        yield holders.token_holder(token).label, loss


async def _lost_rollout_rules(reader: Reader) -> AsyncIterator[str]:
    policies = (await reader.read_extension(t.PolicyListRequest(), t.PolicyListResponse)).policies
    if names := [f"'{escape_bytes(each.prefix)}'" for each in policies if each.require_rollout]:
        yield f"any client can then remove or bypass the rollout requirement of {some_of(names)}"
    if names := [f"'{escape_bytes(each.prefix)}'" for each in policies if each.require_approval]:
        yield f"nobody can approve a rollout of {some_of(names)} until authentication is enabled"


async def _new_permissions(reader: Reader, action: t.Record) -> dict[str, list[t.Permission]]:
    """Return the new permissions of the role in which an action revokes or replaces one."""
    if isinstance(action, t.AuthRoleRevokePermissionRequest):
        role, keys, added = action.role, (action.key, action.range_end), []
    elif isinstance(action, t.AuthRoleGrantPermissionRequest) and action.perm is not None:
        role, keys, added = action.name, (action.perm.key, action.perm.range_end), [action.perm]
    else:
        return {}
    before = await holders.permissions_of(reader, role)
    others = [each for each in before if (each.key, each.range_end) != keys]
    return {role: [*others, *added]} if others != before else {}


async def _new_roles(
    reader: Reader, action: t.Record, replaced: Mapping[str, object]
) -> list[tuple[Holder, Sequence[str]]]:
    """Return the holders that an action concerns, each with the roles that it keeps."""
    match action:
        case t.AuthUserDeleteRequest(name) if name != ROOT:
            return [(await holders.user_holder(reader, name), [])]
        case t.AuthUserRevokeRoleRequest(name, role) if (name, role) != (ROOT, ROOT):
            return [_without(await holders.user_holder(reader, name), role)]
        case t.AuthRoleDeleteRequest(role) if role != ROOT:
            return [_without(holder, role) for holder in await _holders_of(reader, role)]
        case t.IssuerDeleteRequest(name):
            return await _remapped(reader, t.TrustedIssuer(name))
        case t.IssuerSetRequest(issuer) if issuer is not None:
            return await _remapped(reader, issuer)
    return [
        (holder, holder.roles) for role in replaced for holder in await _holders_of(reader, role)
    ]


async def _holders_of(reader: Reader, role: str) -> list[Holder]:
    users = [
        await holders.user_holder(reader, name) for name in await holders.users_with(reader, role)
    ]
    return [*users, *await holders.services_with(reader, role)]


def _without(holder: Holder, role: str) -> tuple[Holder, list[str]]:
    return holder, [other for other in holder.roles if other != role]


async def _remapped(reader: Reader, new: t.TrustedIssuer) -> list[tuple[Holder, Sequence[str]]]:
    old = (await holders.issuers(reader)).get(new.name, new)
    kept = dict(holders.mapping_holder(new.name, mapping) for mapping in new.mappings)
    before = [holders.mapping_holder(new.name, mapping) for mapping in old.mappings]
    return [
        (each, kept.get(each.label, [])) for each in before if kept.get(each.label) != each.roles
    ]


async def _losses(
    reader: Reader,
    roles: Sequence[str],
    kept_roles: Sequence[str],
    replaced: Mapping[str, list[t.Permission]],
) -> list[str]:
    """Describe each permission of ``roles`` that ``kept_roles`` do not cover afterward."""
    if ROOT in kept_roles:
        return []
    if ROOT in roles:
        return ["the root role, which grants full access"]
    kept = [
        permission
        for role in kept_roles
        for permission in replaced.get(role, await holders.permissions_of(reader, role))
    ]
    granted = [each for role in roles for each in await holders.permissions_of(reader, role)]
    return _lost_permissions(granted, kept)


def _lost_permissions(granted: Sequence[t.Permission], kept: Sequence[t.Permission]) -> list[str]:
    coverage = {
        name: Coverage((each.key, each.range_end) for each in kept if _grants(each, kind))
        for name, kind in _KINDS.items()
    }
    losses: dict[str, None] = {}
    administered = admin_prefixes(kept)
    for each in granted:
        kinds = [
            name
            for name, kind in _KINDS.items()
            if _grants(each, kind) and not coverage[name].covers(each.key, each.range_end)
        ]
        if each.admin and not each.key.startswith(administered):
            kinds = ["administer"]
        if kinds:
            keys = describe_range(each.key, each.range_end)
            losses[f"the permission to {' and '.join(kinds)} {keys}"] = None
    return list(losses)


def _grants(permission: t.Permission, kind: t.PermissionType) -> bool:
    return permission.permType in (kind, t.PermissionType.READWRITE)
