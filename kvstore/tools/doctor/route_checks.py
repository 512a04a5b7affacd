"""The check that the running gateways can read the stored routes."""

from collections.abc import Iterator

from kvstore.client import Store
from kvstore.client.discovery.gateway_status import gateways
from kvstore.client.lowlevel import run
from kvstore.health.models import Problem, warning
from kvstore.types.prefixes import ROUTES_TEXT
from kvstore.util.quoting import escape_text, noun_with_names
from kvstore.util.version_order import version_order
from kvstore.version import KVSTORE_VERSION
lazy from kvstore.routes.dry_run import build_table
lazy from kvstore.routes.reach.previous_release import new_fields


def check_routes(store: Store) -> Iterator[Problem]:
    """Name the gateways of an earlier release, and the routes that they cannot read.

    Raises:
        KvError: The gateways' status or the routes cannot be read.
    """
    running, _ = run(gateways(store.transport))
    current = version_order(KVSTORE_VERSION)
    outdated = sorted({it.gateway for it in running if version_order(it.version) < current})
    if not outdated:
        return
    table = build_table({item.key_bytes: item.value for item in store.items(ROUTES_TEXT)})
    if names := sorted(name for name, it in table.routes.by_name.items() if new_fields(it)):
        routes, readers = noun_with_names("route", names), noun_with_names("gateway", outdated)
        yield warning(
            id="gateway-cannot-read-route",
            title=escape_text(f"The earlier release on {readers} cannot read {routes}"),
            advice="Such a gateway serves the last version that it can read, which may admit more "
            "clients, or responds with 503. Upgrade it, or remove the new fields.",
            command="kvstore upgrade status --before rollback",
            runbook="docs/operations/upgrades.md#rolling-back",
        )
