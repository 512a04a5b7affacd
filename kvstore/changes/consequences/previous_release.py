"""The objections to routes that hold only while a member or a gateway runs the previous release.

Such a gateway serves the last version of a route that it can read, so it would silently ignore a
new field, and with it every later change to that route.
"""

from collections.abc import AsyncIterator, Mapping

from kvstore import types as t
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.gateway_documents import route_change, written_routes
from kvstore.changes.consequences.reader import Reader
from kvstore.client.discovery.gateway_status import Gateway
from kvstore.client.models import item_of
from kvstore.routes.reach.previous_release import (
    closed_exceptions,
    new_fields,
    routes_without_login,
    unprotected_routes,
)
from kvstore.types.prefixes import GATEWAYS, ROUTES, ROUTES_TEXT
from kvstore.util.version_order import version_order
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION


async def unreadable_routes(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    """Yield the routes with a new field, and those that would never ask their auth service."""
    async for _, route in written_routes(reader, changes):
        if (fields := new_fields(route)) and (outdated := await reader.once(_outdated)):
            yield (
                f"{ROUTES_TEXT}{route.name}: {PREVIOUS_VERSION} cannot read {' or '.join(fields)}, "
                f"and would keep serving the route's last version; {outdated}, so finish the "
                "upgrade first ('kvstore upgrade status')"
            )
    if changes.written(ROUTES):
        for problem in routes_without_login(await route_change(reader, changes)):
            if outdated := await reader.once(_outdated):
                yield f"{outdated}, in which {problem}"


async def closed_routes_before(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    """Yield the routes that would not keep the ``allow`` of their enclosing route."""
    if changes.written(ROUTES):
        change = await route_change(reader, changes)
        for problem in (*closed_exceptions(change), *unprotected_routes(change)):
            if outdated := await reader.once(_outdated):
                yield f"{outdated}, in which {problem}"


async def _outdated(reader: Reader) -> str:
    """Say what runs the previous release, or return an empty string."""
    stored: Mapping[bytes, bytes]
    if reader.releases is None:
        has_old_member, stored = False, await reader.under(GATEWAYS)
    else:
        has_old_member, stored = await reader.releases()
    records = (Gateway.of(item_of(t.KeyValue(key, value=it))) for key, it in stored.items())
    if any(it and version_order(it.version) < version_order(KVSTORE_VERSION) for it in records):
        return f"a gateway runs {PREVIOUS_VERSION}"
    return f"a member is unreachable or runs {PREVIOUS_VERSION}" if has_old_member else ""
