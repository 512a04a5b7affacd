"""The DNS records of one service, encoded once and reused for every query.

Encoding a record with dnspython takes far longer than copying it, and a response can have
thousands. Each answer's owner is therefore a pointer to the question, so that its bytes do not
depend on the rest of the message (RFC 1035 §4.1.3 and §4.1.4)::

    owner   type (2 bytes)   class (2 bytes)   TTL (4 bytes)   data length (2 bytes)   data
"""

from __future__ import annotations

import socket
import struct
from typing import Final, NamedTuple

import dns.name
from dns.rdataclass import IN
from dns.rdatatype import AAAA, CNAME, SRV, A, RdataType

from kvstore.gateway.discovery.catalog import KnownService
from kvstore.gateway.discovery.health import HealthResults
from kvstore.gateway.discovery.instances import ServiceInstance, is_available

TTL_SECONDS: Final = 5
"""How long resolvers may cache a record, or its absence."""
_SRV_WEIGHT_MAX: Final = 65535
_QUESTION: Final = b"\xc0\x0c"
"""A compression pointer to the question's name, which follows the 12-byte header."""
_IPV4_BYTES: Final = 4
_NAME_BYTES_MAX: Final = 255


class Record(NamedTuple):
    """An encoded record for the answer section.

    Attributes:
        additional: The address record of an SRV record's target, or empty.
    """

    answer: bytes
    additional: bytes = b""


class ServiceRecords:
    """The records of a service's healthy instances.

    Args:
        name: The service's domain name.
        instances: The instances to publish.

    Attributes:
        by_type: The records at the service's name.
        targets: The records at each SRV target, by its first label: the IP address in hexadecimal.
    """

    def __init__(self, name: dns.name.Name, instances: list[ServiceInstance]) -> None:
        self.instances = instances
        self._name = name.to_digestable()
        self.targets: dict[bytes, dict[RdataType, list[Record]]] = {}
        self.by_type: dict[RdataType, list[Record]] = {A: [], AAAA: [], SRV: []}
        self._aliases: dict[bytes, Record] = {}
        weights: dict[str, int] = {}
        for instance in instances:
            weights[instance.address] = weights.get(instance.address, 0) + instance.weight
        scale = min(1.0, _SRV_WEIGHT_MAX / max(weights.values(), default=1))
        for address, weight in weights.items():
            host, _, port = address.rpartition(":")
            target, additional = self._add_host(host.strip("[]"))
            if target:
                data = struct.pack("!HHH", 0, max(1, round(weight * scale)), int(port)) + target
                self.by_type[SRV].append(Record(_encode(_QUESTION, SRV, data), additional))
        if not self.targets:
            # The gateway never resolves host names, so it refers the client to one of them.
            self.by_type[CNAME] = list(self._aliases.values())

    def _add_host(self, host: str) -> tuple[bytes, bytes]:
        """Add a host, and return its SRV target (empty if too long) and that name's address record.

        Targets are not compressed (RFC 2782), because Go's resolver used to reject that.
        """
        packed = _packed(host)
        if not packed:
            target = dns.name.from_text(host).to_digestable()
            self._aliases[target] = Record(_encode(_QUESTION, CNAME, target))
            return target, b""
        kind = A if len(packed) == _IPV4_BYTES else AAAA
        label = packed.hex().encode()
        if label not in self.targets:
            record = Record(_encode(_QUESTION, kind, packed))
            self.by_type[kind].append(record)
            self.targets[label] = {kind: [record]}
        target = bytes([len(label)]) + label + self._name
        if len(target) > _NAME_BYTES_MAX:
            return b"", b""
        return target, _encode(target, kind, packed)


def published_instances(service: KnownService, health: HealthResults) -> list[ServiceInstance]:
    """Return the instances to publish. Unchecked ones count only if no other is healthy."""
    instances = [
        entry
        for entry in service.entries.values()
        if is_available(entry) and not health.is_unhealthy(entry)
    ]
    return [each for each in instances if not health.is_starting(each)] or instances


def _packed(host: str) -> bytes:
    """Return the bytes of an IP address, or empty bytes for a host name."""
    if host.lower().removesuffix(".") == "localhost":
        host = "127.0.0.1"  # RFC 6761 §6.3
    try:
        return socket.inet_pton(socket.AF_INET6 if ":" in host else socket.AF_INET, host)
    except OSError:
        return b""


def _encode(owner: bytes, kind: RdataType, data: bytes) -> bytes:
    return owner + struct.pack("!HHIH", kind, IN, TTL_SECONDS, len(data)) + data
