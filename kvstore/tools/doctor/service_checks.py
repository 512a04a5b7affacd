"""Checks of service instances. They run in the client, and need read permission on all services."""

from collections.abc import Iterator, Mapping
from typing import Final

from kvstore.health.formatting import listed
from kvstore.health.models import Problem, warning
from kvstore.types import ServiceHealthResponse
from kvstore.types.service_health import DEGRADED, DOWN, KEPT, UNCHECKED
from kvstore.util.quoting import counted

NAMED_MAX: Final = 5
_IDS: Final = {verdict: f"services-{verdict}" for verdict in (DOWN, DEGRADED, UNCHECKED)}
_NO_GATEWAY_ID: Final = "routes-without-gateway"
AUTH_SERVICE_DOWN_ID: Final = "auth-services-down"
VOID_ISSUER_ID: Final = "gateway-issuer-grants-nothing"
VERDICT_IDS: Final = frozenset(
    {*_IDS.values(), _NO_GATEWAY_ID, AUTH_SERVICE_DOWN_ID, VOID_ISSUER_ID}
)
"""The findings that concern the services' teams, and leave the cluster healthy."""


def check_services(statuses: Mapping[bytes, str]) -> Iterator[Problem]:
    """Report the health checks that nobody runs, and the kept instances."""
    if names := _named(statuses, UNCHECKED):
        yield Problem(
            id="instances-unchecked",
            severity="info",
            title=f"Nobody runs the health check of {names}",
            advice="An unchecked instance receives traffic even if it fails. Run a gateway, or "
            "register it with 'kvstore service register' or the Python client. If you already do, "
            "it has never passed its own check: verify the address and the path.",
            runbook="docs/reference/discovery.md#health-checks",
        )
    if names := _named(statuses, KEPT):
        yield warning(
            id="instances-kept",
            title=f"Gateways keep {names} in use without a registration",
            advice="A kept instance is dropped within a minute, which leaves its service empty. "
            "Check that it can reach the cluster, and that its token has not expired.",
            command="kvstore gateway status",
            runbook="docs/reference/discovery.md#kept-instances",
        )


def check_service_health(health: ServiceHealthResponse) -> Iterator[Problem]:
    """Report the members' verdicts. One team's service must not change the exit code."""
    for verdict, problem_id in _IDS.items():
        services = [each for each in health.services if each.health == verdict]
        services.sort(key=lambda each: not each.fails_requests)
        lines = [f"{each.service}: {each.reason}" for each in services[:NAMED_MAX]]
        if len(services) > NAMED_MAX:
            lines.append(f"and {len(services) - NAMED_MAX} more")
        if services:
            verb = "is" if len(services) == 1 else "are"
            yield Problem(
                id=problem_id,
                severity="info",
                title=f"{counted(len(services), 'service')} {verb} {verdict}",
                advice="; ".join(lines) + ".",
                command="kvstore service list",
                runbook="docs/reference/discovery.md#healthy-services",
            )
    if health.unserved_routes:
        yield Problem(
            id=_NO_GATEWAY_ID,
            severity="info",
            title=f"No gateway is running for {counted(health.unserved_routes, 'route')}",
            advice="Start a gateway, or delete the routes. If one is running, give it write "
            "permission on gateway/members/.",
            command="kvstore gateway status",
            runbook="docs/reference/discovery.md#healthy-services",
        )


def _named(statuses: Mapping[bytes, str], status: str) -> str:
    keys = [key for key, each in statuses.items() if each == status]
    names = [key.partition(b"/")[2].decode(errors="replace") for key in keys[:NAMED_MAX]]
    if len(keys) > NAMED_MAX:
        names.append(f"{len(keys) - NAMED_MAX} more")
    return listed(names) if names else ""
