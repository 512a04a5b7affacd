"""The one verdict on each service, which every screen and command shows with its reason."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.member.node.peer_notes import PeerNotes
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.discovery.gateway_traffic import (
    GatewayTraffic,
    failed_requests,
    instance_errors,
)
from kvstore.member.rpc.discovery.last_change import LastChange, LastChanges, describe_changes
from kvstore.member.rpc.discovery.statuses import Statuses
from kvstore.member.rpc.records.rollouts import REPORTS, report_in
from kvstore.member.rpc.rollouts.routed import RoutedServices, Routing
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.visibility import Visibility
from kvstore.store.apply.failures import Failure
from kvstore.store.auth.authorize import read_coverage
from kvstore.store.auth.identity import Identity
from kvstore.store.mvcc.keyrange import prefix_area, prefix_end
from kvstore.types.definitions import definition_key
from kvstore.types.prefixes import ROUTES, SERVICES
from kvstore.types.recent_traffic import RecentTraffic, recent_traffic
from kvstore.types.service_health import (
    DEGRADED,
    DOWN,
    DRAINING,
    FAILING,
    HEALTHY,
    INVALID,
    KEPT,
    NEEDS_ATTENTION,
    READY,
    UNCHECKED,
)
from kvstore.util.error_counts import ErrorCount
from kvstore.util.quoting import counted, escape_text
from kvstore.util.time_slicing import Budget, Sliced

INSTANCES_MAX: Final = 50_000
"""The limit on the registrations of one request, and on its reports."""
LAYER_LISTS_MAX: Final = 100
"""Instances with a prefix per host have one list of layers each."""
EXPIRED_SECONDS: Final = 3600
"""How long a service stays listed after its last instance has expired or failed."""
EXPIRED: Final = "expired"

_FAULTS: Final = frozenset({FAILING, INVALID, KEPT, t.HEALTH_EJECTED})
_LABELS: Final = {KEPT: "expired but still in use", INVALID: "with an invalid registration"}
_STEP: Final = 64


class ServiceSummary(msgspec.Struct):
    """The instances of one service.

    Attributes:
        serving: The number of instances that are ready for traffic.
        not_serving: The number of the others, by status. ``ejected`` instances fail requests, and
            ``expired`` ones are counted only if the service has no other.
        rejecting: The number of processes that reject their configuration.
        needs_attention: Whether it is down or degraded.
        layers: The distinct lists of prefixes that its instances report, if it alone was requested.
        unchecked: The number of serving instances whose health check nobody runs.
        health: ``down`` if no instance is serving. ``degraded`` if one is faulty, rejecting or
            fails requests, or if a route names the service and no gateway runs. Else ``unchecked``
            or ``healthy``.
        reason: The evidence, such as ``4 of 5 serving, 1 draining``.
        file_layers: The lists in ``layers`` that an instance reads as files, without merging.
        fails_requests: Whether gateways report that an instance clearly fails its requests.
        last_change: Set if it fails requests.
        other_change: The write before a release, or a later registration that may be a release.
        traffic: Its recent requests through the gateways, if it had any.
        instance_traffic: The same by instance name, if it alone was requested.
    """

    service: str
    serving: int = 0
    not_serving: dict[str, int] = {}
    rejecting: int = 0
    needs_attention: bool = False
    layers: list[list[str]] = []
    unchecked: int = 0
    health: str = ""
    reason: str = ""
    file_layers: list[list[str]] = []
    fails_requests: bool = False
    last_change: LastChange | None = None
    other_change: LastChange | None = None
    traffic: RecentTraffic | None = None
    instance_traffic: dict[str, RecentTraffic] = {}


class _Suspect(msgspec.Struct):
    """A service of which a gateway reports errors.

    Attributes:
        counts: The requests and failures of its instances that are not draining.
        layers: Those that its instances report, including the ones that the caller may not read.
    """

    instances: list[t.KeyValue] = []
    counts: list[ErrorCount] = []
    layers: dict[bytes, None] = {}


class ServiceSummaries(msgspec.Struct):
    """The services, sorted by name.

    Attributes:
        more: Whether a limit cut off some instances, reports, routes or layers.
        is_restricted: Whether the caller may read only some of the requested keys.
        unserved_routes: The number of routes, if no gateway runs and the caller may read them.
    """

    revision: int
    more: bool
    is_restricted: bool
    services: list[ServiceSummary]
    unserved_routes: int = 0


class Summarizer:
    """Summarizes the services that a caller may read."""

    def __init__(self, access: SystemAccess, statuses: Statuses, notes: PeerNotes) -> None:
        self._access = access
        self._notes = notes
        self._statuses = statuses
        self._routed = RoutedServices(access)
        self._traffic = GatewayTraffic()

    async def summaries(self, request: t.ChildrenRequest, caller: CallContext) -> ServiceSummaries:
        """Return the summaries under a prefix that begins with ``services/``."""
        return await self._summarize(request.prefix, await self._access.admit(request, caller))

    async def health(
        self, request: t.ServiceHealthRequest, caller: CallContext
    ) -> t.ServiceHealthResponse:
        """Return only the verdicts, under any prefix."""
        identity = await self._access.admit_current(request, caller)
        header = self._access.backend.header
        prefix = SERVICES if SERVICES.startswith(request.prefix) else request.prefix
        if not prefix.startswith(SERVICES):
            return t.ServiceHealthResponse(header(self._access.store.revision))
        result = await self._summarize(prefix, identity, wants_details=False)
        verdicts = [
            t.ServiceHealth(
                each.service,
                each.health,
                each.reason,
                each.fails_requests,
                each.last_change.revision if each.last_change else 0,
            )
            for each in result.services
        ]
        return t.ServiceHealthResponse(
            header(result.revision), verdicts, result.more, result.unserved_routes
        )

    async def _summarize(
        self, prefix: bytes, identity: Identity, *, wants_details: bool = True
    ) -> ServiceSummaries:
        await self._notes.wait_copied()
        routing = await self._routed.read()
        tally = _Tally(
            self._access,
            self._statuses,
            self._traffic,
            identity,
            prefix,
            routing,
            wants_details=wants_details,
        )
        return await self._access.sliced(tally.run)


class _Tally:
    """The summaries of one request, at the revision at which it began."""

    def __init__(
        self,
        access: SystemAccess,
        statuses: Statuses,
        traffic: GatewayTraffic,
        identity: Identity,
        prefix: bytes,
        routing: Routing,
        *,
        wants_details: bool,
    ) -> None:
        self._machine = access.backend.machine
        self._revision = access.store.revision
        self._readable = read_coverage(self._machine.auth, identity)
        self._visibility = Visibility(self._machine.auth, identity)
        self._prefix = prefix
        self._verdicts = statuses.verdicts(self._revision, prefix, prefix_end(prefix))
        self._ejected = statuses.ejected
        self._has_gateways = statuses.has_gateways
        self._routing = routing
        self._wants_details = wants_details
        self._wants_layers = wants_details and prefix != SERVICES
        self._processes = traffic.read(statuses.gateway_records)
        self._errors = instance_errors(self._processes)
        self._suspects = {_service_name(key): _Suspect() for key in self._errors}
        self._expired_since_ms = 1000 * (access.backend.authorizer.wall_clock() - EXPIRED_SECONDS)
        self._services: dict[bytes, ServiceSummary] = {}
        self._failures = list(self._machine.failures.services.values())
        self._expiries = list(self._machine.failures.expired.values())
        self._causes: dict[str, str] = {}
        """The failure that has left each service without instances, or its failed requests."""
        self._more = False

    def run(self, budget: Budget) -> Sliced[ServiceSummaries]:
        """Count the registrations, then the recent expiries and failures, and then the reports."""
        items = [each for each in self._verdicts.kept if self._is_visible(each.key)]
        for start, end in self._readable.within(prefix_area(self._prefix)):
            assert end is not None, "a prefix under services/ has an end"
            items += yield from self._read(start, end, INSTANCES_MAX - len(items), budget)
        yield from _for_each(items, self._add_instance, budget)
        if not self._more:
            # Beyond the limit, a service with instances would seem to have none.
            yield from _for_each(self._expiries, self._add_expiry, budget)
            yield from _for_each(self._failures, self._add_failure, budget)
        reports = yield from self._read(REPORTS, prefix_end(REPORTS), INSTANCES_MAX, budget)
        yield from _for_each(reports, self._add_report, budget)
        reads_routes = self._visibility.may_read([ROUTES])
        if reads_routes and not self._more:
            yield from _for_each(list(self._routing.services), self._add_target, budget)
        services = [self._services[name] for name in sorted(self._services)]
        yield from self._add_failed_requests(budget)
        if self._wants_details and self._processes:
            yield from _for_each(services, self._add_traffic, budget)
        yield from _for_each(services, self._judge, budget)
        is_restricted = not self._visibility.may_read([self._prefix])
        unserved = self._routing.routes if reads_routes and not self._has_gateways else 0
        more = self._more or self._routing.more
        return ServiceSummaries(self._revision, more, is_restricted, services, unserved)

    def _read(
        self, start: bytes, end: bytes, limit: int, budget: Budget
    ) -> Sliced[list[t.KeyValue]]:
        limit = max(limit, 0)
        request = t.RangeRequest(start, end, limit + 1, self._revision)
        page = yield from self._machine.store.range(request, budget, 2**63)
        self._more |= len(page.kvs) > limit
        return page.kvs[:limit]

    def _is_visible(self, key: bytes) -> bool:
        return key.startswith(self._prefix) and self._readable.covers(key)

    def _summary_of(self, key: bytes) -> ServiceSummary:
        name = _service_name(key)
        if name not in self._services:
            self._services[name] = ServiceSummary(name.decode(errors="replace"))
        return self._services[name]

    def _add_instance(self, item: t.KeyValue) -> None:
        summary, status = self._summary_of(item.key), self._verdicts.status_of(item)
        if item.key in self._ejected and status not in (FAILING, DRAINING):
            status = t.HEALTH_EJECTED
        if status in READY:
            summary.serving += 1
            summary.unchecked += status == UNCHECKED
        else:
            summary.not_serving[status] = summary.not_serving.get(status, 0) + 1
        if self._suspects and (suspect := self._suspects.get(_service_name(item.key))):
            suspect.instances.append(item)
            if status != DRAINING and item.key in self._errors:
                suspect.counts.append(self._errors[item.key])
        name = _instance_name(item.key) if self._wants_layers else ""
        if name and (traffic := recent_traffic(self._processes, summary.service, name)):
            summary.instance_traffic[name] = traffic

    def _add_traffic(self, summary: ServiceSummary) -> None:
        summary.traffic = recent_traffic(self._processes, summary.service)

    def _add_failed_requests(self, budget: Budget) -> Sliced[None]:
        changes = LastChanges(self._machine.store, self._revision, self._readable)
        for name, suspect in self._suspects.items():
            if not (failed := failed_requests(suspect.counts)):
                continue
            summary, (instances, count) = self._services[name], failed
            routes = self._routing.records.get(summary.service, ())
            last, other = yield from changes.find(suspect.layers, routes, suspect.instances, budget)
            summary.fails_requests = True
            summary.last_change, summary.other_change = last, other
            self._causes[summary.service] = (
                f"{counted(instances, 'instance')} failed {count.share:.0%} of "
                f"{count.requests:,} requests, {describe_changes(last, other)}"
            )

    def _add_expiry(self, expiry: Failure) -> None:
        key = expiry.key
        if expiry.time < self._expired_since_ms or not self._is_visible(key):
            return
        known = self._services.get(_service_name(key))
        if known is None or EXPIRED in known.not_serving:
            counts = self._summary_of(key).not_serving
            counts[EXPIRED] = counts.get(EXPIRED, 0) + 1

    def _add_failure(self, failure: Failure) -> None:
        if failure.time < self._expired_since_ms or not self._is_visible(failure.key):
            return
        summary = self._summary_of(failure.key)
        if not summary.serving and summary.not_serving.keys() <= {EXPIRED}:
            instance = _instance_name(failure.key)
            self._causes[summary.service] = escape_text(f"{instance} failed: {failure.reason}")

    def _add_report(self, record: t.KeyValue) -> None:
        report, wants_layers = report_in(record), self._wants_layers
        if report is None or not report.registration:
            return
        key = report.registration.encode()
        if suspect := self._suspects.get(_service_name(key)):
            suspect.layers |= dict.fromkeys(report.prefixes)
        # A running program that is not registered makes its service known, without instances.
        is_known = self._more or _service_name(key) in self._services
        if not is_known and self._may_have_workers(report.service):
            return
        if is_known and not (report.error or wants_layers):
            return
        if not (self._is_visible(key) and self._visibility.lists(b"", report.prefixes)):
            return
        if not self._visibility.concerns(report.user, report.prefixes):
            return
        summary = self._summary_of(key)
        summary.rejecting += bool(report.error)
        shown = self._visibility.reader_layers(report.prefixes)
        layers = [each.decode(errors="replace") for each in shown]
        if wants_layers and layers not in summary.layers:
            if len(summary.layers) < LAYER_LISTS_MAX:
                summary.layers.append(layers)
            else:
                self._more = True
        if report.reads_files and layers in summary.layers and layers not in summary.file_layers:
            summary.file_layers.append(layers)

    def _may_have_workers(self, service: str) -> bool:
        """Return whether reports may name a service only for its layers, and never register."""
        is_defined = self._machine.store.get(definition_key(service)) is not None
        return is_defined and service not in self._routing.services

    def _add_target(self, service: str) -> None:
        """List a route's service even if it has no instances."""
        prefix = SERVICES + service.encode(errors="replace") + b"/"
        if prefix.startswith(self._prefix) and self._visibility.may_read([prefix]):
            self._summary_of(prefix)

    def _judge(self, summary: ServiceSummary) -> None:
        lacks_gateway = summary.service in self._routing.services and not self._has_gateways
        is_faulty = summary.fails_requests or not _FAULTS.isdisjoint(summary.not_serving)
        if not summary.serving:
            summary.health = DOWN
        elif lacks_gateway or summary.rejecting or is_faulty:
            summary.health = DEGRADED
        else:
            summary.health = UNCHECKED if summary.unchecked else HEALTHY
        summary.needs_attention = summary.health in NEEDS_ATTENTION
        summary.reason = ", ".join(_evidence(summary, lacks_gateway=lacks_gateway))
        if cause := self._causes.get(summary.service):
            summary.reason += f", {cause}"


def _service_name(key: bytes) -> bytes:
    return key.removeprefix(SERVICES).partition(b"/")[0]


def _instance_name(key: bytes) -> str:
    return key.split(b"/", 2)[-1].decode(errors="replace")


def _evidence(summary: ServiceSummary, *, lacks_gateway: bool) -> Iterator[str]:
    total = summary.serving + sum(summary.not_serving.values())
    if summary.serving:
        yield f"{summary.serving:,} of {total:,} serving"
    else:
        yield "none serving" if total else "no instances"
    if summary.unchecked:
        yield f"{summary.unchecked:,} with a health check that nobody runs"
    for status, count in summary.not_serving.items():
        yield f"{count:,} {_LABELS.get(status, status)}"
    if summary.rejecting:
        subject = "process rejects" if summary.rejecting == 1 else "processes reject"
        yield f"{summary.rejecting:,} {subject} the configuration"
    if lacks_gateway:
        yield "no gateway is running for its routes"


def _for_each[T](items: Sequence[T], visit: Callable[[T], None], budget: Budget) -> Sliced[None]:
    for count, item in enumerate(items, 1):
        visit(item)
        if not count % _STEP and budget.spent():
            yield
