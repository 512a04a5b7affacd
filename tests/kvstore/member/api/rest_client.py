"""A REST client for a member of an in-process cluster.

It checks every exchange against the OpenAPI document.
"""

import json
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

from multidict import CIMultiDict

from kvstore.errors import KvError
from kvstore.member.api.rest.errors import rest_error
from kvstore.member.api.rest.request import RestRequest
from kvstore.member.api.rest.router import RestRouter
from kvstore.member.api.rest.watch import Streaming
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.server.counters import Counters
from kvstore.member.server.inflight import InflightRequests, idle_timeout
from kvstore.util.time_slicing import CountedBudget
from tests.e2e.sockets import request as http_request
from tests.kvstore.member.api.rest_conformance import check_exchange
from tests.kvstore.member.api.rest_wire import exchange, server_of

if TYPE_CHECKING:
    from tests.support.host import Host


class Response:
    """A complete response."""

    def __init__(self, status: int, head: bytes, body: bytes) -> None:
        self.status = status
        self.headers = CIMultiDict(
            [line.partition(": ")[::2] for line in head.decode().splitlines()]
        )
        self.body = body

    @property
    def revision(self) -> int:
        return int(self.headers["X-Kvstore-Revision"])

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class RestClient:
    """A client of one member.

    Args:
        host: The member to call.
        caller: The credentials to use.
    """

    version: str | None = None
    """The HTTP version of complete exchanges, or None to call the router directly."""

    def __init__(self, host: Host, caller: CallContext = ANONYMOUS_CALLER) -> None:
        self._host = host
        self.caller = caller
        service: Any = host.service
        self._service = service
        self._server: Any = None
        running = InflightRequests(Counters()).stream
        self._router = RestRouter(
            service, running, idle_timeout, lambda: CountedBudget(1000), 100_000
        )

    async def __call__(
        self, method: str, target: str, body: bytes = b"", **headers: str
    ) -> Response:
        assert self._host.process is not None
        asked = self._ask(method, target, body, headers)
        response: Response = await self._host.process.spawn(asked)
        check_exchange(self._router, method, target, body, response)
        return response

    async def events(self, target: str, count: int, **headers: str) -> list[str]:
        """Return a stream's first events as ``name id``, including end and compaction events."""
        assert self._host.process is not None
        result: list[str] = await self._host.process.spawn(self._listen(target, count, headers))
        return result

    async def first_event(self, target: str, name: bytes) -> bytes:
        """Return the bytes of a stream's first event with this name."""
        assert self._host.process is not None
        result: bytes = await self._host.process.spawn(self._first_event(target, name))
        return result

    async def _first_event(self, target: str, name: bytes) -> bytes:
        response = await self._open(target, {})
        received = response.first
        async with aclosing(response.chunks) as chunks:
            while True:
                for block in received.split(b"\n\n")[:-1]:
                    if block.startswith(b"event: %b\n" % name):
                        return block
                received += await anext(chunks)

    async def _open(self, target: str, headers: dict[str, str]) -> Streaming:
        path, _, query = target.partition("?")
        names = CIMultiDict({name.replace("_", "-"): text for name, text in headers.items()})
        route = self._router.route("GET", path)
        request = RestRequest("GET", route.rest, query, names, b"")
        response = await self._router.respond(route, request, self.caller)
        assert isinstance(response, Streaming)
        return response

    async def _listen(self, target: str, count: int, headers: dict[str, str]) -> list[str]:
        response = await self._open(target, headers)
        result: list[str] = []
        async with aclosing(response.chunks) as chunks:
            while len(result) < count:
                blocks = (await anext(chunks)).decode().split("\n\n")
                fields = [
                    dict(line.split(": ", 1) for line in block.splitlines()) for block in blocks
                ]
                result += [f"{it['event']} {it.get('id')}" for it in fields if "event" in it]
        return result

    async def _ask(
        self, method: str, target: str, body: bytes, headers: dict[str, str]
    ) -> Response:
        path, _, query = target.partition("?")
        names = CIMultiDict({name.replace("_", "-"): text for name, text in headers.items()})
        if self.version is not None:
            raw = http_request(method, target, body, *map(": ".join, names.items()))
            self._server = self._server or server_of(self._service, self._router)
            sent = await exchange(self._server, self.caller, self.version, raw)
            return Response(sent.status, "\r\n".join(sent.lines).encode(), sent.body)
        try:
            route = self._router.route(method, path)
            request = RestRequest(method, route.rest, query, names, body)
            response = await self._router.respond(route, request, self.caller)
            if isinstance(response, Streaming):
                async with aclosing(response.chunks) as chunks:
                    body = response.first + b"".join([chunk async for chunk in chunks])
                    return Response(200, response.head, body)
        except KvError as error:
            response = rest_error(error)
        return Response(
            response.status, response.head, response.body or b"".join(response.slices or ())
        )
