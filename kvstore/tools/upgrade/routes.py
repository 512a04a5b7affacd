"""The checks of the routes that the previous release cannot read, or serves differently."""

from collections.abc import Iterator

from kvstore.client.lowlevel import KeyOperations, run
from kvstore.routes.dry_run import apply_fallbacks, build_table, document_errors
from kvstore.routes.parsing.route_parser import ANYONE, allow_text
from kvstore.routes.reach.previous_release import Kept, kept_fields, new_fields, taken_services
from kvstore.routes.services.instances import read_instance
from kvstore.routes.table.table import RoutingTable
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Affected, Result
from kvstore.types.prefixes import ISSUERS, ROUTES, SERVICES
from kvstore.util.quoting import escape_text, some_of
from kvstore.version import PREVIOUS_VERSION


def narrower_routes(cluster: Cluster) -> Iterator[Result]:
    """Find the routes that start to keep a field of an enclosing route."""
    for kept in kept_fields(_table(cluster)):
        if kept.field == "targets":
            effect = "will go only to the versions that it selects"
            advice = f"To use every version, write 'targets: [{{service: {_service(kept)}}}]'"
        elif kept.is_unprotected:
            effect = "will be denied to other callers"
            advice = f"To keep them open, give the route its own allow, such as 'allow: {ANYONE}'"
        elif kept.enclosing.admits_anyone:
            effect = "will no longer need the rules that it replaces"
            advice = "To keep them protected, give the route its own allow"
        else:
            effect = "will be checked by its auth service"
            advice = "To admit only the gateway's own consumers, list them in the route's allow"
        problem = f"will keep the {kept.field} of route {kept.enclosing.name}"
        yield _affected(cluster, kept, f"{problem}, so requests for {kept.sample} {effect}", advice)


def narrower_routes_after_rollback(cluster: Cluster) -> Iterator[Result]:
    """Find the routes that would stop keeping a field of an enclosing route."""
    for kept in kept_fields(_table(cluster)):
        rules, source = kept.enclosing.policy.rules, kept.enclosing.name
        if kept.field == "targets":
            effect, advice = "go to every version", f"Copy the targets of route {source} into it"
        else:
            effect = "be open to other callers" if kept.is_unprotected else "be denied"
            advice = f"Add '{allow_text(rules) if rules else f'allow: {ANYONE}'}' to it"
        problem = f"keeps the {kept.field} of route {source}, but not in {PREVIOUS_VERSION}"
        yield _affected(
            cluster, kept, f"{problem}, where requests for {kept.sample} would {effect}", advice
        )


def hostless_routes(cluster: Cluster) -> Iterator[Result]:
    """Find the routes without ``host`` that start to take the calls to a name with a dot."""
    table = _table(cluster)
    if not table.routes.has_hostless:
        return
    registered = cluster.store.items(SERVICES)
    instances = {it.key_bytes: read_instance(it.key_bytes, it.value) for it in registered}
    for route, services in taken_services(table.with_instances(instances)):
        yield Affected(
            route.name,
            escape_text(
                f"Route {route.name} has no host, so it will take the requests for "
                f"{route.conditions.path.text} whose host is one of these services: "
                f"{some_of(services)}."
            ),
            escape_text(
                "Make every caller of a service with a dot in its name add the suffix, as in "
                f"http://{services[0]}.{table.services.suffix}/, and accept this item. "
                "Or give the route its host"
            ),
            cluster.write_command("edit", ROUTES + route.name.encode()),
        )


def unreadable_routes(cluster: Cluster) -> Iterator[Result]:
    """Find the routes with a field that the previous release does not know."""
    for name, route in sorted(_table(cluster).routes.by_name.items()):
        if fields := " and ".join(new_fields(route)):
            yield Affected(
                name,
                f"Route {name} has {fields}, which {PREVIOUS_VERSION} cannot read. Its gateways "
                "would serve the last version that they can read, or respond with 503.",
                f"Remove {fields}, or delete the route",
                cluster.write_command("edit", ROUTES + name.encode()),
            )


def _affected(cluster: Cluster, kept: Kept, problem: str, advice: str) -> Affected:
    name = kept.route.name
    return Affected(
        f"{name}/{kept.field}",
        escape_text(f"Route {name} {problem}."),
        escape_text(advice),
        cluster.write_command("edit", ROUTES + name.encode()),
    )


def _service(kept: Kept) -> str:
    return kept.route.targets[0].service


def _table(cluster: Cluster) -> RoutingTable:
    store = cluster.store
    stored = {it.key_bytes: it.value for prefix in (ROUTES, ISSUERS) for it in store.items(prefix)}
    run(apply_fallbacks(KeyOperations(store.transport), stored, document_errors(stored), 0))
    return build_table(stored)
