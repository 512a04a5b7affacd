"""The reasons why no instance serves a request, for the 503 and 504, ``explain`` and warnings."""

from collections.abc import Sequence
from typing import Final

from kvstore.routes.errors import GatewayError
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.table.routes import RouteTarget
from kvstore.util.quoting import command
from kvstore.util.version_order import version_order

_VERSIONS_MAX: Final = 5
"""How many of a service's versions a reason lists."""


def has_instance(services: KnownServices, targets: Sequence[RouteTarget]) -> bool:
    """Return whether a request that matches no target's headers has an instance to go to."""
    return any(each.weight and services.instances(each.service, each.version) for each in targets)


def unavailable_error(
    services: KnownServices, targets: Sequence[RouteTarget], route: str = ""
) -> GatewayError:
    """Return the error for a request whose targets have no instance for it."""
    names = list(dict.fromkeys(target.service for target in targets))
    lack = "only TCP" if all(map(services.is_tcp_only, names)) else "no available"
    reasons = dict.fromkeys(_reason(services, target) for target in targets)
    # The service becomes a metric label, so it must come from the store.
    service = names[0] if route or names[0] in services.by_name else ""
    title = f"Service {' or '.join(names)} has {lack} instances"
    return GatewayError(503, title, " ".join(reasons), service=service, route=route)


def _reason(services: KnownServices, target: RouteTarget) -> str:
    name, version = target.service, target.version
    if services.instances(name, version):
        label = f"{name} {version}".rstrip()
        return f"The target {label} has instances, but its weight in the route is 0."
    if others := services.instances(name):
        versions = sorted({each.version or "no version" for each in others}, key=version_order)
        listed = ", ".join(versions[:_VERSIONS_MAX])
        more = " and others" if len(versions) > _VERSIONS_MAX else ""
        return (
            f"No available instance of {name} has version {version}; they have {listed}{more}. "
            "Register one, or change the route."
        )
    if services.is_tcp_only(name):
        return (
            "The gateway does not proxy to instances with the protocol tcp. Look up their "
            "addresses in DNS (--listen-dns), or register them with http, h2c or grpc."
        )
    if services.is_draining(name):
        return (
            f"The instances of {name} are draining or have weight 0 "
            f"(kvstore service list {command(name)}). "
            "Resume one with 'kvstore service drain --undo', or make its agent's checks pass."
        )
    advice = f"Start an instance and register it under services/{name}/."
    if name in services.by_name and services.by_name[name].entries:
        return f"The registrations of {name} are invalid (kvstore gateway status). {advice}"
    return f"No instance of {name} is registered. {advice}"


def timeout_error(service: str, route: str) -> GatewayError:
    """Return the error for a request whose instance did not respond in time."""
    advice = f"raise the timeouts of route {route}" if route else by_name_advice(service)
    title = f"Service {service} did not respond in time"
    return GatewayError(504, title, f"Check the instance's log, or {advice}.")


def by_name_advice(service: str) -> str:
    """Describe the route that raises the timeout of a service's calls by name."""
    return f"add a route such as {{service: {service}, by_name: true, timeouts: {{response: 2m}}}}"
