"""The gateway's DNS listener, over UDP and TCP. All workers read from the same sockets."""

from __future__ import annotations

import asyncio
import random
import socket
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from kvstore.errors import ConfigError
from kvstore.gateway.discovery.catalog import KnownServices
from kvstore.gateway.discovery.dns_zone import QUERY_BYTES_MAX, ServiceZone
from kvstore.gateway.discovery.health import HealthResults
from kvstore.gateway.listeners import open_sockets
from kvstore.http.connection_limit import ConnectionLimit
from kvstore.http.listener import Listener

CONNECTIONS_MAX: Final = 256
"""The limit on TCP connections per worker."""
IDLE_SECONDS: Final = 10.0
"""How long a TCP client may take to send a query and read its response (RFC 7766 §6.2.3)."""
DATAGRAMS_PER_ITERATION: Final = 8
"""Limits how long a flood of queries can delay proxied requests."""
_IP_PKTINFO: Final = 8
"""Linux's value. The ``socket`` module has this constant only since Python 3.12."""
_ANCILLARY_BYTES: Final = 64


class DnsSockets(NamedTuple):
    """The sockets of ``--listen-dns``."""

    tcp: tuple[socket.socket, ...]
    udp: tuple[socket.socket, ...]

    def listen(
        self,
        services: Callable[[], KnownServices | None],
        health: Callable[[], HealthResults],
        rng: random.Random,
    ) -> DnsServer:
        """Start serving in this process. The arguments are those of ``ServiceZone``."""
        return DnsServer(self, ServiceZone(services, health, rng))

    def close(self) -> None:
        """Close the sockets in this process."""
        for each in (*self.tcp, *self.udp):
            each.close()


def open_dns_sockets(addresses: Sequence[str]) -> DnsSockets:
    """Open a TCP and a UDP socket on each address. Call this before forking workers.

    Raises:
        ConfigError: An address is malformed, in use or not local.
    """
    for address in addresses:
        if "/" in address or not address.rpartition(":")[2].isdecimal():
            raise ConfigError(
                f"--listen-dns: must be HOST:PORT, such as 127.0.0.1:8600, not {address!r}"
            )
    tcp = open_sockets("--listen-dns", addresses, None).plain
    udp: list[socket.socket] = []
    for each in tcp:
        try:
            udp.append(socket.socket(each.family, socket.SOCK_DGRAM))
            _bind(udp[-1], each.getsockname())
        except OSError as error:
            host, port = each.getsockname()[:2]
            DnsSockets(tcp, tuple(udp)).close()
            raise ConfigError(
                f"--listen-dns: cannot listen on UDP port {port} of {host}: {error.strerror}"
            ) from error
    return DnsSockets(tcp, tuple(udp))


def _bind(udp: socket.socket, address: tuple[str, int]) -> None:
    # On a wildcard address, a response must come from the address that the query was sent to, so
    # have the kernel report it.
    if udp.family == socket.AF_INET6:
        udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if sys.platform == "linux":
            udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    elif sys.platform == "linux":
        udp.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)
    udp.setblocking(False)
    udp.bind(address)


class DnsServer:
    """Serves a zone in one worker, until it is closed."""

    def __init__(self, sockets: DnsSockets, zone: ServiceZone) -> None:
        self._zone = zone
        self._udp = sockets.udp
        self._loop = asyncio.get_running_loop()
        self._writers: set[asyncio.StreamWriter] = set()
        self._limit = ConnectionLimit(CONNECTIONS_MAX)
        self._listener = Listener(
            lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._serve), self._limit
        )
        self._listener.adopt(sockets.tcp)
        for each in self._udp:
            self._loop.add_reader(each, self._receive, each)

    def close(self) -> None:
        """Close the sockets and the open connections."""
        self._listener.close()
        for each in self._udp:
            self._loop.remove_reader(each)
            each.close()
        for writer in self._writers:
            writer.transport.abort()

    def _receive(self, udp: socket.socket) -> None:
        # Another worker may have taken the datagram, or the send buffer is full. Clients retry.
        with suppress(OSError):
            for _ in range(DATAGRAMS_PER_ITERATION):
                packet, ancillary, _, client = udp.recvmsg(QUERY_BYTES_MAX + 1, _ANCILLARY_BYTES)
                if response := self._zone.respond(packet, is_udp=True):
                    if udp.family == socket.AF_INET:
                        # Keep the source address, but let routing choose the interface.
                        ancillary = [(*each[:2], bytes(4) + each[2][4:]) for each in ancillary]
                    udp.sendmsg([response], ancillary, 0, client)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        # Make ``drain`` wait for the whole response, so that closing never discards part of it.
        writer.transport.set_write_buffer_limits(0)
        try:
            with suppress(OSError, asyncio.IncompleteReadError):
                while await self._exchange(reader, writer):  # noqa: ASYNC110 - not polling
                    # Pipelined queries are already buffered, so reading them would not yield.
                    await asyncio.sleep(0)
        finally:
            self._writers.discard(writer)
            self._limit.release()
            writer.transport.abort()

    async def _exchange(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Respond to one query, and return whether the connection stays open."""
        async with asyncio.timeout(IDLE_SECONDS):
            length = int.from_bytes(await reader.readexactly(2))
            if length > QUERY_BYTES_MAX:
                return False
            response = self._zone.respond(await reader.readexactly(length), is_udp=False)
            if not response or writer.is_closing():
                return False
            writer.write(len(response).to_bytes(2) + response)
            await writer.drain()
            return True
