"""The checks of the gateway's issuer documents, which include its auth services."""

from collections.abc import Iterator

from kvstore.client import Store
from kvstore.health.models import Problem
from kvstore.tools.doctor.service_checks import AUTH_SERVICE_DOWN_ID, VOID_ISSUER_ID
from kvstore.types import ServiceHealthResponse
from kvstore.types.prefixes import ISSUERS_TEXT, ROUTES_TEXT
from kvstore.types.service_health import DOWN
from kvstore.util.quoting import escape_text, noun_with_names
lazy from kvstore.routes.dry_run import build_table
lazy from kvstore.routes.parsing.stored_issuers import void_grants


def check_auth_services(store: Store, health: ServiceHealthResponse) -> Iterator[Problem]:
    """Name the issuers that grant nothing, and the asked auth services that have no instance.

    Raises:
        KvError: The gateway's documents cannot be read.
    """
    stored = {item.key_bytes: item.value for item in store.items(ISSUERS_TEXT)}
    if not stored:
        return
    for name, reason in void_grants(stored).items():
        yield Problem(
            id=VOID_ISSUER_ID,
            severity="info",
            title=f"A field of the gateway's public issuer {escape_text(name)} grants nothing",
            advice=f"Gateways reject the callers that rely on it. Correct {escape_text(reason)}.",
            command="kvstore gateway status",
            runbook="docs/reference/gateway.md#public-issuers",
        )
    stored |= {item.key_bytes: item.value for item in store.items(ROUTES_TEXT)}
    table = build_table(stored)
    rules = [route.policy.rules for route in table.routes.by_name.values() if route.policy.rules]
    verdicts = {each.service: each.health for each in health.services}
    # A service without registrations is not listed, but neither is one beyond the limit.
    unlisted = "" if health.more else DOWN
    down = [
        escape_text(f"{each.name} (service {each.service})")
        for each in table.auth_services.to_ask(rules)
        if verdicts.get(each.service, unlisted) == DOWN
    ]
    if down:
        yield Problem(
            id=AUTH_SERVICE_DOWN_ID,
            severity="info",
            title=f"No instance is serving for {noun_with_names('auth service', down)}",
            advice="Gateways respond with 503 to every request that needs a check. Start and "
            "register an instance, or correct the service in the issuer document.",
            command="kvstore gateway status",
            runbook="docs/runbooks/gateway.md#an-auth-service-is-down",
        )
