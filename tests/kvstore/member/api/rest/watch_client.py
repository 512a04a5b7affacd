"""A client for REST watches that calls the router directly."""

import asyncio
import contextlib

from multidict import CIMultiDict

from kvstore.member.api.rest.request import RestRequest
from kvstore.member.api.rest.router import RestRouter
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.member.server.counters import Counters
from kvstore.member.server.inflight import InflightRequests, idle_timeout
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.fake_service import FakeService


class Client:
    """A client that calls the router directly and reads a stream's chunks."""

    def __init__(self):
        self.service = FakeService()
        self.service.revision = 9
        self.running = InflightRequests(Counters()).stream
        self.router = RestRouter(
            self.service, self.running, idle_timeout, lambda: CountedBudget(100), 1000
        )

    async def ask(self, method, path, query="", body=b"", caller=ANONYMOUS_CALLER, **headers):
        names = CIMultiDict({name.replace("_", "-"): text for name, text in headers.items()})
        route = self.router.route(method, path)
        return await route.handle(RestRequest(method, route.rest, query, names, body), caller)

    @contextlib.asynccontextmanager
    async def events(self, path, query, **headers):
        streaming = await self.ask("GET", path, query, **headers)
        async with contextlib.aclosing(streaming.chunks) as chunks:
            yield chunks
        assert all(watch.closed for watch in self.service.watches)

    async def watching(self, count):
        while len(self.service.watches) < count:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0)

    @property
    def watch(self):
        return self.service.watches[-1]

    @property
    def created(self):
        return self.watch.requests[0].create_request
