"""The gateway's DNS listener, over UDP and TCP. All workers read from the same sockets."""

import asyncio
import logging
import random
import re
import socket
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import dns.name

from kvstore.errors import ConfigError
from kvstore.gateway.discovery.dns_records import TTL_SECONDS, Addresses, packed
from kvstore.gateway.discovery.dns_zone import DEFAULT_ORIGIN, QUERY_BYTES_MAX, ServiceZone
from kvstore.gateway.listeners import open_sockets
from kvstore.resolver import RESOLVER, STALE_WAIT_SECONDS
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.services.health import HealthResults
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.listener import Listener
from kvstore.util.cycles import drop_frames

CONNECTIONS_MAX: Final = 256
"""The limit on TCP connections per worker."""
IDLE_SECONDS: Final = 10.0
"""How long a TCP client may take to send a query and read its response (RFC 7766 §6.2.3)."""
DATAGRAMS_PER_ITERATION: Final = 8
"""Limits how long a flood of queries can delay proxied requests."""
LOOKUP_SECONDS: Final = 2.0
"""How long a query waits for the addresses of instances that are registered by host name."""
WAITING_MAX: Final = 256
"""The limit on UDP queries per worker that wait for such addresses."""
_ZONE: Final = re.compile(r"(?!.{201})[a-z0-9_-]{1,63}(?:\.[a-z0-9_-]{1,63})*")
"""The length leaves room for service names, since a whole name has at most 253 characters."""
_ANCILLARY_BYTES: Final = 64

log = logging.getLogger("kvstore.gateway")

type _Lookups = dict[Future[None], float]
"""Lookups in flight, and how long a query waits for each."""


class DnsSockets(NamedTuple):
    """The sockets of ``--listen-dns``, and the zone that they serve."""

    tcp: tuple[socket.socket, ...]
    udp: tuple[socket.socket, ...]
    origin: dns.name.Name = DEFAULT_ORIGIN

    @property
    def ttl(self) -> int:
        """How many seconds resolvers may cache the records."""
        return TTL_SECONDS

    def listen(
        self,
        services: Callable[[], KnownServices | None],
        health: Callable[[], HealthResults],
        rng: random.Random,
        connections_max: int = CONNECTIONS_MAX,
    ) -> DnsServer:
        """Start serving in this process. The first three arguments are those of ``ServiceZone``."""
        hosts = _InstanceHosts()
        # A wildcard address is all zeros.
        own = tuple(filter(any, (packed(each.getsockname()[0]) for each in self.udp)))
        zone = ServiceZone(services, health, rng, hosts.get, self.origin, own)
        return DnsServer(self, zone, hosts, min(connections_max, CONNECTIONS_MAX))

    def close(self) -> None:
        """Close the sockets in this process."""
        for each in (*self.tcp, *self.udp):
            each.close()


def open_dns_sockets(addresses: Sequence[str], zone: str | None = None) -> DnsSockets:
    """Open a TCP and a UDP socket on each address. Call this before forking workers.

    Raises:
        ConfigError: An address is malformed, in use or not local, or the zone is malformed.
    """
    origin = DEFAULT_ORIGIN if zone is None else _parse_zone(zone)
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
    return DnsSockets(tcp, tuple(udp), origin)


def _parse_zone(zone: str) -> dns.name.Name:
    name = zone.lower().removesuffix(".")
    if not _ZONE.fullmatch(name):
        raise ConfigError(
            "--dns-zone: must be a domain name of at most 200 characters, such as kv.internal, "
            f"not {zone!r}"
        )
    return dns.name.from_text(name)


def _bind(udp: socket.socket, address: tuple[str, int]) -> None:
    # On a wildcard address, a response must come from the address that the query was sent to, so
    # have the kernel report it.
    if udp.family == socket.AF_INET6:
        udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if sys.platform == "linux":
            udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    elif sys.platform == "linux":
        udp.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
    udp.setblocking(False)
    udp.bind(address)


