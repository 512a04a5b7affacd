"""Status records published by running gateways, and a helper to wait until they apply a change."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from kvstore.client.models import Item, Pages, range_of
from kvstore.client.transport.base import Failover
from kvstore.client.watch.wait import wait_event
from kvstore.types import KeyValue, Traffic, WatchCreateRequest
from kvstore.types.health_rule import CheckResults, combine, ejections, state_of
from kvstore.types.omitted_keys import OmittedKeys, key_digest, requests_in_flight
from kvstore.types.prefixes import GATEWAYS, GATEWAYS_TEXT
from kvstore.types.recent_traffic import TrafficWindow
from kvstore.types.service_health import UNCHECKED


class Gateway(msgspec.Struct, frozen=True, omit_defaults=True):
    """The status of one gateway process, stored under ``gateway/members/``.

    Attributes:
        name: The key suffix: the gateway name, ``/`` and the process ID.
        address: The listen address.
        revisions: The last applied revision of each watched prefix.
        requests: The number of in-flight requests to each draining instance, by key.
        aside: The keys of instances that are ejected after failed requests or health checks.
        faults: The error of each instance whose last request failed, by key.
        rates: Requests per second and failures per second, by service.
        stale: The reason the gateway is not following the store, or empty if it is.
        fallbacks: The keys of invalid documents whose last valid version is still in use.
        dns_ttl: How many seconds resolvers may cache its DNS records, or 0 if it serves none.
        starting: The keys of instances that await their first health check.
        is_truncated: Whether ``aside``, ``unhealthy`` or ``starting`` is cut off.
        omitted: The rest of the lists, if one is cut off. Gateways of 0.14.0 lack it.
        recent: The last window's traffic, by service and by instance key. None for 0.14.0.
        omits_recent: Whether a limit cut off some of that.
        unhealthy: The keys in ``aside`` of the instances that fail their health checks.
        errors: For services with a clearly failing instance, each instance's requests and failures,
            and the same from before that, by key.
        kept: The keys of instances that it still uses, although they are no longer registered.
        expired: The values of the expired instances that pass their checks, by key, whether or not
            it needs them.
        traffic: For services that have canaries, each instance's traffic during the rollout and
            before it, by key.
        sticky: Those of these services that have sticky clients.
        counts_traffic: Whether it publishes ``traffic``. It cannot if it fails to list rollouts.
        last_traffic: For the instances in ``traffic``, the requests and failures in the last 10,
            20, 40 and 80 seconds before the rollout.
        version: Its kvstore release.
    """

    name: str = ""
    address: str = ""
    revisions: dict[str, int] = {}
    requests: dict[str, int] = {}
    aside: list[str] = []
    faults: dict[str, str] = {}
    rates: dict[str, tuple[float, float]] = {}
    stale: str = ""
    fallbacks: list[str] = []
    dns_ttl: int = 0
    starting: list[str] = []
    is_truncated: bool = False
    unhealthy: list[str] = []
    errors: dict[str, tuple[int, int, int, int]] = {}
    kept: list[str] = []
    expired: dict[str, str] | None = None
    traffic: dict[str, tuple[Traffic, Traffic]] = {}
    sticky: list[str] = []
    counts_traffic: bool = False
    last_traffic: dict[str, list[tuple[int, int]]] | None = None
    version: str = ""
    omitted: OmittedKeys | None = None
    recent: dict[str, TrafficWindow] | None = None
    omits_recent: bool = False

    @classmethod
    def of(cls, item: Item) -> Gateway | None:
        """Parse a status key, or return None if its value is not a gateway status."""
        name = item.key_bytes.removeprefix(GATEWAYS).decode(errors="replace")
        try:
            return msgspec.structs.replace(item.json(cls), name=name)
        except ValueError, RecursionError:
            return None

    @property
    def gateway(self) -> str:
        """The gateway name, which all of its processes share."""
        return self.name.partition("/")[0]

    def has_applied(self, key: str, revision: int) -> bool:
        """Return whether this process has applied the write to ``key`` at ``revision``."""
        return any(
            key.startswith(prefix) and applied >= revision
            for prefix, applied in self.revisions.items()
        )

    def has_drained(self, instance: str, revision: int) -> bool:
        """Return whether the instance marked as draining at ``revision`` has no requests left."""
        return self.has_applied(instance, revision) and not self.requests_to(instance)

    def avoids(self, instance: str) -> bool:
        """Return whether this process has ejected an instance."""
        is_omitted = self.omitted is not None and key_digest(instance) in self.omitted.unhealthy
        return is_omitted or instance in self.aside

    def requests_to(self, instance: str) -> int:
        """Count the in-flight requests to a draining instance."""
        return requests_in_flight(instance, self.requests, self.omitted)

    def __str__(self) -> str:
        return f"{self.name} ({self.address})" if self.address else self.name


async def gateways(transport: Failover[Any]) -> tuple[list[Gateway], int]:
    """Return the running gateway processes and the revision of the read."""
    pages = Pages(transport, *range_of(GATEWAYS_TEXT))
    parsed = [Gateway.of(item) for item in await pages.all()]
    return [gateway for gateway in parsed if gateway is not None], pages.revision


def instance_states(
    running: Sequence[Gateway], instances: Iterable[KeyValue], statuses: Mapping[bytes, str]
) -> dict[bytes, str]:
    """Return the state of each instance, by key.

    Args:
        running: The gateway processes.
        instances: The registrations.
        statuses: The result of a lookup. Where it has none, as on etcd, the gateways decide.
    """
    processes = {
        each.name.encode(): msgspec.convert(each, CheckResults, from_attributes=True)
        for each in running
    }
    items = {each.key: each for each in instances}
    verdicts = combine(processes, lambda key: items.get(key, KeyValue()).create_revision)
    ejected, states = ejections(processes), {}
    for key, item in items.items():
        status = statuses.get(key, UNCHECKED)
        if status == UNCHECKED:
            status = verdicts.status_of(item)
        states[key] = state_of(status, is_ejected=key in ejected)
    return states


async def wait_gateways(
    transport: Failover[Any], is_done: Callable[[Gateway], bool], until: float
) -> list[str]:
    """Wait until ``is_done`` holds for every running gateway, or the clock reaches ``until``.

    Returns:
        The gateways that are not done yet.
    """
    start, end = range_of(GATEWAYS_TEXT)
    while True:
        running, revision = await gateways(transport)
        pending = [str(gateway) for gateway in running if not is_done(gateway)]
        if not pending or transport.clock() >= until:
            return pending
        changes = WatchCreateRequest(key=start, range_end=end, start_revision=revision + 1)
        await wait_event(transport, changes, until)
