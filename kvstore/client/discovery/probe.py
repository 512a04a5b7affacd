"""The health probe of registrations, gateways, agents and ``--ready``.

The caller chooses how the request travels: on a new blocking connection, on a new asyncio
connection, or through a gateway's pools. On a new HTTP/1 connection, only the response head is
read, because health endpoints are often scripts that send a wrong length or an endless body.
"""

import errno
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from functools import cache
from typing import Final, NamedTuple
lazy import asyncio

from kvstore.client.transport.error_text import describe_error
from kvstore.client.transport.http1 import HttpConnection
from kvstore.client.transport.pool import BlockingConnection
from kvstore.resolver import RESOLVER, connect_any, open_socket
from kvstore.types.service_instance import TCP, ServiceInstance
lazy from kvstore.client.transport.aio import AsyncConnection

_OUT_OF_FILES: Final = (errno.EMFILE, errno.ENFILE)
_SERVING: Final = b"\0\0\0\0\2\x08\1"
"""A ``HealthCheckResponse`` with the status SERVING."""
_GRPC_HEADERS: Final = (("Content-Type", "application/grpc"), ("TE", "trailers"))


class Probe(NamedTuple):
    """One check. The caller validates the request's parts.

    Attributes:
        path: The request target, or empty to check only that the port accepts a connection.
        headers: All headers except ``Content-Length``.
        protocol: ``http`` for HTTP/1.1, or ``h2c`` or ``grpc`` for HTTP/2.
        tls_name: The server name, or empty for plaintext.
        tls: The context of a new connection, or None to accept any certificate.
        healthy: The HTTP statuses that pass.
    """

    host: str
    port: int
    seconds: float
    path: str = ""
    headers: Sequence[tuple[str, str]] = ()
    method: str = "GET"
    body: bytes = b""
    protocol: str = "http"
    tls_name: str = ""
    tls: ssl.SSLContext | None = None
    healthy: range = range(200, 400)

    @property
    def alpn(self) -> str:
        """The protocol's name in a TLS handshake (RFC 7301)."""
        return "http/1.1" if self.protocol == "http" else "h2"

    def lines(self) -> bytes:
        """Return the request line and the headers."""
        fields = "".join(f"{name}: {value}\r\n" for name, value in self.headers)
        return f"{self.method} {self.path} HTTP/1.1\r\n{fields}".encode()

    def as_grpc(self, service: str = "") -> Probe:
        """Return a gRPC health check of one service, or of the whole server."""
        name = service.encode()
        length, varint = len(name), b""
        while length >> 7:
            length, varint = length >> 7, varint + bytes([length & 0x7F | 0x80])
        message = name and b"\x0a%b%c%b" % (varint, length, name)
        body = b"\0" + len(message).to_bytes(4) + message
        headers = (*self.headers, *_GRPC_HEADERS)
        return self._replace(method="POST", headers=headers, body=body, protocol="grpc")


class ProbeResult(NamedTuple):
    """The outcome of a probe.

    Attributes:
        status: The HTTP status, or 0 without a response.
        body: The start of an HTTP/2 response's body.
        location: The ``Location`` header of a response on a new HTTP/1 connection.
        fault: The reason for a failure, or empty.
    """

    status: int = 0
    body: bytes = b""
    location: bytes = b""
    fault: str = ""


type Send = Callable[[Probe], Awaitable[ProbeResult]]
"""Sends a probe's request within its timeout, or raises ``OSError``."""


def probe_of(instance: ServiceInstance) -> Probe:
    """Return an instance's registered check."""
    host, _, own_port = instance.address.rpartition(":")
    path, options = instance.health or "/", instance.check
    port = options.port or int(own_port)
    if path == TCP:
        return Probe(host.strip("[]"), port, options.timeout)
    # Every checker sends the same request, because applications filter their logs by user agent.
    headers = ("Host", options.host or f"{host}:{port}"), ("User-Agent", "kvstore-gateway")
    probe = Probe(
        host.strip("[]"), port, options.timeout, path, headers, tls_name=instance.tls_name
    )
    # A separate management port rarely speaks HTTP/2.
    is_own_port = port == int(own_port)
    if instance.protocol == "grpc" and (is_own_port or path.endswith("/Check")):
        return probe.as_grpc()
    return probe._replace(protocol="h2c") if instance.protocol == "h2c" and is_own_port else probe


async def run_probe(probe: Probe, send: Send) -> ProbeResult:
    """Send a probe once, and judge the response.

    Raises:
        OSError: This process is out of file descriptors, which is not the server's fault.
    """
    try:
        result = await send(probe)
    except TimeoutError:
        return ProbeResult(fault="timed out")
    except (OSError, ValueError) as error:
        if isinstance(error, OSError) and error.errno in _OUT_OF_FILES:
            raise
        return ProbeResult(fault=describe_error(error))
    if probe.protocol == "grpc" and result.body != _SERVING:
        return result._replace(fault="health check did not return SERVING")
    if probe.path and result.status not in probe.healthy:
        return result._replace(fault=f"health check returned {result.status}")
    return result


async def send_blocking(probe: Probe) -> ProbeResult:
    """Send a probe on a new connection, blocking instead of suspending."""
    if probe.protocol != "http":
        return asyncio.run(send_async(probe))
    addresses = RESOLVER.resolve(probe.host, probe.port, probe.seconds)
    sock, _ = open_socket(probe.host, probe.port, addresses, probe.seconds)
    with sock:
        context = _context(probe)
        stream = context.wrap_socket(sock, server_hostname=probe.tls_name) if context else sock
        with closing(BlockingConnection(stream, "")) as connection:
            return await _exchange(connection, probe)


async def send_async(probe: Probe) -> ProbeResult:
    """Send a probe on a new asyncio connection."""
    host, port, context = probe.host, probe.port, _context(probe)

    async def connect(ip: str) -> AsyncConnection:
        name = probe.tls_name or None
        streams = await asyncio.open_connection(ip, port, ssl=context, server_hostname=name)
        return AsyncConnection(*streams, "")

    if probe.protocol != "http":
        return await _send_http2(probe)
    async with asyncio.timeout(probe.seconds):
        addresses = await RESOLVER.resolve_async(host, port, probe.seconds)
        with closing(await connect_any(host, port, addresses, connect)) as connection:
            return await _exchange(connection, probe)


async def _send_http2(probe: Probe) -> ProbeResult:
    try:
        from kvstore.shared.http.exchange import exchange, http2_pool  # noqa: PLC0415 - optional
    except ImportError:
        raise OSError("HTTP/2 checks need the package kvstore, not kvstore-client") from None
    with http2_pool(probe.host, probe.port, _context(probe), probe.tls_name) as pool:
        status, body = await exchange(pool, probe.method, probe.lines(), probe.body, probe.seconds)
    return ProbeResult(status, body)


async def _exchange(connection: HttpConnection, probe: Probe) -> ProbeResult:
    if not probe.path:
        return ProbeResult()
    request = probe.lines() + b"Connection: close\r\n"
    if probe.body or probe.method not in ("GET", "HEAD"):
        request += b"Content-Length: %d\r\n" % len(probe.body)
    connection.allow(probe.seconds)
    status, fields = await connection.final_head(request + b"\r\n" + probe.body)
    return ProbeResult(status, location=fields.get(b"location", b""))


def _context(probe: Probe) -> ssl.SSLContext | None:
    if not probe.tls_name:
        return None
    return probe.tls or _unverified(probe.alpn)


@cache
def _unverified(protocol: str) -> ssl.SSLContext:
    """Return a context for a checker that does not know the CA. Its request carries no secret."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    return context
