"""The checks of the roles and mappings that will permit less."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from kvstore import types as t
from kvstore.client import Client, prefix_end
from kvstore.routes.ownership.routes import unregistrable_targets
from kvstore.routes.ownership.writer import Writer
from kvstore.shared.issuers.public_issuers import customer_claims, void_mappings
from kvstore.store.auth.ranges import Coverage
from kvstore.store.auth.store import ROOT
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Affected, Result, shell_word
from kvstore.types.prefixes import ROUTES, ROUTES_TEXT, SERVICES_TEXT
from kvstore.util.quoting import counted, escape_text, noun_with_names

_ALL_ROUTES: Final = ROUTES, prefix_end(ROUTES)


def route_writers(cluster: Cluster) -> Iterator[Result]:
    """Find the roles whose holders may write a route, but not register its services."""
    client = cluster.client
    if not client.auth_status().enabled:
        return
    grants = {role: client.role_get(role).perm for role in client.role_list().roles}
    areas = {role: _writable(each).within(_ALL_ROUTES) for role, each in grants.items()}
    if not any(areas.values()):
        return
    routes = cluster.table.routes.by_name
    names = sorted(routes, key=str.encode)
    keys = [(ROUTES_TEXT + name).encode() for name in names]
    missing: dict[str, dict[str, list[str]]] = {}
    for roles in _held_together(client):
        write = _writable(*grants.get(role, ()) for role in roles)
        if ROOT in roles or write.covers(*_ALL_ROUTES):
            continue
        for role in roles:
            for low, high in areas.get(role, ()):
                for name in names[bisect_left(keys, low) : bisect_left(keys, high or b"\xff")]:
                    for service in unregistrable_targets(Writer(write.covers), routes[name]):
                        missing.setdefault(role, {}).setdefault(service, []).append(name)
    for role, services in sorted(missing.items()):
        yield _route_writer(role, services, grants[role])


def _writable(grants: Iterable[t.Permission]) -> Coverage:
    return Coverage((it.key, it.range_end) for it in grants if it.permType != t.PermissionType.READ)


def _held_together(client: Client) -> list[tuple[str, ...]]:
    """Return the distinct sets of roles that a user, a token or a mapping has."""
    held = [client.user_get(name).roles for name in client.user_list().users]
    held += [token.roles for token in client.token_list().tokens]
    held += [each.roles for issuer in client.issuer_list().issuers for each in issuer.mappings]
    return sorted({tuple(sorted(roles)) for roles in held})


def _route_writer(
    role: str, routes_by_service: Mapping[str, list[str]], grants: Sequence[t.Permission]
) -> Affected:
    services = sorted(routes_by_service)
    routes = sorted({*names for names in routes_by_service.values()})
    granted, commands = {each.key for each in grants}, []
    for service in services:
        prefix = f"{SERVICES_TEXT}{service}/"
        # A grant replaces the one for the same range.
        access = "readwrite" if prefix.encode() in granted else "write"
        commands.append(
            f"kvstore role grant-permission {shell_word(role)} {access} --prefix "
            f"{shell_word(prefix)}"
        )
    return Affected(
        escape_text(role),
        f"The role's holders will be unable to change {noun_with_names('route', routes)}, because "
        f"they may not register {escape_text(noun_with_names('service', services))}.",
        "If those services are theirs, let them register instances; otherwise accept this, and "
        "leave the routes to root",
        " && ".join(commands),
    )


def void_issuer_mappings(cluster: Cluster) -> Iterator[Result]:
    """Find the public issuers whose mappings will grant nothing."""
    for issuer in cluster.client.issuer_list().issuers:
        if not (mappings := void_mappings(issuer)):
            continue
        # The last one names the whole organization, so one value fits all mappings.
        claim = customer_claims(issuer.issuer).split()[-1]
        yield Affected(
            escape_text(issuer.name),
            f"{counted(len(mappings), 'mapping')} will grant nothing, because any customer of "
            f"{issuer.issuer} can meet the conditions.",
            f"Set the variable OWNER to your {claim}, and add that claim",
            " && ".join(_narrowing(issuer.name, mapping, claim) for mapping in mappings),
        )


def _narrowing(issuer: str, mapping: t.RoleMapping, claim: str) -> str:
    """Return the commands that replace a mapping with one that also requires a claim."""
    name = shell_word(issuer)
    subject = [f"--subject {shell_word(mapping.subject)}"] if mapping.subject else []
    claims = [
        (it.name, f"--claim {shell_word(f'{it.name}={it.pattern}')}") for it in mapping.claims
    ]
    old = [*subject, *(option for _, option in claims)]
    new = [*subject, *(option for each, option in claims if each != claim)]
    # With an unset variable, the shell stops before the old mapping is removed.
    new.append(f'--claim {claim}="${{OWNER:?}}"')
    new += [f"--role {shell_word(role)}" for role in mapping.roles]
    return (
        f"kvstore issuer map {name} {' '.join(new)} && kvstore issuer unmap {name} {' '.join(old)}"
    )
