"""The v3 API over WebSocket (RFC 6455).

As in etcd's gateway, client messages form the request body, and each response line becomes a
message. This gives streams to clients that cannot write a request and read its response at the same
time. Browsers cannot set headers, so the token may come in ``Sec-WebSocket-Protocol: Bearer,
<token>`` or in the ``token`` cookie. When the call ends, the connection closes without a close
frame.
"""

import asyncio
import struct
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, Literal

from aiohttp import WSCloseCode, WSMsgType, web

from kvstore.errors import Code, KvError
from kvstore.member.api.error_map import error_body, stream_error_line
from kvstore.member.api.json.decode import Malformed
from kvstore.member.api.json.streams import Stream
from kvstore.member.api.json.unary import UnaryCall
from kvstore.member.api.limits import ApiLimits
from kvstore.member.rpc.context import CallContext, Sending
from kvstore.member.rpc.request_size import message_exceeds
from kvstore.member.server.counters import timed
from kvstore.member.server.inflight import InflightRequests
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.member.server.websocket_headers import websocket_caller
from kvstore.util.cycles import drop_frames
from kvstore.waiting import wait_done

_FINAL: Final = 0x80
_BEARER: Final = "Bearer"
_WAITING_MAX: Final = 16
"""Maximum queued client messages before backpressure applies."""

_DATA: Final = (WSMsgType.TEXT, WSMsgType.BINARY)


class _Socket(web.WebSocketResponse[Literal[False]]):
    """A WebSocket that records an oversized message, which aiohttp handles by closing."""

    is_too_large = False

    async def close(self, *, code: int = WSCloseCode.OK, **options: Any) -> bool:
        self.is_too_large |= code == WSCloseCode.MESSAGE_TOO_BIG
        try:
            return await super().close(code=code, **options)
        finally:
            # aiohttp keeps the error, whose frames refer back to the socket.
            drop_frames(self.exception())


class Websockets:
    """The WebSocket handler for all v3 paths.

    Args:
        unary: The unary handlers, keyed by path.
        streams: The streaming handlers, keyed by path.
        limits: Request limits.
        running: The long-running requests.
        caller_of: Builds a call context from a request's standard headers.
        slow_requests: The slow request log.
        sending: Accounts for large responses.
        note_limit: Logs a request's error if a limit caused it.
    """

    def __init__(
        self,
        unary: Mapping[str, UnaryCall],
        streams: Mapping[str, Stream],
        limits: ApiLimits,
        running: InflightRequests,
        caller_of: Callable[[web.BaseRequest], CallContext],
        slow_requests: SlowRequests,
        sending: Sending,
        note_limit: Callable[[web.Request, KvError], None],
    ) -> None:
        self._note_limit = note_limit
        self._slow_requests = slow_requests
        self._sending = sending
        self._caller_of = caller_of
        self._unary = unary
        self._streams = streams
        self._limits = limits
        self._running = running

    async def serve(self, request: web.Request) -> web.StreamResponse:
        """Accept a WebSocket and serve the RPC for the request's path.

        Raises:
            KvError: A header is malformed.
            web.HTTPException: The handshake is invalid.
            ConnectionError: The client disconnected.
        """
        caller = websocket_caller(request.headers, self._caller_of(request))
        offered = request.headers.get("Sec-WebSocket-Protocol", "").split(",")
        socket = _Socket(
            # Like etcd, silently ignore other subprotocols.
            protocols=(_BEARER,) if offered[0].strip() == _BEARER else (),
            compress=False,
            # aiohttp's bound is exclusive.
            max_msg_size=self._limits.json_body_bytes_max + 1,
            timeout=self._limits.linger_seconds,
            decode_text=False,
        )
        await socket.prepare(request)
        exchange = SocketExchange(socket, is_stream=request.path in self._streams)
        work = self._converse(exchange, request, caller)
        conversation = asyncio.ensure_future(self._running.guarded(work))
        reading = asyncio.ensure_future(exchange.read())
        try:
            await wait_done([conversation, reading], return_when=asyncio.FIRST_COMPLETED)
        finally:
            if socket.is_too_large:
                self._note_limit(request, message_exceeds(self._limits.json_body_bytes_max))
            for task in (conversation, reading):
                task.cancel()
            drop_frames(socket.exception())
            await asyncio.gather(conversation, reading, return_exceptions=True)
        # Like etcd, send no close frame.
        if request.transport is not None:
            request.transport.close()
        return socket

    async def _converse(
        self, exchange: SocketExchange, request: web.Request, caller: CallContext
    ) -> None:
        path = request.path
        stream = self._streams.get(path)
        call = self._unary.get(path)
        if stream is None and call is None:
            await exchange.send([error_body(Code.NOT_FOUND, "Not Found")])
            return
        try:
            if stream is not None:
                await self._running.stream(stream(exchange, caller), caller.timeout_seconds)
            elif call is not None:
                details = self._slow_requests.begin()
                details.caller, details.body = caller, await exchange.receive()
                with timed(call.counts, details):
                    response = await self._running.call(call, details.body, caller)
                if response.slices is None:
                    await exchange.send([response.body])
                    return
                release = self._sending(caller, details.outcome)
                try:
                    await _send_fragments(request, response.slices)
                finally:
                    release()
        except KvError as error:
            self._note_limit(request, error)
            if exchange.is_within_message:
                return
            if stream is None or (isinstance(error, Malformed) and not exchange.is_open):
                await exchange.send([error_body(error.code, error.message, error.hint)])
            else:
                await exchange.send([stream_error_line(error)])


