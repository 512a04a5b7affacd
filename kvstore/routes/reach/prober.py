"""The service, path and callers that the router gives a sample request."""

from collections.abc import Iterable
from functools import cached_property
from typing import NamedTuple

from kvstore.routes.reach.samples import Sample
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.addresses import Addresses
from kvstore.routes.table.matchers import shown
from kvstore.routes.table.policy import EVERY_CONSUMER, Allow, Decision, Rules
from kvstore.routes.table.routes import GatewayRoute, RouteTarget
from kvstore.routes.table.table import RoutingTable
from kvstore.types.prefixes import SERVICES
from kvstore.util.quoting import NAMES_MAX, counted, noun_with_names


class NamedRules(tuple[tuple[str, Allow], ...]):
    """Rules, each with its route's name. All requests that must pass the same ones share it.

    Hundreds of routes can inherit hundreds of rules, so each result is computed only once.
    """

    @cached_property
    def entries(self) -> frozenset[tuple[str, Allow]]:
        """The names and rules, as a set."""
        return frozenset(self)

    @cached_property
    def description(self) -> str:
        """A description of the callers that pass all of them."""
        distinct = sorted({_allowed(rules) for _, rules in self})
        allowed = " as well as ".join(distinct[:NAMES_MAX])
        if more := distinct[NAMES_MAX:]:
            allowed += f" as well as {counted(len(more), 'other rule')}"
        return f"a caller that matches {allowed}" if len(distinct) > 1 else allowed

    @cached_property
    def _exceeded(self) -> dict[Allow, bool]:
        return {}

    def exceeds(self, rules: Allow) -> bool:
        """Return whether they admit a caller whom other rules reject."""
        if rules not in self._exceeded:
            self._exceeded[rules] = not any(is_within(own, rules) for _, own in self)
        return self._exceeded[rules]


class Access(NamedTuple):
    """Where a request goes, and who may send it.

    Attributes:
        route: The route's name, or empty for a call by name without one.
        services: The services that may receive it.
        path: The forwarded path.
        rules: The route's own ``allow`` and the inherited ones, each with its route's name. A
            caller must pass all of them.
        is_public: Whether public addresses serve it.
        auth_services: The names of the auth services that a caller without credentials needs.
        enclosing: The enclosing route whose ``allow`` counts as the request's own, if any.
    """

    route: str
    services: frozenset[str]
    path: bytes
    rules: NamedRules
    is_public: bool
    auth_services: tuple[str, ...] = ()
    enclosing: str = ""

    @property
    def is_anonymous(self) -> bool:
        """Whether it admits callers without credentials."""
        return not any(isinstance(allow, Rules) for _, allow in self.rules)

    def exceeds(self, rules: Allow) -> bool:
        """Return whether it admits a caller whom these rules reject."""
        return self.rules.exceeds(rules)

    @property
    def callers(self) -> str:
        """A description of the clients that it admits."""
        if not self.rules:
            return "any client" if self.is_public else "any internal client"
        allowed = self.rules.description
        if self.auth_services:
            # It may grant only some of these groups, and identifies none of these consumers.
            allowed += f" (the gateway asks {noun_with_names('auth service', self.auth_services)})"
        return allowed if self.is_public else f"{allowed} (internal)"

    @property
    def destination(self) -> str:
        """A description of the services and the path."""
        return f"{noun_with_names('service', sorted(self.services))} at {shown(self.path)}"


class Prober:
    """Routes samples as if every service had instances, since those come and go.

    Args:
        table: The routes.
        services: The services that exist besides those of the routes.
    """

    def __init__(self, table: RoutingTable, services: Iterable[str] = ()) -> None:
        targets = {*route.targets for route in table.routes.by_name.values()}
        instances = {}
        for target in (*targets, *map(RouteTarget, services)):
            name = f"v{target.version.encode().hex()}"
            instance = ServiceInstance(target.service, name, "sample:1", version=target.version)
            instances[SERVICES + f"{target.service}/{name}".encode()] = instance
        catalog = KnownServices(table.services.suffix).changed(instances)
        self.table = RoutingTable(
            catalog, table.routes, table.invalid, table.auth_services, is_probe=True
        )
        self.routes = table.routes.by_name
        self._results: dict[Sample, Access | None] = {}
        self._rules: dict[tuple[tuple[str, ...], tuple[str, ...]], NamedRules] = {}

    @cached_property
    def depth(self) -> int:
        """How many further segments take a sample past exact paths such as ``/a/{x}/{y}``."""
        paths = (route.conditions.path for route in self.routes.values())
        return 1 + max((path.parts.count(None) for path in paths if not path.is_open), default=0)

    def match(self, sample: Sample) -> GatewayRoute | None:
        """Return the route whose conditions win on an internal address."""
        called = self.table.called_host(sample.host)
        return self.table.routes.find(sample.host, sample.parts, sample.head, called)

    def access(self, sample: Sample) -> Access | None:
        """Return where a request goes, or None if the gateway rejects it for every caller."""
        if sample not in self._results:
            self._results[sample] = self._decide(sample)
        return self._results[sample]

    def _decide(self, sample: Sample) -> Access | None:
        head = sample.head
        decision = self.table.decide(head, 0, is_public=True, address=None)
        # On a service's own host, a sample stands for a call to that service.
        is_call = bool(self.table.called_host(sample.host))
        is_public = isinstance(decision, Decision) and not (
            is_call and self.match(sample) is not self.routes[decision.route]
        )
        if is_call or not is_public:
            decision = self.table.decide(head, 0, address=None)
        if not isinstance(decision, Decision):
            return None
        route = self.routes.get(decision.route)
        services = route.used_services if route else frozenset([decision.service])
        own = (decision.route,) if self.table.allow_of(decision.route) else ()
        names = own + decision.inherited
        if (rules := self._rules.get((names, decision.limited_by))) is None:
            allows: list[tuple[str, Allow | None]] = [(it, self.table.allow_of(it)) for it in names]
            allows += [(it, self.routes[it].addresses) for it in decision.limited_by]
            rules = NamedRules((name, allow) for name, allow in allows if allow)
            self._rules[names, decision.limited_by] = rules
        asked = tuple(each.name for each in self.table.to_ask(decision))
        return Access(
            decision.route, services, decision.target, rules, is_public, asked, decision.enclosing
        )


def is_within(inner: Allow, outer: Allow) -> bool:
    """Return whether ``outer`` allows everyone whom ``inner`` does, whatever their groups are."""
    if isinstance(inner, Addresses):
        return isinstance(outer, Addresses) and outer.contains(inner)
    if isinstance(outer, Addresses):
        return False
    is_subset = inner.consumers <= outer.consumers and inner.groups <= outer.groups
    return is_subset or EVERY_CONSUMER in outer.consumers


def _allowed(rules: Allow) -> str:
    if isinstance(rules, Addresses):
        return f"any client in {noun_with_names('network', rules.networks)}"
    if EVERY_CONSUMER in rules.consumers:
        return "any consumer"
    kinds = ("consumer", rules.consumers), ("group", rules.groups)
    return " or ".join(noun_with_names(noun, sorted(names)) for noun, names in kinds if names)
