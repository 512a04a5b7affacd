"""The gRPC health checking protocol.

As in etcd, a member reports SERVING until it shuts down, regardless of alarms or leadership.
Health-checking clients send nothing to a server that is not serving, so they could neither delete
keys to free space nor disarm the alarm. Use ``/health`` and ``/readyz`` over HTTP to check whether
the member can do useful work.
"""

import asyncio
import enum
from collections.abc import Iterable
from typing import Annotated, Final

import msgspec

from kvstore.errors import Code, KvError
from kvstore.member.api.grpc.decode import decode
from kvstore.member.api.grpc.encode import encode
from kvstore.member.api.grpc.interfaces import Call, MessageStream, Unary
from kvstore.member.api.grpc.stream_calls import only_request
from kvstore.member.api.response import Leave, Reply
from kvstore.member.rpc.context import CallContext
from kvstore.types import Record
from kvstore.types.rows import GrpcMethod, Shape


class ServingStatus(enum.IntEnum):
    """HealthCheckResponse.ServingStatus."""

    UNKNOWN = 0
    SERVING = 1
    NOT_SERVING = 2
    SERVICE_UNKNOWN = 3


AnyServingStatus = Annotated[int, msgspec.Meta(extra={"wire": ServingStatus})]


class HealthCheckRequest(Record):
    """A request for the status of a service, or of the whole server if the name is empty."""

    service: str = ""


class HealthCheckResponse(Record):
    """The status of a service."""

    status: AnyServingStatus = ServingStatus.UNKNOWN


_CHECK: Final = "/grpc.health.v1.Health/Check"
_WATCH: Final = "/grpc.health.v1.Health/Watch"
CALLS: Final = (
    GrpcMethod("check", lambda: (HealthCheckRequest, HealthCheckResponse), Shape.UNARY, _CHECK),
    GrpcMethod(
        "watch", lambda: (HealthCheckRequest, HealthCheckResponse), Shape.SERVER_STREAM, _WATCH
    ),
)


class Health:
    """The Health service of one member.

    Args:
        services: The service names that clients may check.
    """

    def __init__(self, services: Iterable[str]) -> None:
        # The empty name stands for the whole server.
        self._services = frozenset(("", *services))
        self._draining = asyncio.Event()

    def calls(self) -> dict[str, Call]:
        """Return the Check and Watch handlers, keyed by path."""
        return {_CHECK: Unary(self.check, encode), _WATCH: self.watch}

    def drain(self) -> None:
        """Report NOT_SERVING from now on, so that clients move to another member."""
        self._draining.set()

    def check(self, data: bytes, _caller: CallContext, reply: Reply) -> Leave | None:
        """Reply with a service's status, or NOT_FOUND for an unknown service."""
        try:
            request = decode(HealthCheckRequest, data)
        except KvError as error:
            reply(error)
            return None
        if request.service in self._services:
            reply(HealthCheckResponse(self._status()))
        else:
            reply(KvError(Code.NOT_FOUND, "unknown service"))
        return None

    async def watch(self, stream: MessageStream, _caller: CallContext) -> None:
        """Stream a service's status until the server shuts down."""
        request = await only_request(HealthCheckRequest, stream)
        if request.service not in self._services:
            await stream.send([encode(HealthCheckResponse(ServingStatus.SERVICE_UNKNOWN))])
            # The protocol keeps the stream open in case the service appears, though ours never
            # will.
            await self._draining.wait()
            return
        if not self._draining.is_set():
            await stream.send([encode(HealthCheckResponse(ServingStatus.SERVING))])
            await self._draining.wait()
        await stream.send([encode(HealthCheckResponse(ServingStatus.NOT_SERVING))])

    def _status(self) -> ServingStatus:
        return ServingStatus.NOT_SERVING if self._draining.is_set() else ServingStatus.SERVING
