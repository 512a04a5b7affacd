"""The gateway's documents before and after a change. Each is read and parsed once per action."""

from collections.abc import AsyncIterator, Callable, Hashable, Iterable, Mapping
from typing import Any

from kvstore import types as t
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.reader import Reader
from kvstore.client import Item, KvError, prefix_end
from kvstore.client.models import item_of
from kvstore.errors import ConfigError, ErrorKind
from kvstore.routes.callers.auth_service import AuthService
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.kept_routes import KeptRoutes
from kvstore.routes.parsing.last_known_good import last_valid_value
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.parsing.stored_issuers import valid_auth_services
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.route_index import RouteIndex, route_name, stored_route
from kvstore.routes.table.routes import GatewayRoute, Routes
from kvstore.routes.table.table import RoutingTable
from kvstore.types.prefixes import ISSUERS, ISSUERS_TEXT, ROUTES, ROUTES_TEXT, SERVICES


class History:
    """Earlier versions of documents."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    async def get(self, key: bytes, *, revision: int) -> Item | None:
        """Return a key's item at a revision; 0 means the latest."""
        request = t.RangeRequest(key, revision=revision)
        pairs = (await self._reader.read(request, t.RangeResponse)).kvs
        return item_of(pairs[0]) if pairs else None


def document_name(key: bytes, prefix: str) -> str:
    """Return a document's name."""
    return key.decode(errors="replace").removeprefix(prefix)


class _ActionCache:
    """The results that all checks of one action share.

    ``Reader.once`` remembers one result per function, so it cannot cache a function that has
    arguments. It holds this object instead, which lives as long as the action's reader.

    Attributes:
        documents: The results of ``parsed``, by parser, name and value. None means invalid.
        route_changes: The results of ``route_change``, by the changed keys and their values.
    """

    def __init__(self) -> None:
        self.documents: dict[tuple[Callable[[str, bytes], object], str, bytes], Any] = {}
        self.route_changes: dict[Hashable, RouteChange] = {}


async def _new_cache(_: Reader) -> _ActionCache:
    return _ActionCache()


async def _cache_of(reader: Reader) -> _ActionCache:
    return await reader.once(_new_cache)


async def parsed[D](
    reader: Reader, parse: Callable[[str, bytes], D], name: str, value: bytes
) -> D | None:
    """Return a document, or None if it is invalid."""
    documents = (await _cache_of(reader)).documents
    key = (parse, name, value)
    if key not in documents:
        try:
            documents[key] = parse(name, value)
        except ConfigError:
            documents[key] = None
    document: D | None = documents[key]
    return document


async def _in_effect[D](
    reader: Reader, prefix: str, parse: Callable[[str, bytes], D], stored: Mapping[bytes, bytes]
) -> dict[str, D]:
    documents = {}
    for key, value in stored.items():
        name = document_name(key, prefix)
        document = await parsed(reader, parse, name, value)
        if document is None and (valid := await last_valid_value(History(reader), key)):
            document = await parsed(reader, parse, name, valid)
        if document is not None:
            documents[name] = document
    return documents


async def stored_documents[D](
    reader: Reader, prefix: str, parse: Callable[[str, bytes], D]
) -> dict[str, D]:
    """Return the documents of one type that are in effect, by name."""
    return await _in_effect(reader, prefix, parse, await reader.under(prefix.encode()))


async def changed_documents[D](
    reader: Reader, changes: KeyChanges, prefix: str, parse: Callable[[str, bytes], D]
) -> tuple[dict[str, D], dict[str, D | None]]:
    """Return the documents that stop being in effect, and the new ones (None if deleted)."""
    replaced: dict[bytes, bytes] = {}
    after: dict[str, D | None] = {}
    for key, (old, new) in (await changes.under(reader, prefix.encode())).items():
        name = document_name(key, prefix)
        document = None if new is None else await parsed(reader, parse, name, new)
        if new is None or document is not None:
            after[name] = document
            if old is not None:
                replaced[key] = old
    return await _in_effect(reader, prefix, parse, replaced), after


async def routes_in_effect(reader: Reader) -> RouteIndex:
    """Return the routes that gateways have in effect."""
    return await reader.once(_stored_routes)


async def _stored_routes(reader: Reader) -> RouteIndex:
    kept = reader.kept_routes or KeptRoutes()
    return await _with_fallbacks(reader, kept.index(await kept.read(reader.page)))


