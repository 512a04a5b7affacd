"""Clients that open every kind of connection and stream, and end them in every way."""

import base64
import enum
import json
import socket
import ssl
import struct
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

import hpack

from kvstore.shared.http.h2 import frames
from tests.e2e.processes import READY_SECONDS

KEY: Final = "visited"
"""The key that the visits read and watch. It must have ``VALUE``."""
VALUE: Final = b"the value"
SERVICE: Final = "visited"
PREFIX: Final = "config/visited/"
"""A prefix that must have a key."""


class Target(NamedTuple):
    """A member, or a gateway that forwards to one.

    Attributes:
        authority: The ``Host`` header.
        ca_file: The CA of a TLS port, or "".
    """

    host: str
    port: int
    authority: str
    token: str
    ca_file: str = ""


class Request(NamedTuple):
    """A request, and the text that shows it is in progress or complete.

    Attributes:
        expected: Empty if the server sends nothing yet.
        is_open: Whether the client has more to send.
    """

    method: str
    path: str
    expected: bytes
    body: bytes = b""
    headers: Mapping[str, str] = {}
    is_open: bool = False


class Ending(enum.Enum):
    """How a client leaves."""

    CLOSE = enum.auto()
    RESET = enum.auto()
    CANCEL = enum.auto()
    """It cancels its stream, or shuts down its side of an HTTP/1 connection."""
    GARBAGE = enum.auto()


def _field(number: int, value: bytes) -> bytes:
    return bytes([number << 3 | 2, len(value)]) + value


def _grpc(path: str, message: bytes, expected: bytes, *, is_open: bool = False) -> Request:
    headers = {"content-type": "application/grpc", "te": "trailers", "grpc-timeout": "300S"}
    body = struct.pack(">BI", 0, len(message)) + message
    return Request("POST", path, expected, body, headers, is_open)


def _json(path: str, message: object, expected: bytes) -> Request:
    return Request("POST", f"/v3/{path}", expected, json.dumps(message).encode())


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


_WATCH: Final = {"create_request": {"key": _base64(KEY)}}


def http_requests(lease: int, revision: int) -> list[Request]:
    """Return the requests for HTTP/1 and HTTP/2, given a lease and the current revision."""
    wait = f"wait=5m&revision={revision}"
    return [
        Request("GET", f"/v1/kv/{KEY}", VALUE),
        Request("GET", "/v1/kv/missing", b"}"),
        Request("GET", f"/v1/kv/{KEY}?revision=x", b"revision"),
        Request("GET", f"/v1/kv/{KEY}?search=value", b"found"),
        Request("GET", f"/v1/kv/{KEY}?prefix", VALUE, headers={"accept": "application/x-ndjson"}),
        Request("GET", f"/v1/kv/{KEY}?watch", b"changes follow"),
        Request("GET", f"/v1/kv/{KEY}?{wait}", b""),
        Request("GET", f"/v1/services/{SERVICE}?watch", b"id:"),
        Request("GET", f"/v1/services/{SERVICE}?watch&passing", b"id:"),
        Request("GET", f"/v1/services/{SERVICE}?{wait}", b""),
        Request("GET", f"/v1/config?prefix={PREFIX}&format=json", b"{"),
        Request("GET", f"/v1/config?prefix={PREFIX}&format=json&{wait}", b""),
        Request("PUT", "/v1/kv/expiring?ttl=2s", b"revision", VALUE),
        Request("PUT", "/v1/kv/incomplete", b"", VALUE, {"content-length": "99"}, is_open=True),
        Request("GET", "/metrics", b"# HELP"),
        Request("GET", "/ui/", b"<html"),
        Request("GET", "/ui/missing", b""),
        _json("kv/range", {"key": _base64(KEY)}, b"kvs"),
        _json("kv/range", {"key": _base64(KEY), "revision": 1 << 40}, b"future"),
        _json("watch", _WATCH, b"created"),
        _json("lease/keepalive", {"ID": lease}, b"TTL"),
        _json("lock/lock", {"name": _base64("lock"), "lease": lease}, b""),
        _json("election/observe", {"name": _base64("election")}, b""),
        _json("maintenance/snapshot", {}, b"blob"),
    ]


def grpc_requests(lease: int) -> list[Request]:
    """Return the gRPC calls. The lease's ID must be below 128."""
    key = _field(1, KEY.encode())
    return [
        _grpc("/etcdserverpb.KV/Range", key, VALUE),
        _grpc("/etcdserverpb.KV/Range", b"\xff", b""),
        _grpc("/etcdserverpb.KV/Range", key, b"", is_open=True),
        _grpc("/etcdserverpb.KV/Missing", b"", b""),
        _grpc("/etcdserverpb.Watch/Watch", _field(1, key), b"\x18\x01", is_open=True),
        _grpc("/etcdserverpb.Watch/Watch", _field(1, key), b"\x18\x01"),
        _grpc("/etcdserverpb.Lease/LeaseKeepAlive", bytes([8, lease]), b"", is_open=True),
        _grpc("/etcdserverpb.Maintenance/Snapshot", b"", b""),
        _grpc("/v3lockpb.Lock/Lock", _field(1, b"lock") + bytes([16, lease]), b""),
        _grpc("/v3electionpb.Election/Observe", _field(1, b"election"), b""),
        _grpc("/grpc.health.v1.Health/Watch", b"", b"\x08\x01"),
        _grpc(
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            _field(7, b"*"),
            b"etcdserverpb",
            is_open=True,
        ),
    ]


