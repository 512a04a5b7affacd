"""The declaration of a REST route, from which routing, parsing and OpenAPI derive."""

import inspect
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final, NamedTuple

from kvstore.member.api.response import HttpResponse, PreparedCall
from kvstore.member.api.rest.query import QueryParser, parser_of
from kvstore.member.api.rest.request import RestRequest
from kvstore.member.api.rest.watch import RestWatches, Streaming
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types.rows import Rest, Row

JSON: Final = "application/json"

CONDITIONS: Final = ("If-Match", "If-None-Match")
ATTRIBUTION: Final = ("X-Kvstore-Message", "X-Kvstore-Commit", "X-Kvstore-Emergency")
WRITE_HEADERS: Final = CONDITIONS + ATTRIBUTION
REVISION: Final = ("X-Kvstore-Revision",)
TAGGED: Final = ("ETag", *REVISION)

Response = HttpResponse | Streaming
Handler = Callable[[Any, RestRequest, Any, CallContext], Coroutine[Any, Any, Response]]
Prepare = Callable[[Any, RestRequest, Any], PreparedCall | None]


class Returns(NamedTuple):
    """A successful response.

    Attributes:
        json: The type of the JSON body, if any. For an RPC's response, the handler calls ``plain``.
        headers: The names of the headers that it may have.
        description: By default, the docstring of ``json``.
        media: The media types of its bodies that are not JSON.
    """

    json: object = None
    headers: tuple[str, ...] = ()
    status: int = 200
    description: str = ""
    media: tuple[str, ...] = ()


TIMED_OUT: Final = Returns(None, REVISION, 304, "Nothing changed before the timeout.")


class Route(NamedTuple):
    """A handler and everything about its operation. ``route`` describes the fields."""

    rest: Rest
    handler: Handler
    query: QueryParser
    returns: tuple[Returns, ...]
    body: Mapping[str, object]
    headers: tuple[str, ...]
    streams: Callable[[RestRequest, Any], bool] | None
    prepare: Prepare | None
    example: object


class Handlers:
    """A group of routes, each of which is a method decorated with ``route``."""

    def __init__(self, service: Service, watches: RestWatches) -> None:
        self._service = service
        self._watches = watches

    @classmethod
    def routes(cls) -> list[Route]:
        """Return the routes in the order of their declaration."""
        return [each for each in vars(cls).values() if isinstance(each, Route)]


def route(
    operation: Rest | Row,
    *returns: Returns,
    body: type | Mapping[str, object] | None = None,
    headers: tuple[str, ...] = (),
    streams: Callable[[RestRequest, Any], bool] | None = None,
    prepare: Prepare | None = None,
    example: object = None,
) -> Callable[[Handler], Route]:
    """Declare a route that is served by a method ``(self, request, query, caller)``.

    The annotation of ``query`` declares the query parameters. In the OpenAPI document, the method's
    name is the operation ID, and its docstring is the summary. A GET route also serves HEAD.

    Args:
        operation: The method and path, or the RPC whose only REST operation this is.
        returns: The successful responses.
        body: The type of the JSON body, or the type for each media type.
        headers: The names of the request headers that the route reads.
        streams: Returns whether a request's headers ask for a ``Streaming`` response.
        prepare: A method ``(self, request, query)`` that returns the call that the handler would
            make for a head, if that is all it would do. The server then makes the call itself,
            which is faster. Only the most frequent requests need this.
        example: A valid body, for a media type that has no ``Body`` struct.
    """
    (rest,) = (operation,) if isinstance(operation, Rest) else operation.rest
    bodies = {JSON: body} if isinstance(body, type) else body or {}

    def declare(handler: Handler) -> Route:
        _, _, query, _ = inspect.signature(handler).parameters.values()
        parser = parser_of(query.annotation)
        return Route(rest, handler, parser, returns, bodies, headers, streams, prepare, example)

    return declare