class _InstanceHosts:
    """The addresses of the host names that instances are registered with."""

    def __init__(self) -> None:
        self._missing: _Lookups = {}

    def get(self, host: str) -> Addresses:
        name, lookup = RESOLVER.peek(host)
        # An address record has no port, so it must be right for all of them.
        addresses = () if name.moved_ports else name.addresses
        if lookup is not None:
            is_brief = addresses and name.may_have_moved
            self._missing[lookup] = STALE_WAIT_SECONDS if is_brief else LOOKUP_SECONDS
        if name.error and not name.addresses and not name.is_reported:
            name.is_reported = True
            log.warning("cannot resolve the instance host %s; DNS has no address for it", host)
        return tuple(filter(None, map(packed, addresses)))

    def take_missing(self) -> _Lookups:
        """Return the lookups of the unknown or stale hosts requested since the last call."""
        missing, self._missing = self._missing, {}
        return missing


async def _wait(lookups: _Lookups) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(max(lookups.values())):
            for lookup in lookups:
                await asyncio.wrap_future(lookup)


class DnsServer:
    """Serves a zone in one worker, until it is closed."""

    def __init__(
        self, sockets: DnsSockets, zone: ServiceZone, hosts: _InstanceHosts, connections_max: int
    ) -> None:
        self._zone = zone
        self._hosts = hosts
        self._waiting: set[asyncio.Task[None]] = set()
        self._udp = sockets.udp
        self._loop = asyncio.get_running_loop()
        self._writers: set[asyncio.StreamWriter] = set()
        self._limit = ConnectionLimit(connections_max)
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
        for task in self._waiting:
            task.cancel()

    def _receive(self, udp: socket.socket) -> None:
        # Another worker may have taken the datagram.
        with suppress(OSError):
            for _ in range(DATAGRAMS_PER_ITERATION):
                packet, ancillary, _, client = udp.recvmsg(QUERY_BYTES_MAX + 1, _ANCILLARY_BYTES)
                if udp.family == socket.AF_INET:
                    # Keep the source address, but let routing choose the interface.
                    ancillary = [(*each[:2], bytes(4) + each[2][4:]) for each in ancillary]
                send = partial(_send, udp, ancillary, client)
                response, lookups = self._respond(packet, is_udp=True)
                if not lookups:
                    send(response)
                elif len(self._waiting) < WAITING_MAX:
                    task = self._loop.create_task(self._send_later(packet, lookups, send))
                    self._waiting.add(task)
                    task.add_done_callback(self._waiting.discard)

    def _respond(self, packet: bytes, *, is_udp: bool) -> tuple[bytes, _Lookups]:
        """Return the response, and the lookups whose addresses it lacks."""
        return self._zone.respond(packet, is_udp=is_udp), self._hosts.take_missing()

    async def _send_later(
        self, packet: bytes, lookups: _Lookups, send: Callable[[bytes], None]
    ) -> None:
        await _wait(lookups)
        send(self._respond(packet, is_udp=True)[0])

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
            drop_frames(reader.exception())

    async def _exchange(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Respond to one query, and return whether the connection stays open."""
        async with asyncio.timeout(IDLE_SECONDS):
            length = int.from_bytes(await reader.readexactly(2))
            if length > QUERY_BYTES_MAX:
                return False
            packet = await reader.readexactly(length)
            if writer.is_closing():
                return False
            response, lookups = self._respond(packet, is_udp=False)
            if lookups:
                await _wait(lookups)
                if not writer.is_closing():
                    response, _ = self._respond(packet, is_udp=False)
            if not response or writer.is_closing():
                return False
            writer.write(len(response).to_bytes(2) + response)
            await writer.drain()
            return True


def _send(
    udp: socket.socket, ancillary: list[tuple[int, int, bytes]], client: Any, response: bytes
) -> None:
    # The send buffer may be full. Clients retry.
    with suppress(OSError):
        if response:
            udp.sendmsg([response], ancillary, 0, client)