class Visit:
    """One connection."""

    def __init__(self, target: Target, *, is_http2: bool = False) -> None:
        self._target = target
        self._is_http2 = is_http2
        self._socket = socket.create_connection((target.host, target.port), READY_SECONDS)
        if target.ca_file:
            context = ssl.create_default_context(cafile=target.ca_file)
            context.set_alpn_protocols(["h2" if is_http2 else "http/1.1"])
            self._socket = context.wrap_socket(self._socket, server_hostname=target.host)

    def send(self, request: Request) -> Visit:
        """Send a request, and wait for the expected text."""
        headers = dict(request.headers)
        if self._target.token:
            headers["authorization"] = f"Bearer {self._target.token}"
        encode = self._http2 if self._is_http2 else self._http1
        self._exchange(encode(request, headers), request.expected, request.path)
        return self

    def open_websocket(self, path: str, message: object, expected: bytes) -> Visit:
        """Upgrade the connection, send a message, and wait for the expected text."""
        headers = {
            "connection": "upgrade",
            "upgrade": "websocket",
            "sec-websocket-version": "13",
            "sec-websocket-key": _base64("sixteen bytes..."),
        }
        self.send(Request("GET", path, b"\r\n\r\n", headers=headers))
        text = json.dumps(message).encode()
        self._exchange(bytes([0x81, 0x80 | len(text), 0, 0, 0, 0]) + text, expected, path)
        return self

    def end(self, ending: Ending) -> None:
        """Leave. The server may have closed the connection already."""
        with self._socket, suppress(OSError):
            if ending is Ending.RESET:
                self._socket.setsockopt(
                    socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
                )
                return
            if ending is Ending.GARBAGE:
                self._socket.sendall(b"\xff" * 64)
            elif ending is Ending.CANCEL and self._is_http2:
                code = struct.pack(">I", frames.ErrorCode.CANCEL)
                self._socket.sendall(frames.frame(frames.RST_STREAM, 0, 1, code))
            elif ending is Ending.CANCEL:
                self._socket.shutdown(socket.SHUT_WR)
            # Unread data would turn the close into a reset.
            self._socket.setblocking(False)
            while self._socket.recv(1 << 16):
                pass

    def _exchange(self, data: bytes, expected: bytes, path: str) -> None:
        self._socket.sendall(data)
        received = b""
        while expected not in received:
            try:
                chunk = self._socket.recv(1 << 16)
            except TimeoutError:
                chunk = b""
            assert chunk, f"{path} at {self._target[:3]}: expected {expected!r} in {received!r}"
            received += chunk

    def _http1(self, request: Request, headers: Mapping[str, str]) -> bytes:
        fields = {"host": self._target.authority, "content-length": len(request.body), **headers}
        lines = [f"{request.method} {request.path} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in fields.items()]
        return "\r\n".join([*lines, "", ""]).encode() + request.body

    def _http2(self, request: Request, headers: Mapping[str, str]) -> bytes:
        fields = {
            ":method": request.method,
            ":scheme": "https" if self._target.ca_file else "http",
            ":authority": self._target.authority,
            ":path": request.path,
            **headers,
        }
        block: bytes = hpack.Encoder().encode(list(fields.items()))
        return (
            frames.PREFACE
            + frames.settings({})
            + frames.frame(frames.HEADERS, frames.END_HEADERS, 1, block)
            + frames.frame(
                frames.DATA, 0 if request.is_open else frames.END_STREAM, 1, request.body
            )
        )


@contextmanager
def visiting(target: Target, lease: int, revision: int, ending: Ending) -> Iterator[None]:
    """Keep one connection of every kind open during the block."""
    visits: list[Visit] = []

    def connect(to: Target = target, *, is_http2: bool = False) -> Visit:
        visits.append(Visit(to, is_http2=is_http2))
        return visits[-1]

    try:
        # Clients that never send a request, or never start the TLS handshake.
        connect()
        connect(target._replace(ca_file=""))
        for is_http2 in (False, True):
            for request in http_requests(lease, revision):
                connect(is_http2=is_http2).send(request)
            stranger = connect(target._replace(token="unknown"), is_http2=is_http2)
            stranger.send(Request("GET", f"/v1/kv/{KEY}?watch", b"token"))
        for request in grpc_requests(lease):
            connect(is_http2=True).send(request)
        connect().open_websocket("/v3/watch", _WATCH, b"created")
        connect().open_websocket("/v3/lease/keepalive", {"ID": lease}, b"TTL")
        yield
    finally:
        for visit in visits:
            visit.end(ending)
