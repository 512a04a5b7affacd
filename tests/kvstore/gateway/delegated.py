"""A proxy whose routes to ``web`` ask a scripted auth service."""

import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from tests.kvstore.gateway.messages import Message, RecordingInstance
from tests.kvstore.gateway.support import FakeInstance, Gateway, Listening, gateway

SSO = {
    "service": "verifier",
    "path": "/verify",
    "groups": ["staff"],
    "user_header": "X-User",
    "headers": ["X-User", "X-Role"],
}
EMPTY = (b"content-length", b"0")
ADMITS = Message(b"200", [(b"x-user", b"ada"), EMPTY])


def apply(front: Gateway, documents: Mapping[str, object]) -> None:
    """Put consumers and issuers into effect, by their command-line names. None deletes one."""
    front.registry.apply(
        {
            f"gateway/{name}".encode(): None if fields is None else json.dumps(fields).encode()
            for name, fields in documents.items()
        }
    )
    assert not front.registry.problems
    auth_services = front.registry.auth_services.values()
    front.proxy.table = front.proxy.table.with_auth_services(auth_services)


def route(front: Gateway, **documents: str) -> None:
    """Put routes into effect."""
    routes = {name: read_route(name, text.encode()) for name, text in documents.items()}
    front.proxy.table = front.proxy.table.with_routes(routes)


def register(front: Gateway, service: str, *instances: Listening, protocol: str = "http") -> None:
    """Add instances of a service."""
    entries = {
        f"services/{service}/{number}".encode(): ServiceInstance(
            service, str(number), f"127.0.0.1:{each.port}", protocol
        )
        for number, each in enumerate(instances)
    }
    front.proxy.table = front.proxy.table.with_instances(entries)


@asynccontextmanager
async def delegated(
    *verifiers: FakeInstance, fields: str = "", backend: FakeInstance | None = None, **sso: object
) -> AsyncIterator[Gateway]:
    """Run a proxy whose route ``app`` allows the group of the auth service ``sso``.

    Args:
        verifiers: The auth service's instances, which are not started yet.
        fields: More fields of the route.
        backend: The instance of ``web``, which is not started yet.
        sso: Changes to the auth service's document.
    """
    async with gateway(await (backend or RecordingInstance()).start()) as front:
        register(front, "verifier", *[await each.start() for each in verifiers])
        apply(front, {"issuers/sso": SSO | sso})
        route(front, app=f"service: web\nallow: {{groups: [staff]}}\n{fields}")
        try:
            yield front
        finally:
            for each in verifiers:
                await each.stop()
