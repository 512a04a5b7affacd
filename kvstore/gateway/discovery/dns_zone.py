"""The authoritative DNS zone of the registered services. It does no I/O and never recurses."""

# dnspython's renderer has no type annotations.
# mypy: disallow-untyped-calls=false

import random
import struct
from collections.abc import Callable, Sequence
from typing import Final

import dns.exception
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.renderer
import dns.rrset
from dns.flags import AA, CD, QR, RD, TC
from dns.rdataclass import IN
from dns.rdatatype import ANY, AXFR, CNAME, IXFR, NS, SOA, RdataType

from kvstore.gateway.discovery.dns_names import ServiceNames
from kvstore.gateway.discovery.dns_records import (
    TTL_SECONDS,
    Addresses,
    Record,
    Records,
    address_records,
    plain_record,
)
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.services.health import HealthResults

DEFAULT_ORIGIN: Final = dns.name.from_text("internal")
UDP_BYTES_MAX: Final = 8192
"""The largest UDP response, for a client that asks for it. HAProxy never retries over TCP."""
QUERY_BYTES_MAX: Final = 1232
"""A query with the longest name, a cookie and padding needs less than half of this."""
_PLAIN_UDP_BYTES_MAX: Final = 512
_TCP_BYTES_MAX: Final = 65535
_OPT_BYTES: Final = 11
_HEADER: Final = struct.Struct("!6H")
_OPCODE_BITS: Final = 0x7800


class ServiceZone:
    """Responds to DNS queries from the gateway's local copy of the services.

    Args:
        services: Returns the current services, or None if they have not been loaded yet.
        health: Returns the current health check results.
        rng: Shuffles the records, which spreads clients over the instances.
        addresses_of: Returns the known addresses of an instance's host name.
        origin: The zone's name, in lowercase.
        own_addresses: The addresses of this name server.
    """

    def __init__(
        self,
        services: Callable[[], KnownServices | None],
        health: Callable[[], HealthResults],
        rng: random.Random,
        addresses_of: Callable[[str], Addresses],
        origin: dns.name.Name = DEFAULT_ORIGIN,
        own_addresses: Addresses = (),
    ) -> None:
        self._current_services = services
        self._current_health = health
        self._rng = rng
        self._origin = origin
        self._names = ServiceNames(origin, addresses_of)
        soa = f"{origin} hostmaster.{origin} 1 3600 600 86400 {TTL_SECONDS}"
        self._soa = dns.rrset.from_text(origin, TTL_SECONDS, IN, SOA, soa)
        # The server is named after the zone (RFC 6303 §3), because any other name is a service's.
        self._apex: Records = {
            SOA: [plain_record(SOA, self._soa[0].to_digestable())],
            NS: [plain_record(NS, origin.to_digestable())],
            **address_records(own_addresses),
        }

    def respond(self, packet: bytes, *, is_udp: bool) -> bytes:
        """Return the response to a packet, or empty bytes if it must not get one."""
        if len(packet) < _HEADER.size:
            return b""
        identifier, flags, *counts = _HEADER.unpack_from(packet)
        if flags & QR:
            # Responding to a response would let two servers loop forever.
            return b""
        flags = QR | flags & (_OPCODE_BITS | RD | CD)
        if dns.opcode.from_flags(flags) != dns.opcode.QUERY:
            return _HEADER.pack(identifier, flags | dns.rcode.NOTIMP, 0, 0, 0, 0)
        query = _parse(packet, counts)
        if query is None:
            return _HEADER.pack(identifier, flags | dns.rcode.FORMERR, 0, 0, 0, 0)
        response = dns.renderer.Renderer(identifier, flags)
        question = query.question[0]
        response.add_question(question.name, question.rdtype, question.rdclass)
        code, records = self._resolve(query, response)
        size = min(max(query.payload, _PLAIN_UDP_BYTES_MAX), UDP_BYTES_MAX)
        has_edns = query.edns >= 0
        room = size if is_udp else _TCP_BYTES_MAX
        if has_edns:
            room -= _OPT_BYTES
        if not self._add_records(response, records, room) and is_udp:
            response.flags |= TC
        code_flags, edns_flags = dns.rcode.to_flags(code)
        response.flags |= code_flags
        if has_edns:
            response.add_edns(0, edns_flags, QUERY_BYTES_MAX)
        response.write_header()
        return bytes(response.get_wire())

    def _resolve(
        self, query: dns.message.Message, response: dns.renderer.Renderer
    ) -> tuple[dns.rcode.Rcode, Sequence[Record]]:
        """Return the response code and the answers, and add the SOA record where it belongs."""
        if query.edns > 0:
            return dns.rcode.BADVERS, ()
        services = self._current_services()
        if services is None:
            # NXDOMAIN would be cached, and would stop the client from trying another gateway.
            return dns.rcode.SERVFAIL, ()
        question = query.question[0]
        is_transfer = question.rdtype in (AXFR, IXFR)
        if question.rdclass != IN or is_transfer or not question.name.is_subdomain(self._origin):
            return dns.rcode.REFUSED, ()
        response.flags |= AA
        self._names.follow(services, self._current_health())
        labels = question.name.relativize(self._origin).canonicalize().labels
        node = self._names.find(labels) if labels else self._apex
        records = self._select(node or {}, question.rdtype)
        if not records:
            # The SOA record sets how long resolvers cache a negative response (RFC 2308).
            response.add_rrset(dns.renderer.AUTHORITY, self._soa)
        return dns.rcode.NXDOMAIN if node is None else dns.rcode.NOERROR, records

    def _select(self, node: Records, kind: RdataType) -> Sequence[Record]:
        if CNAME in node:
            return [self._rng.choice(node[CNAME])]
        if kind == ANY:
            # One record set is enough (RFC 8482 §4.1).
            return next(filter(None, node.values()), ())
        return node.get(kind, ())

    def _add_records(
        self, response: dns.renderer.Renderer, records: Sequence[Record], size_max: int
    ) -> bool:
        """Add the first records that fit, in random order, and return whether all answers did."""
        room = size_max - response.output.tell()
        answers = []
        for record in records:
            if len(record.answer) > room:
                break
            answers.append(record.answer)
            room -= len(record.answer)
        additional: list[bytes] = []
        for addresses in dict.fromkeys(each.additional for each in records[: len(answers)]):
            # Omitting whole additional record sets is not truncation (RFC 2181 §9).
            if (size := sum(map(len, addresses))) <= room:
                additional += addresses
                room -= size
        self._rng.shuffle(answers)
        response.output.write(b"".join(answers + additional))
        response.counts[dns.renderer.ANSWER] += len(answers)
        response.counts[dns.renderer.ADDITIONAL] += len(additional)
        return len(answers) == len(records)


def _parse(packet: bytes, counts: list[int]) -> dns.message.Message | None:
    """Parse a query with one question and at most one more record, or return None."""
    if len(packet) > QUERY_BYTES_MAX or counts not in ([1, 0, 0, 0], [1, 0, 0, 1]):
        return None
    try:
        return dns.message.from_wire(packet)
    except dns.exception.DNSException, ValueError:
        return None
