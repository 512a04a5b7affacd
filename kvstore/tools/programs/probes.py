"""The HTTP endpoints of ``run --listen-probes``."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any, Final

from kvstore.tools.errors import ArgumentError, ToolError

CONNECTIONS_MAX: Final = 64
"""Beyond this, the oldest connection is closed, so idle ones cannot fail a liveness probe."""
IDLE_SECONDS: Final = 5.0


@dataclass
class Probes:
    """The current results, which the supervisor updates."""

    is_ready: bool = False
    is_alive: bool = True


@contextlib.contextmanager
def serve_probes(address: str) -> Iterator[Probes]:
    """Serve ``/readyz`` and ``/livez`` for the block. An empty host means all interfaces.

    Raises:
        ToolError: The address is invalid or unavailable.
    """
    host, colon, port = address.rpartition(":")
    if not colon or "/" in host or not port.isdecimal() or not 0 < int(port) < 1 << 16:
        raise ArgumentError(f"--listen-probes must be HOST:PORT or :PORT, not {address!r}")
    try:
        server = _Server(host.strip("[]"), int(port))
    except OSError as error:
        raise ToolError(
            f"cannot listen on {address}: {error.strerror}; give --listen-probes a local address "
            "and a free port"
        ) from error
    with server:
        threading.Thread(target=server.serve_forever, name="kvstore-probes", daemon=True).start()
        try:
            yield server.probes
        finally:
            server.shutdown()


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = CONNECTIONS_MAX

    def __init__(self, host: str, port: int) -> None:
        if ":" in host or (not host and socket.has_dualstack_ipv6()):
            self.address_family = socket.AF_INET6
        self.probes = Probes()
        self._connections: list[socket.socket] = []
        super().__init__((host, port), _Handler)

    def server_bind(self) -> None:
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        super().server_bind()

    def process_request(self, request: Any, client_address: Any) -> None:
        self._connections = [each for each in self._connections if each.fileno() >= 0]
        if len(self._connections) >= CONNECTIONS_MAX:
            with contextlib.suppress(OSError):
                self._connections.pop(0).shutdown(socket.SHUT_RDWR)
        self._connections.append(request)
        super().process_request(request, client_address)


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = IDLE_SECONDS

    def handle(self) -> None:
        with contextlib.suppress(OSError):  # The prober has disconnected.
            super().handle()

    def do_GET(self) -> None:
        status, text = self._result()
        self.send_response_only(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(text)

    def do_HEAD(self) -> None:
        self.do_GET()

    def _result(self) -> tuple[HTTPStatus, bytes]:
        path, probes = self.path.partition("?")[0], self.server.probes
        if path not in ("/readyz", "/livez"):
            return HTTPStatus.NOT_FOUND, b"not found; use /readyz or /livez\n"
        if path == "/readyz" and not probes.is_ready:
            return HTTPStatus.SERVICE_UNAVAILABLE, b"the program is not ready\n"
        if path == "/livez" and not probes.is_alive:
            return HTTPStatus.SERVICE_UNAVAILABLE, b"the program does not respond\n"
        return HTTPStatus.OK, b"ok\n"

    def log_message(self, *_: object, **__: object) -> None:
        """Log nothing, because probes arrive every second."""
