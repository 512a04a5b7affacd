"""The routes that gateways before 0.7.0 reject, although they report the revision as applied."""

from collections.abc import Mapping, Sequence

from kvstore.client.recipes.gateway_status import Gateway
from kvstore.gateway.config.document_types import validation_error
from kvstore.gateway.config.route_parser import ROUTES, read_route
from kvstore.util.quoting import some_of


def buffered_routes(documents: Mapping[bytes, bytes]) -> list[str]:
    """Return the names of the valid routes that have the field ``buffer``."""
    routes = {
        key.decode(errors="replace").removeprefix(ROUTES): value
        for key, value in documents.items()
        if key.startswith(ROUTES.encode()) and not validation_error(key, value)
    }
    return [name for name in routes if read_route(name, routes[name]).policy.buffer is not None]


def rejection_effect(names: list[str]) -> str:
    """Describe what those gateways do with these routes."""
    return (
        f"they reject route{'s' if len(names) > 1 else ''} {some_of(names)} because of the field "
        "buffer, and then keep an earlier version or drop the route, including its allow"
    )


def rejection_warnings(documents: Mapping[bytes, bytes], running: Sequence[Gateway]) -> list[str]:
    """Return a warning if any running gateway rejects one of the documents for this reason."""
    older = sorted({each.gateway for each in running if not each.knows_buffer})
    if not older or not (names := buffered_routes(documents)):
        return []
    warning = f"gateways older than 0.7.0 are running ({some_of(older)}); {rejection_effect(names)}"
    return [f"{warning}; upgrade them first, or remove the field"]
