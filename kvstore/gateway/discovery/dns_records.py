"""The DNS records of one service, encoded once and reused for every query.

Encoding a record with dnspython takes far longer than copying it, and a response can have
thousands. Each answer's owner is therefore a pointer to the question, so that its bytes do not
depend on the rest of the message (RFC 1035 §4.1.3 and §4.1.4)::

    owner   type (2 bytes)   class (2 bytes)   TTL (4 bytes)   data length (2 bytes)   data
"""

import socket
import struct
import zlib
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from dns.rdataclass import IN
from dns.rdatatype import AAAA, CNAME, SRV, A, RdataType

from kvstore.routes.services.instances import ServiceInstance

TTL_SECONDS: Final = 5
"""How long resolvers may cache a record, or its absence."""
_SRV_WEIGHT_MAX: Final = 65535
_SRV_WEIGHT_UNIT: Final = 256
"""HAProxy divides SRV weights by this and rounds up, so smaller ones would all be equal."""
_QUESTION: Final = b"\xc0\x0c"
"""A compression pointer to the question's name, which follows the 12-byte header."""
_IPV4_BYTES: Final = 4
_NAME_BYTES_MAX: Final = 255
_CACHED_MAX: Final = 16_384
"""How many parsed addresses and encoded records are kept, so that a change encodes only its own."""

type Host = bytes | str
"""A packed IP address, or a host name in lowercase without a final dot."""
type Addresses = tuple[bytes, ...]
"""Packed IP addresses."""


class Record(NamedTuple):
    """An encoded record for the answer section.

    Attributes:
        rank: Records with a low rank are kept if not all fit. It is the same on every gateway.
        additional: The address records of an SRV record's target.
    """

    rank: int
    answer: bytes
    additional: tuple[bytes, ...] = ()


type Records = Mapping[RdataType, Sequence[Record]]
"""The records at one name, by type, each in the order of their rank."""


class ServiceRecords:
    """The records of the instances that one name selects.

    Args:
        name: The service's domain name in wire format. SRV targets are below it.

    Attributes:
        hosts: The hosts of the instances.
        host_names: Those that are not IP addresses.
    """

    def __init__(self, name: bytes) -> None:
        self._name = name
        self._instances: Sequence[ServiceInstance] = ()
        self._weights: dict[tuple[Host, int], int] = {}
        self._resolved: Mapping[str, Addresses] = {}
        self._records: Records | None = None
        self.hosts: list[Host] = []
        self.host_names: list[str] = []

    def publish(self, instances: Sequence[ServiceInstance]) -> None:
        """Replace the instances."""
        if instances != self._instances:
            self._instances, self._weights, self._records = instances, _weights(instances), None
            self.hosts = list(dict.fromkeys(host for host, _ in self._weights))
            self.host_names = [host for host in self.hosts if isinstance(host, str)]

    def records(self, resolved: Mapping[str, Addresses]) -> Records:
        """Return the A, AAAA and SRV records, given the addresses of each of ``host_names``."""
        if self._records is None or resolved != self._resolved:
            addresses: list[bytes] = []
            srv = []
            for (host, port), weight in self._weights.items():
                own = resolved[host] if isinstance(host, str) else (host,)
                addresses += own
                srv.append(_srv_record(self._name, host, port, weight, own))
            self._resolved = resolved
            self._records = {**address_records(addresses), SRV: sorted(filter(None, srv))}
        return self._records


def address_records(addresses: Iterable[bytes]) -> Records:
    """Return the A and AAAA records of packed addresses, without duplicates (RFC 2181 §5)."""
    records: dict[RdataType, list[Record]] = {A: [], AAAA: []}
    for address in dict.fromkeys(addresses):
        records[_type_of(address)].append(_address_record(address))
    return {kind: sorted(each) for kind, each in records.items()}


def alias_record(host: str) -> Record:
    """Return a CNAME record for a host name."""
    return plain_record(CNAME, _wire_name(host))


def plain_record(kind: RdataType, data: bytes) -> Record:
    """Return a record at the question's name."""
    return Record(zlib.crc32(data), _encode(_QUESTION, kind, data))


@lru_cache(_CACHED_MAX)
def host_and_port(address: str) -> tuple[Host, int]:
    """Split an instance's address."""
    host, _, port = address.rpartition(":")
    name = host.lower().removesuffix(".")
    # RFC 6761 §6.3
    return packed("127.0.0.1" if name == "localhost" else name.strip("[]")) or name, int(port)


def packed(host: str) -> bytes:
    """Return the bytes of an IP address, or empty bytes for a host name."""
    try:
        return socket.inet_pton(socket.AF_INET6 if ":" in host else socket.AF_INET, host)
    except OSError:
        return b""


def _weights(instances: Iterable[ServiceInstance]) -> dict[tuple[Host, int], int]:
    """Return the SRV weight of each host and port."""
    weights: dict[tuple[Host, int], int] = {}
    for instance in instances:
        endpoint = host_and_port(instance.address)
        weights[endpoint] = weights.get(endpoint, 0) + instance.weight
    scale = min(_SRV_WEIGHT_UNIT, _SRV_WEIGHT_MAX / max(weights.values(), default=1))
    return {endpoint: round(weight * scale) or 1 for endpoint, weight in weights.items()}


@lru_cache(_CACHED_MAX)
def _address_record(address: bytes) -> Record:
    return plain_record(_type_of(address), address)


@lru_cache(_CACHED_MAX)
def _srv_record(
    service: bytes, host: Host, port: int, weight: int, addresses: Addresses
) -> Record | None:
    """Return an SRV record, or None if its target's name would be too long."""
    # Targets are not compressed (RFC 2782), because Go's resolver used to reject that.
    target = _wire_name(host) if isinstance(host, str) else _wire_name(host.hex())[:-1] + service
    if len(target) > _NAME_BYTES_MAX:
        return None
    endpoint = port.to_bytes(2) + target
    return Record(
        zlib.crc32(endpoint),
        _encode(_QUESTION, SRV, struct.pack("!HH", 0, weight) + endpoint),
        tuple(_encode(target, _type_of(address), address) for address in addresses),
    )


def _type_of(address: bytes) -> RdataType:
    return A if len(address) == _IPV4_BYTES else AAAA


def _wire_name(host: str) -> bytes:
    return b"".join(bytes([len(label)]) + label for label in (*host.encode().split(b"."), b""))


def _encode(owner: bytes, kind: RdataType, data: bytes) -> bytes:
    return owner + struct.pack("!HHIH", kind, IN, TTL_SECONDS, len(data)) + data
