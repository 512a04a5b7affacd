"""Warnings about draining, deregistering or overwriting the last instances of a service."""

from collections.abc import AsyncIterator, Iterable, Mapping

from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.gateway_documents import routes_in_effect
from kvstore.changes.consequences.reader import Reader, checked
from kvstore.client import prefix_end
from kvstore.routes.services.instances import (
    ServiceInstance,
    accepts_requests,
    is_available,
    read_instance,
)
from kvstore.types import LookupRequest, LookupResponse, Notice, NoticeKind
from kvstore.types.prefixes import ROUTES_TEXT, SERVICES, SERVICES_TEXT
from kvstore.types.service_health import FAILING
from kvstore.util.quoting import escape_bytes, escape_text
from kvstore.util.version_order import version_order


async def instance_warnings(reader: Reader, changes: KeyChanges) -> list[Notice]:
    """Return a warning for each service, or route to one version, that loses its last instance."""
    question = "whether this leaves a service without instances"
    return await checked(
        NoticeKind.LAST_INSTANCE,
        question,
        _warnings(reader, changes),
        f"all its instances under {SERVICES_TEXT}",
    )


async def _warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str | Notice]:
    written = changes.written(SERVICES)
    is_registration = all(is_available(read_instance(*each)) for each in written.items())
    if is_registration and not any(changes.deleted_under(SERVICES)):
        # A program may have permission to register without permission to read.
        return
    by_service: dict[bytes, dict[bytes, bytes | None]] = {}
    for key, (_, new) in (await changes.under(reader, SERVICES)).items():
        by_service.setdefault(key.split(b"/")[1], {})[key] = new
    for name, changed in by_service.items():
        stored = await reader.under(SERVICES + name + b"/")
        before, after = _available(stored), _available({**stored, **changed})
        if after and any(each.health for each in after):
            failing = {
                key: None async for key in _failing(reader, name) if changed.get(key) is None
            }
            if _available({**stored, **failing}) and not _available(
                {**stored, **changed, **failing}
            ):
                yield (
                    f"service {escape_bytes(name)} loses its last healthy instance: "
                    "the others fail their health checks"
                )
                continue
        if before and not after:
            effect = "DNS returns no address for it"
            if any(map(accepts_requests, before)):
                effect = "gateways respond to its requests with 503"
            yield f"service {escape_bytes(name)} loses its last available instance: {effect}"
        elif lost := _versions(before) - _versions(after):
            service = before[0].service
            for notice in await checked(
                NoticeKind.LAST_INSTANCE,
                f"whether a route needs the last instance of a version of {escape_text(service)}",
                _stranded_routes(reader, service, lost, _versions(after)),
                ROUTES_TEXT,
            ):
                yield notice


async def _failing(reader: Reader, service: bytes) -> AsyncIterator[bytes]:
    start = SERVICES + service + b"/"
    end = prefix_end(start)
    while True:
        page = await reader.read_extension(LookupRequest(start, end), LookupResponse)
        for item, status in zip(page.kvs, page.statuses, strict=True):
            if status == FAILING:
                yield item.key
        if not page.more:
            return
        start = page.kvs[-1].key + b"\0"


def _available(stored: Mapping[bytes, bytes | None]) -> list[ServiceInstance]:
    entries = (read_instance(key, value) for key, value in stored.items() if value is not None)
    return list(filter(is_available, entries))


def _versions(instances: Iterable[ServiceInstance]) -> set[str]:
    return {each.version for each in instances if each.version and accepts_requests(each)}


async def _stranded_routes(
    reader: Reader, service: str, lost: set[str], kept: set[str]
) -> AsyncIterator[str]:
    index = await routes_in_effect(reader)
    for route in index.select(index.of_services([service])).values():
        versions = {target.version for target in route.targets}
        is_stranded = versions & lost and not versions & {"", *kept} and not route.respond
        if route.services == {service} and is_stranded:
            yield escape_text(
                f"route {route.name} loses the last available instance of service {service} "
                f"version {', '.join(sorted(versions & lost, key=version_order))}: "
                "gateways respond with 503"
            )
