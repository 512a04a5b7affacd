"""The names in the DNS zone, and the records at each.

=================================  ==============================================
``web.internal``                   A, AAAA and SRV records of the service
``primary._tag.db.internal``       the same, by tag, ``_version`` or ``_zone``
``_web._tcp.internal``             the SRV records, named as in RFC 2782
``0a000007.web.internal``          an SRV target: the instance at 10.0.0.7
=================================  ==============================================
"""

from collections.abc import Callable, Iterable
from typing import Final

import dns.name
from dns.rdatatype import CNAME, SRV

from kvstore.gateway.discovery.dns_records import (
    Addresses,
    Host,
    Records,
    ServiceRecords,
    address_records,
    alias_record,
    host_and_port,
)
from kvstore.routes.services.catalog import KnownService, KnownServices
from kvstore.routes.services.health import HealthResults
from kvstore.routes.services.instances import ServiceInstance, is_available
from kvstore.types.service_instance import SELECTORS, selectable_values

SELECTIONS_MAX: Final = 4096
"""How many names keep their encoded records, in addition to one for each service."""
_SERVICE_NAME_MAX: Final = 255
_SELECTOR_LABELS: Final = {f"_{field}".encode(): field for field in SELECTORS}

type Labels = tuple[bytes, ...]
"""A name relative to the zone, in lowercase."""


