"""The check of routes and consumers, which runs on a thread because it parses them."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.gateway.auth.consumer import CONSUMERS, ConsumerDocument, read_consumer
from kvstore.gateway.config.invalid_routes import scan_route
from kvstore.gateway.config.route_parser import ROUTES, read_route
from kvstore.gateway.ownership.consumers import consumer_objection
from kvstore.gateway.ownership.routes import RouteOwnership
from kvstore.gateway.ownership.writer import Writer
from kvstore.gateway.routing.routes import GatewayRoute, InvalidRoute
from kvstore.util.quoting import escape_text

_ROUTES: Final = ROUTES.encode()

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
            changes: The new values of routes and consumers. None is a deletion.
            stored: The changed consumers, and all routes if one changes.
            services: The names of the known services.
            tick: Raises an exception once the check has taken too long.
        """
        ownership = None
        for key, value in changes:
            tick()
            text = key.decode(errors="replace")
            try:
                if key.startswith(_ROUTES):
                    ownership = ownership or RouteOwnership(self._routes(stored, tick), services)
                    name = text.removeprefix(ROUTES)
                    route = None if value is None else read_route(name, value)
                    objection = ownership.objection(writer, name, route)
                else:
                    name = text.removeprefix(CONSUMERS)
                    new = None if value is None else read_consumer(name, value)
                    old = _stored_consumer(name, stored.get(key))
                    objection = consumer_objection(writer, name, old, new)
            except ConfigError as error:
                # An invalid document blocks the requests and tokens that it may be about.
                return ErrorKind.INVALID_GATEWAY_DOCUMENT.detailed(escape_text(str(error)))
            if objection:
                return ErrorKind.PERMISSION_DENIED.detailed(escape_text(f"{text}: {objection}"))
        return None

    def _routes(
        self, stored: Mapping[bytes, bytes], tick: Callable[[], object]
    ) -> dict[str, GatewayRoute | InvalidRoute]:
        current: _Parsed = {}
        for key, value in stored.items():
            if key.startswith(_ROUTES):
                known = self._parsed.get(key)
                if known is None or known[0] != value:
                    tick()
                    # A check that runs out of time keeps its progress.
                    known = self._parsed[key] = value, _stored_route(_route_name(key), value)
                current[key] = known
        self._parsed = current.copy()
        return {_route_name(key): route for key, (_, route) in current.items()}


def _route_name(key: bytes) -> str:
    return key.removeprefix(_ROUTES).decode(errors="replace")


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
