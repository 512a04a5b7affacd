"""The callers that a new rule denies, although a route on another host explicitly allows them.

A rule holds on every way to its service. Publishing ``/payments/*`` to a partner therefore also
restricts that path for the services that call it by name.
"""

from collections.abc import Iterator
from itertools import islice

from kvstore.routes.parsing.route_parser import ANYONE, allow_text
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.entrances import Entrances
from kvstore.routes.reach.openings import SAMPLES_MAX
from kvstore.routes.reach.prober import Access
from kvstore.routes.reach.samples import Sample
from kvstore.routes.table.access import Scope
from kvstore.routes.table.addresses import Addresses
from kvstore.routes.table.policy import Allow, Rules
from kvstore.routes.table.routes import GatewayRoute


def find_cutoffs(change: RouteChange) -> tuple[list[str], bool]:
    """Describe each pair of a new rule and such a route. Return also whether the search ended."""
    samples = _samples(change)
    cutoffs: dict[tuple[str, str], str] = {}
    for sample in islice(samples, SAMPLES_MAX):
        old, new = change.before.access(sample), change.after.access(sample)
        if not (old and new and old.route and old.services & new.services):
            continue
        own = change.before.routes[old.route]
        allowing = own if own.has_allow else change.before.routes.get(old.enclosing)
        if allowing is None:
            continue
        known = {(name, type(allow)) for name, allow in old.rules}
        for name, allow in new.rules:
            # To edit a rule that already holds is to name who loses access.
            is_new = name in change.new and name != allowing.name
            is_new = is_new and (name, type(allow)) not in known
            if not is_new or (name, allowing.name) in cutoffs or not old.exceeds(allow):
                continue
            if not _has_same_host(change, change.new[name], allowing, sample):
                cutoffs[name, allowing.name] = (
                    f"the allow of route {name} also holds for {sample}, so it denies "
                    f"{old.callers}, which route {allowing.name} allows; "
                    f"{_advice(change.new[name], allow, old)}"
                )
    return list(cutoffs.values()), next(samples, None) is None


def _samples(change: RouteChange) -> Iterator[Sample]:
    scopes: dict[str, dict[Scope, None]] = {}
    for route in change.new.values():
        for service in sorted(route.services) if route.rules else ():
            scopes.setdefault(service, {})[Scope.of(route)] = None
    for service, own in scopes.items():
        entrances = Entrances(change.before.table, service)
        for scope in own:
            for entrance in entrances.forwarding(scope):
                yield from entrance.requests_in(scope, change.before.depth)


def _has_same_host(
    change: RouteChange, rule: GatewayRoute, allowing: GatewayRoute, sample: Sample
) -> bool:
    if allowing.is_by_name:
        names = change.after.table.services.hosts_of(allowing.targets[0].service)
        return rule.is_by_name or any(host in rule.conditions.hosts for host in names)
    if rule.is_by_name:
        return False
    if not rule.conditions.hosts:
        return not allowing.conditions.hosts
    return rule.conditions.host_rank(sample.host) is not None


def _advice(route: GatewayRoute, allow: Allow, old: Access) -> str:
    """Say how to keep the callers, without admitting any whom the old rules deny."""
    narrow = f"limit route {route.name} to paths that they do not call"
    needed = next((it for _, it in old.rules if isinstance(it, Rules)), None)
    if not old.rules:
        return f"to keep them, first give those requests a route with 'allow: {ANYONE}'"
    if isinstance(allow, Addresses):
        return (
            f"to keep them, {narrow}, or add their networks to the addresses of route {route.name} "
            "and force the change, because this check cannot know where they connect from"
        )
    if needed is None:
        return f"to keep them, {narrow}, or give them credentials and force the change"
    both = Rules(allow.consumers | needed.consumers, allow.groups | needed.groups)
    return f"to keep them, write '{allow_text(both, route.addresses)}' in route {route.name}"
