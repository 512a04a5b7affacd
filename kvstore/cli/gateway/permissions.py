"""Reads of what the user may read, and permission errors that name the keys that they need."""

import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager

from kvstore.changes.permissions import DENIED, check_deletable, check_writable
from kvstore.cli.common.param_types import encoded
from kvstore.client import Client, Item, KvError, Store
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.client.models import Pages, range_of
from kvstore.errors import ErrorKind
from kvstore.routes.ownership.routes import RouteOwnership
from kvstore.routes.ownership.writer import Writer
from kvstore.routes.parsing.document_types import READERS
from kvstore.routes.route_index import route_name, stored_route
from kvstore.routes.table.routes import GatewayRoute
from kvstore.store.auth.ranges import Coverage
from kvstore.tools.common.readable import readable_ranges
from kvstore.types import DeleteRangeRequest
from kvstore.types.prefixes import ROUTES, ROUTES_TEXT, SERVICES_TEXT
from kvstore.util.quoting import escape_text


@contextmanager
def reading(keys: str) -> Iterator[None]:
    """Name a key or prefix in the block's permission error."""
    try:
        yield
    except KvError as error:
        if error == DENIED:
            error.hint = (
                f"this user may not read {escape_text(keys)}: root can allow it with "
                "'kvstore role grant-permission'"
            )
        raise


@contextmanager
def writing(store: Store, keys: Collection[str]) -> Iterator[None]:
    """Name the key that causes the permission error of a conditional write."""
    try:
        yield
    except KvError as error:
        if error == DENIED:
            run(check_writable(store.transport.invoke, map(encoded, keys)))
            read_documents(store, keys)
        raise


def read_prefixes(
    store: Store, prefixes: Iterable[str], revision: int = 0, *, is_routing: bool = False
) -> dict[str, list[Item]]:
    """Return the items that the user may read under each prefix, and say if that is not all.

    ``is_routing`` requires all routes, which affect each other, and some services.

    Raises:
        KvError: The user may not read enough for routing.
    """
    ranges = {prefix: readable_ranges(store, prefix) for prefix in prefixes}
    partial = [prefix for prefix, parts in ranges.items() if parts != [range_of(prefix)]]
    for prefix in partial:
        is_needed = prefix == ROUTES_TEXT or (prefix == SERVICES_TEXT and not ranges[prefix])
        if is_routing and is_needed:
            with reading(prefix):
                raise ErrorKind.PERMISSION_DENIED.error()
    if partial:
        print(f"this covers only what you may read of {', '.join(partial)}", file=sys.stderr)
    return {
        prefix: [*run(Pages(store.transport, *part, revision).all()) for part in parts]
        for prefix, parts in ranges.items()
    }


def read_document(store: Store, key: str) -> Item | None:
    """Return a stored document, or None."""
    with reading(key):
        return store.get(key)


def read_documents(store: Store, keys: Collection[str]) -> dict[str, Item | None]:
    """Return the stored document of each key. This needs no permission for other keys."""
    stored: dict[str, Item | None] = dict.fromkeys(keys)
    for prefix in READERS:
        own = [key for key in keys if key.startswith(prefix)]
        if not own:
            continue
        try:
            items = {item.key_bytes: item for item in store.items(prefix)}
            stored |= {key: items.get(encoded(key)) for key in own}
        except KvError as error:
            if error != DENIED:
                raise
            stored |= {key: read_document(store, key) for key in own}
    return stored


def irreplaceable_routes(store: Store, documents: Mapping[str, bytes | None]) -> dict[str, str]:
    """Return the deleted routes that the user could not create again, each with the reason.

    Args:
        store: The store, which is only read.
        documents: The documents of a change by key, with None for each deleted route.
    """
    deleted = [key for key, value in documents.items() if value is None]
    if not deleted or (writer := _limited_writer(store)) is None:
        return {}
    parts = readable_ranges(store, ROUTES_TEXT)
    items = [*run(Pages(store.transport, *part).all()) for part in parts]
    values = {item.key_bytes: item.value for item in items}
    values |= {encoded(key): it for key, it in documents.items() if it is not None}
    routes = {
        route_name(key): stored_route(key, value).route
        for key, value in values.items()
        if key.startswith(ROUTES)
    }
    services = {*it.services for it in routes.values() if isinstance(it, GatewayRoute)}
    reasons = {}
    # Each route is judged without those before it, so all can be restored in the reverse order.
    for key in deleted:
        name = route_name(encoded(key))
        route = routes.pop(name, None)
        if isinstance(route, GatewayRoute) and (
            reason := RouteOwnership(routes, services).objection(writer, name, route)
        ):
            routes[name], reasons[key] = route, reason
    return reasons


def _limited_writer(store: Store) -> Writer | None:
    """Return the user's permissions, or None if no ownership rule applies to them."""
    try:
        run(check_deletable(store.transport.invoke, [DeleteRangeRequest(*range_of(ROUTES_TEXT))]))
    except KvError as error:
        if error != DENIED:
            raise
    else:
        return None
    try:
        user = Client.of(store.transport).whoami()
    except KvError as error:
        if not is_unknown_call(error):
            raise
        return None
    write = Coverage((it.key, it.range_end) for it in user.grants if it.access != "read")
    return Writer(write.covers, user.teams)