def _fragment(data: bytes, first_byte: int) -> bytes:
    """Encode an unmasked frame with the shortest length field (RFC 6455 §5.2)."""
    size = len(data)
    if size < 126:
        return struct.pack("!BB", first_byte, size) + data
    if size < 1 << 16:
        return struct.pack("!BBH", first_byte, 126, size) + data
    return struct.pack("!BBQ", first_byte, 127, size) + data


async def _send_fragments(request: web.Request, slices: Iterable[bytes]) -> None:
    """Send one text message as the client accepts it. aiohttp can only send whole messages."""
    opcode = WSMsgType.TEXT
    for part in slices:
        await request.writer.write(_fragment(part, opcode))
        opcode = WSMsgType.CONTINUATION
        await asyncio.sleep(0)
    await request.writer.write(_fragment(b"", _FINAL | opcode))


class SocketExchange:
    """A ``JsonConversation`` over a WebSocket.

    Args:
        socket: An open WebSocket.
        is_stream: Whether several requests are allowed. If not, later ones are dropped.
    """

    def __init__(self, socket: web.WebSocketResponse[Literal[False]], *, is_stream: bool) -> None:
        self._socket = socket
        self._is_stream = is_stream
        self._requests: asyncio.Queue[bytes] = asyncio.Queue(_WAITING_MAX)
        self._parts: list[bytes] = []
        self.is_open = False
        """Whether any message has been sent."""

    @property
    def is_within_message(self) -> bool:
        """Whether a message is partly buffered."""
        return bool(self._parts)

    async def read(self) -> None:
        """Read messages and respond to pings until the client disconnects.

        This runs even during unary calls, because it is the only way to notice a disconnect before
        the response is ready.
        """
        has_request = False
        while (message := await self._socket.receive()).type in _DATA:
            if self._is_stream or not has_request:
                has_request = True
                await self._requests.put(message.data + b"\n")

    async def receive(self) -> bytes:
        """Return the next message."""
        return await self._requests.get()

    async def send(self, messages: list[bytes]) -> None:
        """Send each line as a message."""
        self.is_open = True
        for message in messages:
            await self._socket.send_frame(message.removesuffix(b"\n"), WSMsgType.TEXT)

    def begin_parts(self, size_bytes: int) -> None:
        """Ignore the size, because the parts are buffered."""

    async def send_part(self, part: bytes, *, last: bool) -> None:
        """Buffer a part, and send the message once complete: a frame starts with its length."""
        self._parts.append(part)
        if last:
            message = b"".join(self._parts)
            self._parts.clear()
            await self.send([message])
