"""The intended effects of a change to the routes, with one line for each route."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.inheritance import SOURCES_MAX, InheritanceSearch, whole_rules
from kvstore.routes.reach.prober import Access
from kvstore.routes.reach.samples import Sample, common_requests, entrances_of
from kvstore.routes.table.routes import GatewayRoute
from kvstore.util.quoting import counted, noun_with_names

EFFECTS_MAX: Final = 3
"""The maximum number of paths to describe for a route that inherits rules."""


def plan_lines(change: RouteChange) -> Iterator[str]:
    """Yield who can call each changed route, and who loses access through an inherited rule."""
    suffix = change.before.table.services.suffix
    routes = change.before.routes.values()
    public = {*route.used_services for route in routes if route.is_public(suffix)}
    for name in change.names:
        old, new = change.old.get(name), change.new.get(name)
        clauses = list(dict.fromkeys(_effects(change, old, new)))
        if new and new.is_public(suffix) and (published := sorted(new.used_services - public)):
            callers = "the consumers that it allows" if new.policy.rules else "any client"
            if new.addresses and not new.policy.rules:
                callers = "the addresses that it allows"
            if not new.has_allow and any(whole_rules(change.after, new)):
                callers = "the consumers that pass its inherited rules"
            clauses += [
                f"makes service {service} public: {callers} can reach it on --listen-public"
                for service in published
            ]
            clauses[-1] += "; for calls between services only, use by_name: true"
        if new and new.respond:
            # The other effects hold once the route forwards.
            clauses = [f"responds with {new.respond.status} itself, and forwards nothing"]
        elif new and old and old.respond:
            clauses.insert(0, f"no longer responds with {old.respond.status} itself")
        if clauses:
            yield f"{change.subject(name)} {'; it '.join(clauses)}"
    yield from _new_inheritances(change)


def takes_requests(change: RouteChange, route: GatewayRoute) -> bool:
    """Return whether a written route gets requests that went to another service before."""
    conditions = entrances_of(change.after.table.services, route)[0].conditions
    for sample in common_requests(conditions, conditions, change.after.depth):
        before, after = change.before.access(sample), change.after.access(sample)
        if before and after and after.route == route.name and before.services - route.services:
            return True
    return False


def _effects(
    change: RouteChange, old: GatewayRoute | None, new: GatewayRoute | None
) -> Iterator[str]:
    """Describe what happens to one request of the new version, and to one that the route loses."""
    for route, prober in ((new, change.after), (old, change.before)):
        if route is None:
            continue
        conditions = entrances_of(prober.table.services, route)[0].conditions
        for sample in common_requests(conditions, conditions, prober.depth):
            own = prober.access(sample)
            before, after = change.before.access(sample), change.after.access(sample)
            if own is None or own.route != route.name or _is_same(before, after):
                continue
            if route is new or after is None or after.route != route.name:
                methods = b",".join(sorted(conditions.methods)) or sample.method
                yield _effect(sample._replace(method=methods), before, after)
            break


def _is_same(old: Access | None, new: Access | None) -> bool:
    if old is None or new is None:
        return old is new
    return (old.callers, old.destination) == (new.callers, new.destination)


def _effect(sample: Sample, old: Access | None, new: Access | None) -> str:
    """Describe a difference, to follow the name of its route."""
    if new is None:
        assert old is not None, "the two differ"
        return f"no longer lets {old.callers} reach {old.destination} through {sample}"
    effect = f"lets {new.callers} reach {new.destination} through {sample}"
    if old is None:
        return effect
    pairs = (old.callers, new.callers), (old.destination, new.destination)
    return f"{effect} (before: {', '.join(before for before, after in pairs if before != after)})"


def _new_inheritances(change: RouteChange) -> Iterator[str]:
    """Describe the rules that each written route inherits, and the effect of each written rule."""
    table = change.after.table
    all_rules, written_rules = InheritanceSearch(table), InheritanceSearch(table, change.new.keys())
    services = {*route.services for route in change.new.values()}
    for name, route in sorted(change.after.routes.items()):
        if services.isdisjoint(route.services):
            continue
        search = all_rules if name in change.new else written_rules
        sources: set[str] = set()
        effects: dict[str, None] = {}
        for _, _, sample in islice(search.examples(route), SOURCES_MAX):
            old, new = change.before.access(sample), change.after.access(sample)
            if new is None or _is_same(old, new):
                continue
            rules = new.rules.entries - old.rules.entries if old else new.rules.entries
            if added := {source for source, _ in rules if source != name}:
                sources |= added
                effects[_inherited_effect(sample, old, new)] = None
        if sources:
            shown = list(effects)
            if more := shown[EFFECTS_MAX:]:
                shown[EFFECTS_MAX:] = [f"likewise for {counted(len(more), 'more path')}"]
            line = f"route {name} inherits the allow of {noun_with_names('route', sorted(sources))}"
            advice = "to exempt those requests, give them a route with its own allow"
            yield f"{line}: {'; '.join(shown)}; {advice}"


def _inherited_effect(sample: Sample, old: Access | None, new: Access) -> str:
    if old and any(old.exceeds(rules) for _, rules in new.rules.entries - old.rules.entries):
        return f"{old.callers} loses access to {sample}, which then admits only {new.callers}"
    return f"{sample} admits only {new.callers}"
