"""The routes that gateways before 0.7.0 reject, although they report the revision as applied."""

from collections.abc import Mapping, Sequence

from kvstore.client.recipes.gateway_status import Gateway
from kvstore.gateway.config.route_parser import changed_routes
from kvstore.util.quoting import noun_with_names, some_of


def buffered_routes(documents: Mapping[bytes, bytes]) -> list[str]:
    """Return the names of the valid routes that have the field ``buffer``."""
    routes, _ = changed_routes(documents)
    return [name for name, route in routes.items() if route and route.policy.buffer is not None]


def rejection_effect(names: list[str]) -> str:
    """Describe what those gateways do with these routes."""
    return (
        f"they reject {noun_with_names('route', names)} because of the field "
        "buffer, and then keep an earlier version or drop the route, including its allow"
    )


def rejection_warnings(documents: Mapping[bytes, bytes], running: Sequence[Gateway]) -> list[str]:
    """Return a warning if any running gateway rejects one of the documents for this reason."""
    older = sorted({each.gateway for each in running if not each.knows_buffer})
    if not older or not (names := buffered_routes(documents)):
        return []
    warning = f"gateways older than 0.7.0 are running ({some_of(older)}); {rejection_effect(names)}"
    return [f"{warning}; upgrade them first, or remove the field"]
