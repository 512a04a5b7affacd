"""A JSON client for in-process clusters.

It goes through the real JSON handlers and skips only the connection.
"""

import asyncio
import base64
import json
from typing import TYPE_CHECKING, Any, NamedTuple

from kvstore.member.api.json.unary import unary_calls
from kvstore.member.rpc.context import CallContext

if TYPE_CHECKING:
    from kvstore.member.api.response import HttpResponse
    from tests.support.cluster import Cluster
    from tests.support.host import Host

JsonObject = dict[str, Any]


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


class JsonResponse(NamedTuple):
    """A response as the client sees it."""

    status: int
    body: JsonObject

    @property
    def ok(self) -> bool:
        return self.status == 200


class JsonClient:
    """One client of a cluster.

    Args:
        cluster: A running cluster.
        host: The member to call. Defaults to the first.
    """

    def __init__(self, cluster: Cluster, host: Host | None = None) -> None:
        self.cluster = cluster
        self.host = host or cluster[0]
        self.token: str | None = None

    def at(self, host: Host) -> JsonClient:
        """Return the same client, connected to another member."""
        result = JsonClient(self.cluster, host)
        result.token = self.token
        return result

    async def call(
        self,
        path: str,
        body: JsonObject | bytes | None = None,
        *,
        seconds: float | None = None,
        has_leader: bool = False,
    ) -> JsonResponse:
        """Call a path under ``/v3`` and wait for the response."""
        return await self.begin(path, body, seconds=seconds, has_leader=has_leader)

    def begin(
        self,
        path: str,
        body: JsonObject | bytes | None = None,
        *,
        seconds: float | None = None,
        has_leader: bool = False,
    ) -> asyncio.Future[JsonResponse]:
        """Like ``call``, but return without waiting."""
        responded: asyncio.Future[JsonResponse] = self.cluster.loop.create_future()
        caller = CallContext(self.token, seconds, has_leader)
        data = body if isinstance(body, bytes) else json.dumps(body or {}).encode()
        service: Any = self.host.service
        call = unary_calls(service)[f"/v3{path}"]
        self.host.run(
            call.begin,
            data,
            caller,
            lambda outcome: responded.set_result(_decode(call.finish(outcome))),
        )
        return responded

    async def call_ok(self, path: str, body: JsonObject | None = None) -> JsonObject:
        """Make a call and assert that it succeeds."""
        seen = await self.call(path, body)
        assert seen.ok, f"{path} {body}: {seen}"
        return seen.body

    async def log_in(self, name: str, password: str) -> None:
        """Authenticate as this user for all later calls."""
        response = await self.call_ok("/auth/authenticate", {"name": name, "password": password})
        self.token = response["token"]

    async def enable_auth(self) -> None:
        """Create root, enable authentication and log in as root."""
        await self.call_ok("/auth/user/add", {"name": "root", "password": "secret"})
        await self.call_ok("/auth/role/add", {"name": "root"})
        await self.call_ok("/auth/user/grant", {"user": "root", "role": "root"})
        await self.call_ok("/auth/enable")
        await self.log_in("root", "secret")


def _decode(response: HttpResponse) -> JsonResponse:
    body = response.body or b"".join(response.slices or ())
    return JsonResponse(response.status, json.loads(body))
