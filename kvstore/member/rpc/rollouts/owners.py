"""The service and the team that a member confirms for a report, which decide its group."""

from kvstore import types as t
from kvstore.store.auth.authorize import write_coverage
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.store import AuthStore
from kvstore.types.prefixes import SERVICES_TEXT
lazy from kvstore.changes.layout import TOP_FOLDERS


def registration_key(named: str, instance: str) -> str:
    """Return the key for a report's ``SERVICE/INSTANCE``, or for ``SERVICE`` and its own name."""
    service, _, name = named.partition("/")
    return f"{SERVICES_TEXT}{service}/{name or instance}"


def owner_of(
    auth: AuthStore, identity: Identity, report: t.InstanceReport, named: str
) -> t.InstanceOwner:
    """Return the owner of an instance that names a registration, or none.

    Read permission is not enough: it would let anyone hold a service's turns, or be its canary.
    """
    key = registration_key(named, report.name).encode()
    may_register = named and write_coverage(auth, identity).covers(key)
    service = named.partition("/")[0] if may_register else ""
    return t.InstanceOwner(service, _team_of(auth, identity, report.prefixes))


def _team_of(auth: AuthStore, identity: Identity, prefixes: list[bytes]) -> str:
    """Return the reporter's team. If it has none or several, the instance's layers decide."""
    if not auth.teams():
        return ""
    named_team = auth.team_of(identity.name)
    own_teams = (named_team,) if named_team else auth.access(identity.user).teams
    for prefix in prefixes:
        if prefix.startswith(TOP_FOLDERS):
            team = auth.team_of(prefix.partition(b"/")[2].decode())
            if team and (team in own_teams or not own_teams):
                return team
    return own_teams[0] if own_teams else ""
