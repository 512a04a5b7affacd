"""Clients and instances for both HTTP versions that share no protocol code with the gateway."""

import asyncio
import contextlib
from dataclasses import dataclass, field, replace
from typing import Any

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection

from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer

type Fields = list[tuple[bytes, bytes]]


@dataclass
class Message:
    """A request or a response.

    Attributes:
        start: The method and target of a request, or the status of a response.
        interim: The interim responses that precede a response.
        is_complete: False if the message is cut short after its body.
    """

    start: bytes
    headers: Fields = field(default_factory=list)
    body: bytes = b""
    trailers: Fields = field(default_factory=list)
    interim: list[Message] = field(default_factory=list)
    is_complete: bool = True

    def values(self, name: bytes) -> list[bytes]:
        """Return the values of a header."""
        return [value for known, value in self.headers if known == name]


def _lines(fields: Fields) -> bytes:
    return b"".join(b"%b: %b\r\n" % each for each in fields) + b"\r\n"


def _fields(lines: list[bytes]) -> Fields:
    parts = [line.partition(b":") for line in lines if line.strip()]
    return [(name.lower(), value.strip(b" \t\r\n")) for name, _, value in parts]


def encode(message: Message) -> bytes:
    """Encode a message as HTTP/1.1. It is chunked if it has a body or trailers but no length."""
    line = b"HTTP/1.1 %b X\r\n" if message.start.isdigit() else b"%b HTTP/1.1\r\n"
    head = b"".join(map(encode, message.interim)) + line % message.start
    if message.values(b"content-length") or not (message.body or message.trailers):
        return head + _lines(message.headers) + message.body
    parts = [message.body[at : at + 9000] for at in range(0, len(message.body), 9000)]
    chunks = b"".join(b"%x\r\n%b\r\n" % (len(part), part) for part in parts)
    end = b"0\r\n" + _lines(message.trailers) if message.is_complete else b""
    return head + _lines([*message.headers, (b"transfer-encoding", b"chunked")]) + chunks + end


async def read_message(head: bytes, reader: Reader) -> Message:
    """Read the rest of an HTTP/1.1 message."""
    line, *lines = head.split(b"\r\n")
    start = line[9:12] if line.startswith(b"HTTP/") else line.rpartition(b" ")[0]
    message = Message(start, _fields(lines))
    try:
        if message.values(b"transfer-encoding"):
            while size := int(await reader.readuntil(b"\r\n"), 16):
                message.body += (await reader.readexactly(size + 2))[:-2]
            while (trailer := await reader.readuntil(b"\r\n")) != b"\r\n":
                message.trailers += _fields([trailer])
        for length in message.values(b"content-length"):
            message.body += await reader.readexactly(int(length))
    except asyncio.IncompleteReadError, ConnectionError:
        message.is_complete = False
    return message


async def call_http1(port: int, request: Message) -> Message:
    """Send a request on a new connection and return the response."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        writer.write(encode(request))
        interim: list[Message] = []
        async with asyncio.timeout(20):
            while True:
                response = await read_message(await reader.readuntil(b"\r\n\r\n"), reader)
                if not response.start.startswith(b"1"):
                    response.interim = interim
                    return response
                interim.append(response)


def _send_http2(connection: H2Connection, message: Message, pseudo: Fields) -> None:
    is_last = message.is_complete and not (message.body or message.trailers)
    connection.send_headers(1, pseudo + message.headers, end_stream=is_last)
    if message.body:
        is_last = message.is_complete and not message.trailers
        connection.send_data(1, message.body, end_stream=is_last)
    if message.trailers:
        connection.send_headers(1, message.trailers, end_stream=True)
    if not message.is_complete:
        connection.reset_stream(1)


async def _read_http2(connection: H2Connection, reader: Reader, writer: Writer) -> Message:
    message = Message(b"", is_complete=False)
    writer.write(connection.data_to_send())
    while data := await reader.read(65536):
        received: list[Any] = connection.receive_data(data)
        for event in received:
            if isinstance(event, events.InformationalResponseReceived):
                (_, status), *headers = event.headers
                message.interim.append(Message(status, [(each[0], each[1]) for each in headers]))
            elif isinstance(event, events.RequestReceived | events.ResponseReceived):
                message.headers = [(each[0], each[1]) for each in event.headers]
                names = (b":status", b":method", b":path")
                message.start = b" ".join(value for n in names for value in message.values(n))
            elif isinstance(event, events.DataReceived):
                message.body += event.data
            elif isinstance(event, events.TrailersReceived):
                message.trailers = [(each[0], each[1]) for each in event.headers]
            elif isinstance(event, events.StreamEnded | events.StreamReset):
                message.is_complete = isinstance(event, events.StreamEnded)
                return message
        writer.write(connection.data_to_send())
    return message


async def call(front: Gateway, protocol: str, request: Message) -> Message:
    """Send a request to the host ``web``, using ``http`` or ``h2c``."""
    if protocol == "http":
        return await call_http1(
            front.port, replace(request, headers=[(b"host", b"web"), *request.headers])
        )
    reader, writer = await front.open()
    with contextlib.closing(writer):
        connection = H2Connection()
        connection.initiate_connection()
        method, target = request.start.split(b" ")
        pseudo = [(b":method", method), (b":path", target), (b":scheme", b"http")]
        _send_http2(connection, request, [*pseudo, (b":authority", b"web")])
        async with asyncio.timeout(20):
            return await _read_http2(connection, reader, writer)


class RecordingInstance(FakeInstance):
    """An instance that records requests and sends a fixed response.

    Over HTTP/2, it serves one request.
    """

    def __init__(self, protocol: str = "http", response: Message | None = None) -> None:
        super().__init__(self._respond_http2 if protocol == "h2c" else self._respond_http1)
        self._response = response or Message(b"200", [(b"content-length", b"0")])
        self.requests: list[Message] = []

    async def _respond_http1(self, head: bytes, reader: Reader, writer: Writer) -> None:
        self.requests.append(await read_message(head, reader))
        writer.write(encode(self._response))
        if not self._response.is_complete:
            writer.close()

    async def _respond_http2(self, head: bytes, reader: Reader, writer: Writer) -> None:
        connection = H2Connection(H2Configuration(client_side=False))
        connection.initiate_connection()
        connection.receive_data(head)
        self.requests.append(await _read_http2(connection, reader, writer))
        for interim in self._response.interim:
            connection.send_headers(1, [(b":status", interim.start), *interim.headers])
        _send_http2(connection, self._response, [(b":status", self._response.start)])
        writer.write(connection.data_to_send())
        writer.write_eof()
        await reader.read()
