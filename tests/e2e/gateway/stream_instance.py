"""An instance with endless streams: WebSockets on port 9000, and gRPC calls on port 9001.

Both send back each message that starts with ``?``, and discard the others.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import grpc
from aiohttp import web

WEBSOCKET_PORT: Final = 9000
GRPC_PORT: Final = 9001


def respond(messages: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
    return (message for message in messages if message.startswith(b"?"))


async def serve_websocket(request: web.Request) -> web.WebSocketResponse:
    socket = web.WebSocketResponse()
    await socket.prepare(request)
    async for message in socket:
        if message.data.startswith(b"?"):
            await socket.send_bytes(message.data)
    return socket


def main() -> None:
    server = grpc.server(ThreadPoolExecutor(8))
    handlers = {"Chat": grpc.stream_stream_rpc_method_handler(respond)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test.Feed", handlers)])
    server.add_insecure_port(f"0.0.0.0:{GRPC_PORT}")
    server.start()
    app = web.Application()
    app.router.add_get("/", serve_websocket)
    web.run_app(app, port=WEBSOCKET_PORT)


if __name__ == "__main__":
    main()
