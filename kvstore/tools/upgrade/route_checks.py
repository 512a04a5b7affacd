"""The checks of the routes that will admit fewer callers, or match fewer requests."""

from collections.abc import Iterator
from itertools import islice

from kvstore.routes.parsing.route_parser import ANYONE
from kvstore.routes.reach.inheritance import SOURCES_MAX, InheritanceSearch
from kvstore.routes.reach.prober import Prober
from kvstore.routes.reach.samples import Entrance, Sample
from kvstore.routes.services.instances import ServiceInstance, read_instance
from kvstore.routes.table.access import Scope
from kvstore.routes.table.matchers import is_identity_header, shown
from kvstore.routes.table.routes import GatewayRoute
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Affected, Result
from kvstore.types.prefixes import ROUTES_TEXT, SERVICES
from kvstore.util.quoting import noun_with_names


def inherited_rules(cluster: Cluster) -> Iterator[Result]:
    """Find the routes whose callers will also have to pass another route's ``allow``."""
    search = InheritanceSearch(cluster.table)
    for name, route in sorted(cluster.table.routes.by_name.items()):
        if not (examples := list(islice(search.examples(route), SOURCES_MAX))):
            continue
        sources = sorted({*it.sources for it in examples})
        problem = f"The route will inherit the allow of {noun_with_names('route', sources)}"
        narrower = [it.sample for it in examples if not it.rule.is_replaced_by(Scope.of(route))]
        if narrower:
            yield Affected(
                name,
                f"{problem}, as for {_shown(narrower[0])}.",
                "If that is intended, accept this. Otherwise give those requests a route of their "
                "own, with the allow that their callers need (only upgraded gateways can load a "
                f"new route with 'allow: {ANYONE}')",
                _edit(cluster, f"{name}+{sources[0]}"),
            )
        else:
            yield Affected(
                name,
                f"{problem}.",
                "If that is intended, accept this. To keep the route open, upgrade the members, "
                f"add 'allow: {ANYONE}', and upgrade the gateways before the next compaction",
                _edit(cluster, name),
            )


def hostless_routes(cluster: Cluster) -> Iterator[Result]:
    """Find the routes without a host that will stop matching another service's names."""
    routes = cluster.table.routes
    if not routes.has_hostless:
        return
    stored = (read_instance(it.key_bytes, it.value) for it in cluster.store.items(SERVICES))
    services = {each.service for each in stored if isinstance(each, ServiceInstance)}
    prober = Prober(cluster.table, services)
    hosts = sorted(prober.table.services.by_host, key=lambda host: (b"." not in host, host))
    for name, route in sorted(routes.by_name.items()):
        if route.conditions.hosts or route.is_by_name:
            continue
        if lost := _lost_request(prober, route, hosts):
            yield Affected(
                name,
                "The route has no host, so it will stop matching calls to the names of other "
                f"services, such as {_shown(lost)}.",
                "If no caller relies on that, accept this. Otherwise list all of the route's "
                "names under 'host'",
                _edit(cluster, name),
            )


def _lost_request(prober: Prober, route: GatewayRoute, hosts: list[bytes]) -> Sample | None:
    """Return a request that a route gets only if its host is not taken as a service's name."""

    def wins_as_plain_host(sample: Sample) -> bool:
        return prober.table.routes.find(sample.host, sample.parts, sample.head) is route

    entrance = Entrance(route.conditions, route.rewrite)
    for sample in filter(wins_as_plain_host, entrance.requests_in(Scope.of(route), prober.depth)):
        for host in hosts:
            call = sample._replace(host=host)
            if wins_as_plain_host(call) and prober.match(call) is not route:
                return call
    return None


def identity_headers(cluster: Cluster) -> Iterator[Result]:
    """Find the routes and targets that will never match, because of the header that they need."""
    for name, route in sorted(cluster.table.routes.by_name.items()):
        if headers := sorted(filter(is_identity_header, route.headers_matched)):
            yield Affected(
                name,
                f"The route's condition on the header {shown(headers[0])} will never match, "
                "because any client can send it.",
                "Remove the condition, and restrict the route with 'allow'",
                _edit(cluster, name),
            )


def _edit(cluster: Cluster, route: str) -> str:
    return cluster.write_command("edit", (ROUTES_TEXT + route).encode())


def _shown(sample: Sample) -> str:
    # A header that a route matches on may be a shared secret.
    return str(sample._replace(headers=()))