async def _with_fallbacks(reader: Reader, index: RouteIndex) -> RouteIndex:
    """Replace the invalid routes that have a valid version. A compaction can discard those."""
    valid = {key: await last_valid_value(History(reader), key) for key in sorted(index.invalid)}
    return index.changed({key: stored_route(key, it) for key, it in valid.items() if it})


async def related_table(reader: Reader, changes: KeyChanges) -> RoutingTable:
    """Return a table of the routes in effect that the checks of a change depend on."""
    index = await routes_in_effect(reader)
    if changes.touches(ISSUERS):
        return _table_of(index, index.routes)
    new = (await changed_documents(reader, changes, ROUTES_TEXT, read_route))[1]
    routes = [it for name, route in new.items() for it in (index.routes.get(name), route) if it]
    # An invalid route may protect any service that it mentions.
    words = {*index.invalid[key].words for key in index.invalid if route_name(key) in new}
    return _table_of(index, index.related(routes, words))


def _table_of(index: RouteIndex, names: Iterable[str]) -> RoutingTable:
    invalid = {route_name(key): index.invalid[key] for key in sorted(index.invalid)}
    return RoutingTable(routes=Routes(index.select(names).values()), invalid=invalid)


async def auth_services(
    reader: Reader, changes: KeyChanges
) -> tuple[list[AuthService], list[AuthService]]:
    """Return all auth services before and after a change."""
    before = await reader.once(_issuers_for_routes)
    after = before | (await changed_documents(reader, changes, ISSUERS_TEXT, read_issuer))[1]
    return (
        [each for each in before.values() if isinstance(each, AuthService)],
        [each for each in after.values() if isinstance(each, AuthService)],
    )


async def _issuers_for_routes(reader: Reader) -> dict[str, object]:
    try:
        return await stored_documents(reader, ISSUERS_TEXT, read_issuer)
    except KvError as error:
        if not (reader.hidden_issuers and ErrorKind.PERMISSION_DENIED.matches(error)):
            raise
        if (hidden := await reader.hidden_issuers()) is None:
            raise
    # Unlike the other issuers, an auth service holds no keys.
    return {each.name: each for each in valid_auth_services(hidden)}


async def route_change(reader: Reader, changes: KeyChanges) -> RouteChange:
    """Return the change to the routes, with the auth services that exist after it.

    The tables have only the related routes. For a team that may not read all routes, they have only
    those that it changes.
    """
    changed = await changes.under(reader, ROUTES)
    route_changes = (await _cache_of(reader)).route_changes
    key = tuple(changed.items()), changes.touches(ISSUERS)
    if key not in route_changes:
        try:
            table = await related_table(reader, changes)
        except KvError as error:
            if not ErrorKind.PERMISSION_DENIED.matches(error):
                raise
            own = changes.written(ROUTES) | {it: old for it, (old, _) in changed.items()}
            stored = {it: stored_route(it, old) for it, old in own.items() if old is not None}
            index = await _with_fallbacks(reader, RouteIndex().changed(stored))
            table = _table_of(index, index.routes)
        try:
            table = table.with_auth_services((await auth_services(reader, changes))[1])
        except KvError as error:
            # The routes are still right without the names of auth services.
            if not ErrorKind.PERMISSION_DENIED.matches(error):
                raise
        routes = (await changed_documents(reader, changes, ROUTES_TEXT, read_route))[1]
        route_changes[key] = RouteChange(table, routes)
    return route_changes[key]


async def is_registered(reader: Reader, service: str) -> bool:
    """Return whether a service has instances, even kept ones, or the caller cannot read them."""
    prefix = b"%b%b/" % (SERVICES, service.encode())
    request = t.RangeRequest(prefix, prefix_end(prefix), count_only=True)
    try:
        if (await reader.read(request, t.RangeResponse)).count > 0:
            return True
        gone = await reader.read_extension(t.ExpiriesRequest(prefix), t.ExpiriesResponse)
        return bool(gone.kept)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            return True
        raise


async def written_routes(
    reader: Reader, changes: KeyChanges
) -> AsyncIterator[tuple[GatewayRoute | None, GatewayRoute]]:
    """Yield the version in effect, if any, and the new version of each changed route."""
    if any(put.key.startswith(ROUTES) for put in changes.puts):
        before, after = await changed_documents(reader, changes, ROUTES_TEXT, read_route)
        for name, route in after.items():
            if route:
                yield before.get(name), route
