"""The catalog of services and their available instances.

``KnownServices`` is immutable. Each change creates a new catalog that shares the unchanged
services.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from kvstore.routes.path_normalization import escaped
from kvstore.routes.services.instances import (
    InvalidInstance,
    ServiceInstance,
    accepts_requests,
    names_of,
)
from kvstore.types.service_instance import TCP

EMPTY_SERVICES_MAX: Final = 10_000
"""The maximum number of empty services to remember, so that requests get 503 instead of 404."""


class KnownService(msgspec.Struct, frozen=True, gc=False, eq=False):
    """A service and its registered instances.

    Attributes:
        name: The service name, or empty for keys under ``services/`` that have none.
        entries: The parsed value of each key, in key order.
        versions: The available instances by version, and all of them under ``""``. The tuples keep
            their identity until the service changes.
        is_tcp_only: Whether it has instances, all of which have the protocol ``tcp``.
    """

    name: str
    entries: Mapping[bytes, ServiceInstance | InvalidInstance]
    versions: Mapping[str, tuple[ServiceInstance, ...]]
    is_tcp_only: bool = False


class KnownServices:
    """All services, indexed by name, host and path prefix.

    Args:
        suffix: The domain under which each service is also a host, ``<service>.<suffix>``.
        by_name: Services by name.
        by_host: Services by host.
        by_part: Services by first path segment.
        short_hosts: The hosts that have named a service, which may be unknown by now.
    """

    __slots__ = ("by_host", "by_name", "by_part", "short_hosts", "suffix")

    def __init__(
        self,
        suffix: str,
        by_name: dict[str, KnownService] | None = None,
        by_host: dict[bytes, KnownService] | None = None,
        by_part: dict[bytes, KnownService] | None = None,
        short_hosts: frozenset[bytes] = frozenset(),
    ) -> None:
        self.suffix = suffix
        self.by_name = by_name or {}
        self.by_host = by_host or {}
        self.by_part = by_part or {}
        self.short_hosts = short_hosts

    def with_short_hosts(self, hosts: frozenset[bytes]) -> KnownServices:
        """Return a new catalog in which these are the hosts that have named a service."""
        return KnownServices(self.suffix, self.by_name, self.by_host, self.by_part, hosts)

    def changed(
        self, changes: Mapping[bytes, ServiceInstance | InvalidInstance | None]
    ) -> KnownServices:
        """Return a new catalog with the changes applied; None deletes a key."""
        by_service: dict[str, dict[bytes, ServiceInstance | InvalidInstance | None]] = {}
        for key, entry in changes.items():
            by_service.setdefault(_service_of(key), {})[key] = entry
        catalog = KnownServices(
            self.suffix,
            self.by_name.copy(),
            self.by_host.copy(),
            self.by_part.copy(),
            self.short_hosts,
        )
        for name, entries in by_service.items():
            before = self.by_name.get(name)
            merged = {**(before.entries if before else {}), **entries}
            kept = {key: entry for key, entry in sorted(merged.items()) if entry is not None}
            if kept or before:
                catalog.add(KnownService(name, kept, _versions(kept), _is_tcp_only(kept)))
        if None in changes.values():
            return catalog.pruned()
        return catalog

    def instances(self, service: str, version: str = "") -> tuple[ServiceInstance, ...]:
        """Return a service's available instances, or none if the service is unknown."""
        catalog = self.by_name.get(service)
        return catalog.versions.get(version, ()) if catalog else ()

    def is_tcp_only(self, service: str) -> bool:
        """Return whether a service exists and all of its instances have the protocol ``tcp``."""
        return service in self.by_name and self.by_name[service].is_tcp_only

    def is_draining(self, service: str) -> bool:
        """Return whether a service has valid instances, none of which the proxy may use."""
        entries = self.by_name[service].entries.values() if service in self.by_name else ()
        return not self.instances(service) and ServiceInstance in map(type, entries)

    def all_instances(self) -> Iterator[ServiceInstance]:
        """Yield every instance, available or not."""
        for service in self.by_name.values():
            for entry in service.entries.values():
                if isinstance(entry, ServiceInstance):
                    yield entry

    def hosts_of(self, service: str) -> tuple[bytes, bytes]:
        """Return the hosts that name a service: ``NAME`` and ``NAME.internal``."""
        host = service.lower().encode()
        return host, b"%b.%b" % (host, self.suffix.encode())

    def add(self, service: KnownService) -> None:
        """Add a service while the catalog is being built."""
        self.by_name[service.name] = service
        if not service.name:
            return
        self.by_part[escaped(service.name)] = service
        for name in self.hosts_of(service.name):
            other = self.by_host.get(name)
            # Hosts are case-insensitive: shop wins over Shop, regardless of arrival order.
            if other is None or other.name <= service.name:
                self.by_host[name] = service

    def pruned(self) -> KnownServices:
        """Return the catalog without its empty services if there are too many of them."""
        populated = [service for service in self.by_name.values() if service.entries]
        if len(self.by_name) - len(populated) <= EMPTY_SERVICES_MAX:
            return self
        catalog = KnownServices(self.suffix, short_hosts=self.short_hosts)
        for service in populated:
            catalog.add(service)
        return catalog

    def called(self, host: bytes, parts: Sequence[bytes]) -> tuple[str, bool]:
        """Return the service that a request names, and whether the host (not the path) names it.

        The name is empty if there is none. A host under the suffix always names a service, as does
        one that has before. Otherwise a call to a service that is down could reach one that matches
        the path prefix.
        """
        service = self.by_host.get(host)
        if service:
            return service.name, True
        label = host.removesuffix(b"." + self.suffix.encode())
        if label in self.short_hosts or host in self.short_hosts:
            return label.decode("latin-1"), True
        name, _, suffix = host.decode("latin-1").partition(".")
        if suffix and suffix == self.suffix:
            return name, True
        service = self.by_part.get(parts[0]) if parts else None
        return (service.name, False) if service else ("", False)


def _service_of(key: bytes) -> str:
    try:
        return names_of(key)[0]
    except ValueError:
        return ""


def _is_tcp_only(entries: Mapping[bytes, ServiceInstance | InvalidInstance]) -> bool:
    return bool(entries) and all(
        isinstance(entry, ServiceInstance) and entry.protocol == TCP for entry in entries.values()
    )


def _versions(
    entries: Mapping[bytes, ServiceInstance | InvalidInstance],
) -> dict[str, tuple[ServiceInstance, ...]]:
    by_version: dict[str, list[ServiceInstance]] = {"": []}
    for entry in entries.values():
        if accepts_requests(entry):
            by_version[""].append(entry)
            if entry.version:
                by_version.setdefault(entry.version, []).append(entry)
    return {version: tuple(instances) for version, instances in by_version.items()}
