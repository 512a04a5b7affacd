"""The checks of the gateway's documents that will admit nobody, or grant less.

They never quote a parser's error, which may quote a credential.
"""

from collections.abc import Iterator

from kvstore.errors import ConfigError
from kvstore.routes.callers.auth_service import is_auth_service
from kvstore.routes.dry_run import document_errors
from kvstore.routes.parsing.stored_issuers import valid_issuers, void_grants
from kvstore.routes.sections import reading
from kvstore.routes.table.policy import EVERY_CONSUMER
from kvstore.shared.issuers.issuer import Issuer
from kvstore.shared.issuers.public_issuers import is_public
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Affected, Result
from kvstore.types.prefixes import CONSUMERS_TEXT, GATEWAY_TEXT, ISSUERS_TEXT, ROUTES_TEXT
from kvstore.util.quoting import escape_bytes, escape_text, noun_with_names


def invalid_documents(cluster: Cluster) -> Iterator[Result]:
    """Find the invalid documents that will reject more requests."""
    stored = cluster.documents(CONSUMERS_TEXT) | cluster.documents(ISSUERS_TEXT)
    effects = {
        key: "it will admit nobody, even if it has an earlier valid version"
        for key in document_errors(stored)
        if not _lacks_path(key, stored[key])
    }
    effects |= {
        (ROUTES_TEXT + name).encode(): "the paths that it may protect will get 503 on every route"
        for name, route in cluster.table.invalid.items()
        if route.protected
    }
    for key, effect in effects.items():
        yield Affected(
            escape_bytes(key).removeprefix(GATEWAY_TEXT),
            f"The document is invalid, so {effect}.",
            "Correct the error that 'kvstore gateway status' shows",
            cluster.write_command("edit", key),
        )


def auth_services_without_path(cluster: Cluster) -> Iterator[Result]:
    """Find the auth services that rely on a default path."""
    for key, value in cluster.documents(ISSUERS_TEXT).items():
        if _lacks_path(key, value):
            yield Affected(
                escape_bytes(key).removeprefix(ISSUERS_TEXT),
                "The auth service has no path, so it will admit nobody.",
                "Add 'path: /', or the endpoint that checks credentials",
                cluster.write_command("edit", key),
            )


def _lacks_path(key: bytes, value: bytes) -> bool:
    name = key.decode(errors="replace")
    if not name.startswith(ISSUERS_TEXT):
        return False
    try:
        with reading(name.removeprefix(ISSUERS_TEXT), value, name) as document:
            return is_auth_service(document) and not document.text("path")
    except ConfigError:
        return False


def void_issuer_grants(cluster: Cluster) -> Iterator[Result]:
    """Find the public issuers whose groups or claims will grant nothing."""
    for name, reason in void_grants(cluster.documents(ISSUERS_TEXT)).items():
        yield Affected(
            name,
            "A field of the public issuer will grant nothing.",
            f"Correct {escape_text(reason)}",
            cluster.write_command("edit", (ISSUERS_TEXT + name).encode()),
        )


def any_consumer_routes(cluster: Cluster) -> Iterator[Result]:
    """Find the routes that will stop admitting the unlisted tokens of public issuers."""
    issuers = valid_issuers(cluster.documents(ISSUERS_TEXT))
    public = [each.name for each in issuers if isinstance(each, Issuer) and is_public(each.issuer)]
    if not public:
        return
    for name, route in sorted(cluster.table.routes.by_name.items()):
        if route.policy.rules and EVERY_CONSUMER in route.policy.rules.consumers:
            yield Affected(
                name,
                f"The route's consumers: ['*'] will not admit the tokens of public "
                f"{noun_with_names('issuer', public)} that no consumer lists.",
                "List your subjects under a consumer's 'tokens', and accept this. Or replace '*' "
                "with the consumers or groups that may call",
                cluster.write_command("edit", (ROUTES_TEXT + name).encode()),
            )
