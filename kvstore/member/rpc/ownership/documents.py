"""The check of routes and consumers, which runs on a thread because it parses them."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.member.rpc.ownership.addresses import service_of
from kvstore.routes.callers.consumer import ConsumerDocument, read_consumer
from kvstore.routes.ownership.consumers import consumer_objection
from kvstore.routes.ownership.routes import RouteOwnership
from kvstore.routes.ownership.writer import INTERNAL, Writer
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.route_index import RouteIndex, StoredRoute, route_name, stored_route
from kvstore.routes.table.routes import GatewayRoute
from kvstore.types.prefixes import CONSUMERS, ROUTES, SERVICES
from kvstore.util.quoting import escape_text

_SHOWN_BYTES_MAX: Final = 256


def document_rejection(
    writer: Writer,
    changes: Sequence[tuple[bytes, bytes | None]],
    consumers: Mapping[bytes, bytes],
    routes: RouteIndex | None,
    services: Collection[str],
    tick: Callable[[], object],
) -> KvError | None:
    """Return the error for the first change that the user may not make.

    Args:
        writer: The user.
        changes: The new values of routes, consumers and new services. None is a deletion.
        consumers: The stored values of the changed consumers.
        routes: All routes, unless only consumers change.
        services: The names of the known services.
        tick: Raises an exception once the check has taken too long.
    """
    # The error for a malformed route keeps its place among the others.
    written: dict[int, StoredRoute] = {}
    for position, (key, value) in enumerate(changes):
        if key.startswith(ROUTES) and value is not None:
            tick()
            written[position] = stored_route(key, value)
    new_routes = [it.route for it in written.values() if isinstance(it.route, GatewayRoute)]
    ownership = _ownership(
        routes or RouteIndex(), [key for key, _ in changes], new_routes, services
    )
    for position, (key, value) in enumerate(changes):
        tick()
        try:
            if key.startswith(CONSUMERS):
                name = key.removeprefix(CONSUMERS).decode(errors="replace")
                new = None if value is None else read_consumer(name, value)
                old = _stored_consumer(name, consumers.get(key))
                objection = consumer_objection(writer, name, old, new)
            elif key.startswith(SERVICES):
                objection = ownership.service_objection(writer, service_of(key))
            else:
                route = _valid(key, written[position]) if position in written else None
                objection = ownership.objection(writer, route_name(key), route)
        except ConfigError as error:
            # An invalid document blocks the requests and tokens that it may be about.
            return ErrorKind.INVALID_GATEWAY_DOCUMENT.detailed(escape_text(str(error)))
        if objection:
            text = f"{key[:_SHOWN_BYTES_MAX].decode(errors='replace')}: {objection}"
            return ErrorKind.PERMISSION_DENIED.detailed(escape_text(text))
    return None


def _ownership(
    index: RouteIndex, keys: Sequence[bytes], new: Sequence[GatewayRoute], services: Collection[str]
) -> RouteOwnership:
    """Return the rules with only the routes that have a host or a service in common with some."""
    hosts = {*route.conditions.hosts for route in new}
    named = {host.decode().removesuffix(INTERNAL) for host in hosts}
    named |= {*route.services for route in new}
    named |= {service_of(key) for key in keys if key.startswith(SERVICES)}
    names = index.on_hosts(hosts) | index.of_services(named)
    names |= index.routes.keys() & {route_name(key) for key in keys if key.startswith(ROUTES)}
    invalid = {route_name(key): index.invalid[key] for key in sorted(index.invalid)}
    return RouteOwnership({**index.select(names), **invalid}, services)


def _valid(key: bytes, stored: StoredRoute) -> GatewayRoute:
    """Return a written route, or raise the ``ConfigError`` with the reason why it is invalid."""
    route = stored.route
    return route if isinstance(route, GatewayRoute) else read_route(route_name(key), stored.value)


def _stored_consumer(name: str, value: bytes | None) -> ConsumerDocument | None:
    try:
        return None if value is None else read_consumer(name, value)
    except ConfigError:
        return None
