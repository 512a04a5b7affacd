"""A grpcio server that acts as a service instance."""

import asyncio
from collections.abc import AsyncIterator

import grpc
import grpc.aio

MIB = 1 << 20


class Calls(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """A service whose messages are bytes."""

    def __init__(self) -> None:
        self.cancelled = asyncio.Event()
        self.resumed = asyncio.Event()
        self.poured = 0
        self.metadata: dict[str, str] = {}
        self.health = b"\x08\1"

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        kinds = {
            "Check": grpc.unary_unary_rpc_method_handler(self.check),
            "Echo": grpc.unary_unary_rpc_method_handler(self.echo),
            "Fail": grpc.unary_unary_rpc_method_handler(self.fail),
            "Hang": grpc.unary_unary_rpc_method_handler(self.hang),
            "Count": grpc.unary_stream_rpc_method_handler(self.count),
            "Pour": grpc.unary_stream_rpc_method_handler(self.pour),
            "Pause": grpc.unary_stream_rpc_method_handler(self.pause),
            "Sum": grpc.stream_unary_rpc_method_handler(self.sum),
            "Chat": grpc.stream_stream_rpc_method_handler(self.chat),
        }
        return kinds.get(str(details.method).rpartition("/")[2])

    async def check(self, request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        del context
        assert request == b""
        return self.health

    async def echo(self, request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        self.metadata = dict(context.invocation_metadata())
        await context.send_initial_metadata((("x-first", "1"),))
        context.set_trailing_metadata((("x-last", "2"), ("some-bin", b"\0\xff")))
        return request

    async def fail(self, request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        await context.abort(grpc.StatusCode.NOT_FOUND, "no such thing: ä %")
        return request

    async def hang(self, request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        del context
        try:
            await asyncio.sleep(60)
        except asyncio.CancelledError:
            self.cancelled.set()
            raise
        return request

    async def count(
        self, request: bytes, context: grpc.aio.ServicerContext
    ) -> AsyncIterator[bytes]:
        del context
        for number in range(int(request)):
            yield b"%d" % number

    async def pour(self, request: bytes, context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
        del request, context
        while True:
            yield bytes(MIB)
            self.poured += 1

    async def pause(
        self, request: bytes, context: grpc.aio.ServicerContext
    ) -> AsyncIterator[bytes]:
        del request, context
        yield b"before"
        await self.resumed.wait()
        yield b"after"

    async def sum(self, requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> bytes:
        del context
        return b"%d" % sum([len(request) async for request in requests])

    async def chat(
        self, requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext
    ) -> AsyncIterator[bytes]:
        del context
        async for request in requests:
            yield request.upper()


class GrpcInstance:
    """A grpcio server."""

    def __init__(self, credentials: grpc.ServerCredentials | None = None) -> None:
        self.calls = Calls()
        self._server = grpc.aio.server(options=[("grpc.max_receive_message_length", 64 * MIB)])
        self._server.add_generic_rpc_handlers((self.calls,))
        address = "127.0.0.1:0"
        if credentials is None:
            self.port = self._server.add_insecure_port(address)
        else:
            self.port = self._server.add_secure_port(address, credentials)

    async def stop(self) -> None:
        await self._server.stop(0)

    async def start(self) -> None:
        await self._server.start()
