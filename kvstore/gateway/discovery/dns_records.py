"""The DNS records of one service, encoded once and reused for every query.

Encoding a record with dnspython takes far longer than copying it, and a response can have
thousands. Each answer's owner is therefore a pointer to the question, so that its bytes do not
depend on the rest of the message (RFC 1035 §4.1.3 and §4.1.4)::

    owner   type (2 bytes)   class (2 bytes)   TTL (4 bytes)   data length (2 bytes)   data
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable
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


class _Endpoint(NamedTuple):
    """The encoded records of one ``host:port``.

    Attributes:
        kind: A or AAAA, or CNAME for a host name.
        label: Identifies the host. For an IP address, it is the SRV target's first label.
        node: The host's record, by ``kind``.
        srv: The SRV record, or None if its target's name would be too long.
    """

    kind: RdataType
    label: bytes
    node: dict[RdataType, list[Record]]
    srv: Record | None


class ServiceRecords:
    """The records of a service's healthy instances.

    Args:
        name: The service's domain name.

    Attributes:
        by_type: The records at the service's name.
        targets: The records at each SRV target, by its first label: the IP address in hexadecimal.
    """

    def __init__(self, name: dns.name.Name) -> None:
        self._name = name.to_digestable()
        self._instances: list[ServiceInstance] = []
        self._endpoints: dict[tuple[str, int], _Endpoint] = {}
        """By address and SRV weight."""
        self.targets: dict[bytes, dict[RdataType, list[Record]]] = {}
        self.by_type: dict[RdataType, list[Record]] = {A: [], AAAA: [], SRV: [], CNAME: []}

    def publish(self, instances: list[ServiceInstance]) -> None:
        """Replace the instances. Only new ones are encoded, because proxied requests wait."""
        if instances == self._instances:
            return
        self._instances = instances
        known = self._endpoints
        self._endpoints = {
            key: known.get(key) or self._encoded(*key) for key in _weights(instances)
        }
        endpoints = self._endpoints.values()
        hosts = {each.label: each for each in endpoints}.values()
        self.targets = {each.label: each.node for each in hosts if each.kind is not CNAME}
        self.by_type = {
            A: [],
            AAAA: [],
            SRV: [each.srv for each in endpoints if each.srv],
            CNAME: [],
        }
        for kind, _, node, _ in hosts:
            self.by_type[kind] += node[kind]
        if self.targets:
            # The gateway never resolves host names. It refers to one only if it has no address.
            self.by_type[CNAME] = []

    def _encoded(self, address: str, weight: int) -> _Endpoint:
        # Targets are not compressed (RFC 2782), because Go's resolver used to reject that.
        host, _, port = address.rpartition(":")
        if data := _packed(host.strip("[]")):
            kind, label = A if len(data) == _IPV4_BYTES else AAAA, data.hex().encode()
            target = bytes([len(label)]) + label + self._name
            additional = _encode(target, kind, data)
        else:
            labels = host.lower().removesuffix(".").encode().split(b".")
            data = label = target = b"".join(bytes([len(each)]) + each for each in (*labels, b""))
            kind, additional = CNAME, b""
        node = {kind: [Record(_encode(_QUESTION, kind, data))]}
        srv = _encode(_QUESTION, SRV, struct.pack("!HHH", 0, weight, int(port)) + target)
        fits = len(target) <= _NAME_BYTES_MAX
        return _Endpoint(kind, label, node, Record(srv, additional) if fits else None)


def _weights(instances: list[ServiceInstance]) -> Iterable[tuple[str, int]]:
    """Return each address with its SRV weight."""
    weights: dict[str, int] = {}
    for instance in instances:
        weights[instance.address] = weights.get(instance.address, 0) + instance.weight
    scale = _SRV_WEIGHT_MAX / max(weights.values(), default=1)
    if scale >= 1:
        return weights.items()
    return [(address, max(1, round(weight * scale))) for address, weight in weights.items()]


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
