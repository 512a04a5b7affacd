"""Onboarding: the role and the policies with which a team runs its own services.

Team ``shop`` owns the names that start with ``shop.``. Onboarding takes several calls, and grants
``services/shop.`` last. A role that has this permission is therefore complete, and a repeated run
leaves its permissions and policies as root has adjusted them. Without it, the run is resumed.
A role that is older than service definitions has no permission on them, and gets that one.
"""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.permissions import check_root
from kvstore.client import Client, prefix_end
from kvstore.tools.errors import ToolError
from kvstore.types import calls
from kvstore.types.definitions import DEFINITIONS
from kvstore.types.prefixes import CONSUMERS, GATEWAYS, ROUTES, SERVICES
from kvstore.types.teams import admin_permission, admin_prefixes, team_prefixes
from kvstore.util.quoting import command, escape_bytes, escape_text

QUOTA_BYTES: Final = 10_000_000
"""The default quota of a team's configuration, and of its secrets.

It is well below the 100 MB that ``init`` recommends for all of ``config/``, which teams share.
"""
GROUPS_CLAIM: Final = "groups"

_NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
"""A DNS label, because service names are host names. Without dots, no team's prefix has another."""
_OWNED: Final = (b"config/", b"secrets/", ROUTES, CONSUMERS, DEFINITIONS, SERVICES)
_SHARED: Final = (b"config/base/", ROUTES, GATEWAYS, SERVICES)
_ADMIN_FORMAT: Final = 9


class Group(NamedTuple):
    """A single sign-on group: a value of the ``groups`` claim in a trusted issuer's JWTs."""

    issuer: str
    name: str


def role_of(team: str) -> str:
    """Return the name of a team's role."""
    return f"team-{team}"


def owned_prefixes(team: str) -> list[bytes]:
    """Return the prefixes that a team administers, from its configuration to its services."""
    return [folder + team.encode() + b"." for folder in _OWNED]


def team_permissions(team: str) -> list[t.Permission]:
    """Return the permissions of a new team's role, in the order in which they are granted."""
    reads = [t.Permission(t.PermissionType.READ, each, prefix_end(each)) for each in _SHARED]
    return reads + list(map(admin_permission, owned_prefixes(team)))


def team_policies(team: str, quota_bytes: int = QUOTA_BYTES) -> list[t.Policy]:
    """Return a new team's policies. They have no schema, which the team could not replace."""
    config, secrets, *_ = owned_prefixes(team)
    return [
        t.Policy(config, quota_bytes=quota_bytes),
        t.Policy(secrets, quota_bytes=quota_bytes, secret=True),
    ]


def check_team(client: Client, team: str, groups: Sequence[Group] = ()) -> bool:
    """Check that a team can be onboarded, and return whether it has been.

    Raises:
        ToolError: The name, a group, an existing role or the cluster's state format prevents it.
        KvError: The caller is not root.
    """
    if not _NAME.fullmatch(team):
        raise ToolError(
            f"invalid team name '{escape_text(team)}'; use up to 63 lowercase letters, digits and "
            "inner hyphens, as in 'shop'"
        )
    check_root(client)
    if client.call(calls.UPGRADE, t.UpgradeRequest()).state_format < _ADMIN_FORMAT:
        raise ToolError(
            f"teams need state format {_ADMIN_FORMAT}; upgrade all members, and run "
            "'kvstore upgrade finalize'"
        )
    issuers = {each.name for each in client.issuer_list().issuers}
    for group in groups:
        if group.issuer not in issuers:
            raise ToolError(
                f"issuer {escape_text(group.issuer)} not found; see 'kvstore issuer list'"
            )
    roles = {role: client.role_get(role).perm for role in client.role_list().roles}
    stored, wanted = roles.pop(role_of(team), []), team_permissions(team)
    if wanted[-1] in stored:
        return True
    if any(each not in wanted for each in stored):
        raise ToolError(
            f"the role {role_of(team)} already exists with other permissions; check it with "
            f"'kvstore role get {command(role_of(team))}', and delete it or choose another name"
        )
    for role, permissions in roles.items():
        _check_separate(team, role, permissions)
    return False


def _check_separate(team: str, role: str, permissions: Sequence[t.Permission]) -> None:
    """Reject a team whose prefixes overlap those of another team's role."""
    for other in admin_prefixes(permissions) if team_prefixes(permissions) else ():
        for own in owned_prefixes(team):
            if own.startswith(other) or other.startswith(own):
                raise ToolError(
                    f"teams cannot overlap: team {team} would own {escape_bytes(own)}, but the "
                    f"role {command(role)} administers {escape_bytes(other)}; "
                    "revoke that permission, or choose another name"
                )


def add_team(
    client: Client,
    team: str,
    *,
    leads: Sequence[str] = (),
    groups: Sequence[Group] = (),
    quota_bytes: int | None = None,
) -> bool:
    """Onboard a team, and return whether it is new. An existing one gets only what is given.

    Args:
        client: A client with the root role.
        team: The team's name, without the dot.
        leads: Existing users who get the team's role.
        groups: Groups whose members get the role.
        quota_bytes: Replaces the quota of the configuration and of the secrets; 0 for none.

    Raises:
        ToolError: See ``check_team``. Nothing was changed.
    """
    is_new, role = not check_team(client, team, groups), role_of(team)
    for lead in leads:
        client.user_get(lead)
    for policy in team_policies(team):
        if is_new:
            _add_rules(client, policy)
        if quota_bytes is not None:
            client.policy_update(policy.prefix, quota_bytes=quota_bytes)
    if is_new:
        if role not in client.role_list().roles:
            client.role_add(role)
        for permission in team_permissions(team):
            grant = t.AuthRoleGrantPermissionRequest(role, permission)
            client.call(calls.ROLE_GRANT_PERMISSION, grant)
    else:
        _grant_definitions(client, team)
    for lead in leads:
        if role not in client.user_get(lead).roles:
            client.user_grant_role(lead, role)
    for group in groups:
        _map_group(client, group, role)
    return is_new


def _grant_definitions(client: Client, team: str) -> None:
    """Give an existing team its definitions, unless root has decided its access to any of them."""
    role, prefix = role_of(team), DEFINITIONS + team.encode() + b"."
    if not any(each.key.startswith(prefix) for each in client.role_get(role).perm):
        grant = t.AuthRoleGrantPermissionRequest(role, admin_permission(prefix))
        client.call(calls.ROLE_GRANT_PERMISSION, grant)


def _add_rules(client: Client, policy: t.Policy) -> None:
    """Set a policy, but keep a quota that its prefix already has."""
    stored = client.policy_list(policy.prefix, exact=True).policies
    has_quota = any(each.quota_bytes for each in stored)
    client.policy_set(replace(policy, quota_bytes=0) if has_quota else policy)


def _map_group(client: Client, group: Group, role: str) -> None:
    """Add a role to a group's mapping. Any change ends the issuer's sessions, so it may be none."""
    issuer = next(each for each in client.issuer_list().issuers if each.name == group.issuer)
    claims = [t.ClaimMatch(GROUPS_CLAIM, group.name)]
    same = [each for each in issuer.mappings if (each.subject, each.claims) == ("", claims)]
    roles = {*mapping.roles for mapping in same}
    if role not in roles:
        others = [each for each in issuer.mappings if each not in same]
        mapping = t.RoleMapping("", claims, sorted({*roles, role}))
        client.issuer_set(replace(issuer, mappings=[*others, mapping]))
