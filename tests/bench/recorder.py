"""A proxy that records one client's calls, and can act as a slow or a dead member."""

import contextlib
import json
import socket
import threading
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple


class Call(NamedTuple):
    endpoint: Endpoint
    connection: socket.socket
    path: str
    body: dict[str, Any]


class Endpoint(ThreadingHTTPServer):
    """One of a client's endpoints. It also passes that client's health checks."""

    def __init__(self, member_url: str, calls: list[Call]) -> None:
        super().__init__(("127.0.0.1", 0), _Relay)
        self.member_url = member_url
        self.address = f"127.0.0.1:{self.server_port}"
        self.calls = calls
        self.connections: set[socket.socket] = set()
        """The open connections that have carried a call."""
        self.may_respond = threading.Event()
        self.may_respond.set()

    def kill(self) -> None:
        self.shutdown()
        self.socket.close()
        self.may_respond.set()
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class _Relay(BaseHTTPRequestHandler):
    server: Endpoint
    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            super().handle()
        self.server.connections.discard(self.connection)

    def do_GET(self) -> None:
        if self.path != "/":
            self._record({})
        self._respond(b"")

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self._record(json.loads(body))
        with urllib.request.urlopen(self.server.member_url + self.path, body) as response:
            content = response.read()
        self.server.may_respond.wait()
        self._respond(content)

    def _record(self, body: dict[str, Any]) -> None:
        self.server.connections.add(self.connection)
        self.server.calls.append(Call(self.server, self.connection, self.path, body))

    def _respond(self, body: bytes) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


@contextlib.contextmanager
def recording(member_url: str, calls: list[Call]) -> Iterator[Endpoint]:
    with Endpoint(member_url, calls) as endpoint:
        threading.Thread(target=endpoint.serve_forever, args=(0.05,)).start()
        try:
            yield endpoint
        finally:
            endpoint.kill()
