"""Onboarding: the role and the policies with which a team runs its own services.

Team ``shop`` owns the names that start with ``shop.``. Onboarding takes several calls, and grants
``services/shop.`` last. A role that has this permission is therefore complete, and a repeated run
leaves its permissions and policies as root has adjusted them. Without it, the run is resumed.
An upgrade gives a team of an earlier release what it lacks, and stores its limits last.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from kvstore import types as t
from kvstore.changes.permissions import check_root
from kvstore.client import Client, prefix_end
from kvstore.tools.errors import ToolError
from kvstore.types import calls
from kvstore.types.definitions import DEFINITIONS
from kvstore.types.prefixes import GATEWAYS, ROUTES, SERVICES
from kvstore.types.teams import (
    DEFAULT_LIMITS,
    OWNED_FOLDERS,
    admin_permission,
    admin_prefixes,
    limits_key,
    team_prefixes,
)
from kvstore.util.quoting import command, escape_bytes, escape_text

QUOTA_BYTES: Final = 10_000_000
"""The default quota of each of a team's prefixes, except that of its registrations.

It is well below the 100 MB that ``init`` recommends for all of ``config/``, which teams share.
"""
GROUPS_CLAIM: Final = "groups"

_NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
"""A DNS label, because service names are host names. Without dots, no team's prefix has another."""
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
    return [folder + team.encode() + b"." for folder in OWNED_FOLDERS]


def team_permissions(team: str) -> list[t.Permission]:
    """Return the permissions of a new team's role, in the order in which they are granted."""
    reads = [t.Permission(t.PermissionType.READ, each, prefix_end(each)) for each in _SHARED]
    return reads + list(map(admin_permission, owned_prefixes(team)))


def team_policies(team: str, quota_bytes: int = QUOTA_BYTES) -> list[t.Policy]:
    """Return a new team's policies. They have no schema, which the team could not replace."""
    config, secrets, *documents, _ = owned_prefixes(team)
    return [
        t.Policy(config, quota_bytes=quota_bytes),
        t.Policy(secrets, quota_bytes=quota_bytes, secret=True),
        *(t.Policy(each, quota_bytes=QUOTA_BYTES) for each in documents),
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
    limits: Mapping[str, int] = frozendict(),
    upgrade: bool = False,
) -> bool:
    """Onboard a team, and return whether it is new. An existing one gets only what is given.

    Args:
        client: A client with the root role.
        team: The team's name, without the dot.
        leads: Existing users who get the team's role.
        groups: Groups whose members get the role.
        quota_bytes: Replaces the quota of the configuration and of the secrets; 0 for none.
        limits: Replaces some of its ``TeamLimits``.
        upgrade: Whether an existing team gets the quotas, limits and grants that are new.

    Raises:
        ToolError: See ``check_team``. Nothing was changed.
    """
    is_new, role = not check_team(client, team, groups), role_of(team)
    for lead in leads:
        client.user_get(lead)
    config, secrets, *documents = team_policies(team)
    for policy in (config, secrets):
        if is_new:
            _add_rules(client, policy)
        if quota_bytes is not None:
            client.policy_update(policy.prefix, quota_bytes=quota_bytes)
    for policy in documents if is_new or upgrade else ():
        _add_rules(client, policy)
    if upgrade and not is_new:
        _add_grants(client, team)
    stored = stored_limits(client, team)
    wanted = {**(asdict(DEFAULT_LIMITS) if is_new or upgrade else {}), **stored, **limits}
    if wanted != stored:
        client.put(limits_key(f"{team}."), msgspec.json.encode(wanted))
    if is_new:
        if role not in client.role_list().roles:
            client.role_add(role)
        for permission in team_permissions(team):
            grant = t.AuthRoleGrantPermissionRequest(role, permission)
            client.call(calls.ROLE_GRANT_PERMISSION, grant)
    for lead in leads:
        if role not in client.user_get(lead).roles:
            client.user_grant_role(lead, role)
    for group in groups:
        _map_group(client, group, role)
    return is_new


def stored_limits(client: Client, team: str) -> dict[str, int]:
    """Return the limits that are set for a team. Members ignore an invalid record, too."""
    records = client.get(limits_key(f"{team}.")).kvs
    try:
        return msgspec.json.decode(records[0].value, type=dict[str, int]) if records else {}
    except msgspec.DecodeError:
        return {}


def is_upgraded(client: Client, team: str) -> bool:
    """Return whether a team was created or upgraded by this release."""
    return stored_limits(client, team).keys() >= asdict(DEFAULT_LIMITS).keys()


def _add_grants(client: Client, team: str) -> None:
    """Grant the definitions and all services, except where root has decided the team's access."""
    role, definitions = role_of(team), DEFINITIONS + team.encode() + b"."
    granted = [each.key for each in client.role_get(role).perm]
    missing = []
    if not any(each.startswith(definitions) for each in granted):
        missing.append(admin_permission(definitions))
    if SERVICES not in granted:
        missing.append(t.Permission(t.PermissionType.READ, SERVICES, prefix_end(SERVICES)))
    for permission in missing:
        client.call(calls.ROLE_GRANT_PERMISSION, t.AuthRoleGrantPermissionRequest(role, permission))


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
