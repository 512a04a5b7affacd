"""The authoritative DNS zone of the registered services. It does no I/O and never recurses.

=============================  ==========================================
``web.internal``               A, AAAA and SRV records of the service
``_web._tcp.internal``         the SRV records, named as in RFC 2782
``0a000007.web.internal``      an SRV target: the instance at 10.0.0.7
=============================  ==========================================
"""

# dnspython's renderer has no type annotations.
# mypy: disallow-untyped-calls=false

from __future__ import annotations

import random
import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Final, TypeAlias

import dns.exception
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.renderer
import dns.rrset
from dns.flags import AA, CD, QR, RD, TC
from dns.rdataclass import IN
from dns.rdatatype import AAAA, ANY, AXFR, CNAME, IXFR, SOA, SRV, A, RdataType

from kvstore.gateway.discovery.catalog import KnownServices
from kvstore.gateway.discovery.dns_records import (
    TTL_SECONDS,
    Record,
    ServiceRecords,
    published_instances,
)
from kvstore.gateway.discovery.health import HealthResults

UDP_BYTES_MAX: Final = 1232
"""The largest UDP response with EDNS. It fits the minimum IPv6 MTU, so it is never fragmented."""
QUERY_BYTES_MAX: Final = 1232
"""A query with the longest name, a cookie and padding needs less than half of this."""
_PLAIN_UDP_BYTES_MAX: Final = 512
_TCP_BYTES_MAX: Final = 65535
_OPT_BYTES: Final = 11
_RECORD_BYTES_MIN: Final = 16
_HEADER: Final = struct.Struct("!6H")
_OPCODE_BITS: Final = 0x7800

Records: TypeAlias = Mapping[RdataType, Sequence[Record]]


class ServiceZone:
    """Responds to DNS queries from the gateway's local copy of the services.

    Args:
        services: Returns the current services, or None if they have not been loaded yet.
        health: Returns the current health check results.
        rng: Shuffles the records, which spreads clients over the instances.
    """

    def __init__(
        self,
        services: Callable[[], KnownServices | None],
        health: Callable[[], HealthResults],
        rng: random.Random,
    ) -> None:
        self._current_services = services
        self._current_health = health
        self._rng = rng
        self._services = KnownServices("")
        self._health = HealthResults()
        self._records: dict[str, ServiceRecords] = {}
        self._current: set[str] = set()
        """The services whose records have been checked since the last change."""
        self._parents: frozenset[bytes] | None = None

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
        room = (size if is_udp else _TCP_BYTES_MAX) - has_edns * _OPT_BYTES
        if not self._add_records(response, records, room) and is_udp:
            response.flags |= TC
        code_flags, edns_flags = dns.rcode.to_flags(code)
        response.flags |= code_flags
        if has_edns:
            response.add_edns(0, edns_flags, UDP_BYTES_MAX)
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
        self._follow(services, self._current_health())
        question = query.question[0]
        origin = dns.name.from_text(services.suffix)
        is_transfer = question.rdtype in (AXFR, IXFR)
        if question.rdclass != IN or is_transfer or not question.name.is_subdomain(origin):
            return dns.rcode.REFUSED, ()
        response.flags |= AA
        labels = question.name.relativize(origin).canonicalize().labels
        node = self._find(labels, origin)
        records = self._select(node or {}, question.rdtype)
        if not records:
            # The SOA record sets how long resolvers cache a negative response (RFC 2308).
            is_answer = not labels and question.rdtype in (SOA, ANY)
            section = dns.renderer.ANSWER if is_answer else dns.renderer.AUTHORITY
            data = f"{origin} hostmaster.{origin} 1 3600 600 86400 {TTL_SECONDS}"
            response.add_rrset(section, dns.rrset.from_text(origin, TTL_SECONDS, IN, SOA, data))
        return dns.rcode.NXDOMAIN if node is None else dns.rcode.NOERROR, records

    def _follow(self, services: KnownServices, health: HealthResults) -> None:
        """Mark the encoded records for a recheck if the services or their health have changed."""
        if services is not self._services or health is not self._health:
            self._services, self._health = services, health
            self._current.clear()
            if len(self._records) > len(services.by_name):
                self._records.clear()
            self._parents = None

    def _find(self, labels: tuple[bytes, ...], origin: dns.name.Name) -> Records | None:
        """Return the records at a name within the zone, or None if the name does not exist."""
        if labels in ((), (b"_tcp",)):
            return {}
        if service := self._service(labels, origin):
            return service.by_type
        if labels[-1] == b"_tcp" and labels[0].startswith(b"_") and labels[0] != b"_":
            service = self._service((labels[0][1:], *labels[1:-1]), origin)
            return None if service is None else {SRV: service.by_type[SRV]}
        service = self._service(labels[1:], origin)
        if service is not None and labels[0] in service.targets:
            return service.targets[labels[0]]
        # NXDOMAIN for eu.internal would also deny web.eu.internal (RFC 8020).
        return {} if b".".join(labels) in self._parent_names() else None

    def _service(self, labels: tuple[bytes, ...], origin: dns.name.Name) -> ServiceRecords | None:
        host = b".".join((*labels, self._services.suffix.encode()))
        service = self._services.by_host.get(host) if labels else None
        if service is None:
            return None
        if service.name not in self._current:
            self._current.add(service.name)
            if service.name not in self._records:
                name = dns.name.Name((*labels, *origin.labels))
                self._records[service.name] = ServiceRecords(name)
            self._records[service.name].publish(published_instances(service, self._health))
        return self._records[service.name]

    def _parent_names(self) -> frozenset[bytes]:
        """Return the parent domains of the services that have dots in their names."""
        if self._parents is None:
            dotted = (name.lower().encode() for name in self._services.by_name if "." in name)
            self._parents = frozenset(
                name.split(b".", depth)[-1]
                for name in dotted
                if len(name) < _PLAIN_UDP_BYTES_MAX
                for depth in range(1, name.count(b".") + 1)
            )
        return self._parents

    def _select(self, node: Records, kind: RdataType) -> Sequence[Record]:
        if kind in (A, AAAA, CNAME, ANY) and node.get(CNAME):
            return [self._rng.choice(node[CNAME])]
        if kind == ANY:
            # One record set is enough (RFC 8482 §4.1).
            return next(filter(None, node.values()), ())
        return node.get(kind, ())

    def _add_records(
        self, response: dns.renderer.Renderer, records: Sequence[Record], size_max: int
    ) -> bool:
        """Add as many records as fit, in random order, and return whether all answers did."""
        output, counts = response.output, response.counts
        chosen = self._rng.sample(records, min(len(records), size_max // _RECORD_BYTES_MIN))
        additional = dict.fromkeys(each.additional for each in chosen if each.additional)
        for record in chosen:
            if output.tell() + len(record.answer) > size_max:
                return False
            output.write(record.answer)
            counts[dns.renderer.ANSWER] += 1
        for address in additional:
            # Omitting additional records is not truncation (RFC 2181 §9).
            if output.tell() + len(address) <= size_max:
                output.write(address)
                counts[dns.renderer.ADDITIONAL] += 1
        return len(chosen) == len(records)


def _parse(packet: bytes, counts: list[int]) -> dns.message.Message | None:
    """Parse a query with one question and at most one more record, or return None."""
    if len(packet) > QUERY_BYTES_MAX or counts not in ([1, 0, 0, 0], [1, 0, 0, 1]):
        return None
    try:
        return dns.message.from_wire(packet)
    except (dns.exception.DNSException, ValueError):
        return None