class ServiceNames:
    """Looks up names in the gateway's local copy of the services.

    Args:
        origin: The zone's name, in lowercase.
        addresses_of: Returns the known addresses of a host name that is not a service's.
    """

    def __init__(self, origin: dns.name.Name, addresses_of: Callable[[str], Addresses]) -> None:
        self._origin = origin
        self._host_suffix = f".{origin.to_text(omit_final_dot=True)}"
        self._addresses_of = addresses_of
        self._services = KnownServices("")
        self._health = HealthResults()
        self._selections: dict[Labels, ServiceRecords] = {}
        self._current: set[Labels] = set()
        """The selections that have been checked since the last change."""
        self._targets: dict[str, dict[bytes, bytes]] = {}
        """The address of each SRV target, by service and first label."""
        self._parents: frozenset[bytes] | None = None

    def follow(self, services: KnownServices, health: HealthResults) -> None:
        """Mark the encoded records for a recheck if the services or their health have changed."""
        is_full = len(self._selections) > len(services.by_name) + SELECTIONS_MAX
        if is_full:
            self._selections.clear()
        if is_full or services is not self._services or health is not self._health:
            self._services, self._health = services, health
            self._current.clear()
            self._targets.clear()
            self._parents = None

    def find(self, labels: Labels) -> Records | None:
        """Return the records at a name below the apex, or None if the name does not exist."""
        if selection := self._selection(labels):
            records, aliases = self._resolve(selection)
            # An alias can have no other records (RFC 2181 §10.1).
            return {CNAME: [alias_record(host) for host in aliases]} if aliases else records
        if address := self._target(labels):
            return address_records([address])
        if labels[-1] == b"_tcp":
            first, inner = labels[0], labels[:-1]
            if first.startswith(b"_") and inner:
                selection = self._selection((first[1:], *inner[1:]))
            if selection:
                return {SRV: self._resolve(selection)[0][SRV]}
            # _tcp and web._tcp have names below them, so they exist without records.
            if not inner or self._selection(inner) or self._is_parent(inner):
                return {}
        # NXDOMAIN for eu.internal would also deny web.eu.internal (RFC 8020).
        return {} if self._is_parent(labels) else None

    def _resolve(self, selection: ServiceRecords) -> tuple[Records, list[str]]:
        """Return a selection's records, and the host names to respond with as CNAMEs instead.

        CNAMEs are the last resort: a service whose only instance is ``db.example.com:5432`` is an
        alias of that name until the gateway knows an address for it.
        """
        resolved, unknown = {}, list[str]()
        for host in selection.host_names:
            resolved[host] = self._expand(host, unknown)
        has_address = len(selection.hosts) > len(resolved) or any(resolved.values())
        return selection.records(resolved), [] if has_address else unknown

    def _expand(self, name: str, unknown: list[str]) -> Addresses:
        """Return a host name's addresses, following names that are other services.

        Unresolved names outside the zone are appended to ``unknown``.
        """
        addresses: set[bytes] = set()
        visited: set[str] = set()
        pending: list[Host] = [name]
        while pending:
            host = pending.pop()
            if isinstance(host, bytes):
                addresses.add(host)
            elif host not in visited:
                visited.add(host)
                pending += self._hosts_behind(host, unknown)
        return tuple(sorted(addresses))

    def _hosts_behind(self, host: str, unknown: list[str]) -> Iterable[Host]:
        is_in_zone = host.endswith(self._host_suffix)
        if is_in_zone:
            labels = tuple(host.removesuffix(self._host_suffix).encode().split(b"."))
            if selection := self._selection(labels):
                return selection.hosts
            if address := self._target(labels):
                return (address,)
        # A name in the zone need not be a service: Docker defines host.docker.internal.
        addresses = self._addresses_of(host)
        if not addresses and not is_in_zone:
            unknown.append(host)
        return addresses

    def _selection(self, labels: Labels) -> ServiceRecords | None:
        """Return the instances that a name selects, or None if it names no service."""
        if labels in self._current:
            return self._selections[labels]
        conditions, name = ([], labels) if self._service(labels) else _split_selectors(labels)
        service = self._service(name)
        if service is None:
            return None
        if labels not in self._selections:
            domain = dns.name.Name((*name, *self._origin.labels))
            self._selections[labels] = ServiceRecords(domain.to_digestable())
        instances = list(filter(is_available, service.entries.values()))
        for field, value in conditions:
            instances = [each for each in instances if _matches(each, field, value)]
        self._selections[labels].publish(self._health.usable(instances))
        self._current.add(labels)
        return self._selections[labels]

    def _service(self, labels: Labels) -> KnownService | None:
        host = b".".join((*labels, self._services.suffix.encode()))
        return self._services.by_host.get(host) if labels else None

    def _target(self, labels: Labels) -> bytes | None:
        """Return the address of an SRV target.

        Draining and failing instances count, because clients may have cached their SRV records.
        """
        service = self._service(labels[1:])
        if service is None:
            return None
        if service.name not in self._targets:
            valid = (each for each in service.entries.values() if isinstance(each, ServiceInstance))
            hosts = (host_and_port(each.address)[0] for each in valid)
            self._targets[service.name] = {
                host.hex().encode(): host for host in hosts if isinstance(host, bytes)
            }
        return self._targets[service.name].get(labels[0])

    def _is_parent(self, labels: Labels) -> bool:
        """Return whether a name is a parent domain of a service that has dots in its name."""
        if self._parents is None:
            dotted = (name.lower().encode() for name in self._services.by_name if "." in name)
            self._parents = frozenset(
                name.split(b".", depth)[-1]
                for name in dotted
                if len(name) < _SERVICE_NAME_MAX
                for depth in range(1, name.count(b".") + 1)
            )
        return b".".join(labels) in self._parents


def _split_selectors(labels: Labels) -> tuple[list[tuple[str, bytes]], Labels]:
    """Split a name into its conditions and its service.

    For example, ``primary._tag.db`` selects the tag ``primary`` of the service ``db``.
    """
    conditions, start = [], 0
    for index, label in enumerate(labels):
        if label in _SELECTOR_LABELS:
            conditions.append((_SELECTOR_LABELS[label], b".".join(labels[start:index])))
            start = index + 1
    return conditions, labels[start:]


def _matches(instance: ServiceInstance, field: str, value: bytes) -> bool:
    return any(each.encode().lower() == value for each in selectable_values(instance, field))
