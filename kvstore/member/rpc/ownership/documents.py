"""The check of routes and consumers, which runs on a thread because it parses them."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.member.rpc.ownership.addresses import service_of
from kvstore.routes.callers.consumer import ConsumerDocument, read_consumer
from kvstore.routes.ownership.consumers import consumer_objection
from kvstore.routes.ownership.routes import RouteOwnership
from kvstore.routes.ownership.writer import Writer
from kvstore.routes.parsing.invalid_routes import scan_route
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.table.routes import GatewayRoute, InvalidRoute
from kvstore.types.prefixes import CONSUMERS, ROUTES, SERVICES
from kvstore.util.quoting import escape_text

_SHOWN_BYTES_MAX: Final = 256

type _Parsed = dict[bytes, tuple[bytes, GatewayRoute | InvalidRoute]]


class DocumentCheck:
    """Applies the rules to changed documents. It parses each stored route only once."""

    def __init__(self) -> None:
        self._parsed: _Parsed = {}
        """The value and the route of each key, as of the last check."""

    def rejection(
        self,
        writer: Writer,
        changes: Sequence[tuple[bytes, bytes | None]],
        stored: Mapping[bytes, bytes],
        services: Collection[str],
        tick: Callable[[], object],
    ) -> KvError | None:
        """Return the error for the first change that the user may not make.

        Args:
            writer: The user.
            changes: The new values of routes, consumers and new services. None is a deletion.
            stored: The changed consumers, and all routes if anything else changes.
            services: The names of the known services.
            tick: Raises an exception once the check has taken too long.
        """
        ownership = None
        for key, value in changes:
            tick()
            try:
                if key.startswith(CONSUMERS):
                    name = _name(key, CONSUMERS)
                    new = None if value is None else read_consumer(name, value)
                    old = _stored_consumer(name, stored.get(key))
                    objection = consumer_objection(writer, name, old, new)
                else:
                    ownership = ownership or RouteOwnership(self._routes(stored, tick), services)
                    objection = _routing_objection(ownership, writer, key, value)
            except ConfigError as error:
                # An invalid document blocks the requests and tokens that it may be about.
                return ErrorKind.INVALID_GATEWAY_DOCUMENT.detailed(escape_text(str(error)))
            if objection:
                text = f"{key[:_SHOWN_BYTES_MAX].decode(errors='replace')}: {objection}"
                return ErrorKind.PERMISSION_DENIED.detailed(escape_text(text))
        return None

    def _routes(
        self, stored: Mapping[bytes, bytes], tick: Callable[[], object]
    ) -> dict[str, GatewayRoute | InvalidRoute]:
        current: _Parsed = {}
        for key, value in stored.items():
            if key.startswith(ROUTES):
                known = self._parsed.get(key)
                if known is None or known[0] != value:
                    tick()
                    # A check that runs out of time keeps its progress.
                    known = self._parsed[key] = value, _stored_route(_name(key, ROUTES), value)
                current[key] = known
        self._parsed = current.copy()
        return {_name(key, ROUTES): route for key, (_, route) in current.items()}


def _routing_objection(
    ownership: RouteOwnership, writer: Writer, key: bytes, value: bytes | None
) -> str:
    if key.startswith(SERVICES):
        return ownership.service_objection(writer, service_of(key))
    name = _name(key, ROUTES)
    return ownership.objection(writer, name, None if value is None else read_route(name, value))


def _name(key: bytes, prefix: bytes) -> str:
    return key.removeprefix(prefix).decode(errors="replace")


def _stored_route(name: str, value: bytes) -> GatewayRoute | InvalidRoute:
    try:
        return read_route(name, value)
    except ConfigError:
        return scan_route(value)


def _stored_consumer(name: str, value: bytes | None) -> ConsumerDocument | None:
    try:
        return None if value is None else read_consumer(name, value)
    except ConfigError:
        return None
