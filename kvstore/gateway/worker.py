"""A gateway worker process, which follows the store and serves client connections."""

import asyncio
import logging
import os
import random
import socket
import time
from collections.abc import Collection, Coroutine, Mapping
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from mmap import mmap
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from kvstore.client.discovery.gateway_status import Gateway
from kvstore.client.lowlevel import ClusterTracker
from kvstore.gateway.active_documents import ActiveDocuments
from kvstore.gateway.admin_server import AdminServer, closing_response, inherited_counts
from kvstore.gateway.consumer_registry import ConsumerRegistry
from kvstore.gateway.discovery.host_names import expire_host_names
from kvstore.gateway.discovery.short_hosts import ShortHosts
from kvstore.gateway.discovery.store_cache import CacheFile, PrefixCache, confirm
from kvstore.gateway.listeners import NO_SOCKETS, ListeningSockets, ListenOptions
from kvstore.gateway.proxy.backlog import BacklogLimit
from kvstore.gateway.proxy.dispatcher import Dispatcher, closing_error_response
from kvstore.gateway.proxy.expired import Entries, ExpiredInstances
from kvstore.gateway.proxy.handler import Proxy
from kvstore.gateway.proxy.health_checks import CONCURRENT_CHECKS_MAX, HealthChecks, follow_health
from kvstore.gateway.proxy.listener_handler import ListenerHandler
from kvstore.gateway.proxy.rate_limit import RateLimits
from kvstore.gateway.proxy.rechecks import Rechecks
from kvstore.gateway.proxy.request_limit import RequestCounts
from kvstore.gateway.registration import WorkerRegistration
from kvstore.gateway.shared_memory import SharedBuffers
from kvstore.gateway.telemetry.access_log import AccessLog
from kvstore.gateway.telemetry.failing_services import FailingServices
from kvstore.gateway.telemetry.metrics import HTTP2, STREAM_KINDS, Counts
from kvstore.gateway.telemetry.owner_shares import keys_in_turns, shared_entries, shared_keys
from kvstore.gateway.telemetry.recorder import Recorder
from kvstore.gateway.telemetry.request_rates import Rates
from kvstore.gateway.telemetry.spans import span
from kvstore.routes.errors import GatewayError
from kvstore.routes.headers.client_ip import Networks
from kvstore.routes.services.instances import (
    InvalidInstance,
    ServiceInstance,
    instance_id,
    is_available,
    names_of,
    read_instance,
)
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.listener import Listener
from kvstore.shared.http.origins import LOCAL_PAGES_ONLY
from kvstore.shared.http.server import Server
from kvstore.shared.http.tls.client import OutgoingTls
from kvstore.shared.http.tls.server import IncomingTls, wall_clock
from kvstore.shared.issuers.jwks_fetch import fetch_keys
from kvstore.shared.runtime.first_process import started_pid
from kvstore.shared.runtime.gc_tuning import tune_gc
from kvstore.shared.tracing.export import Exporter
from kvstore.shared.tracing.settings import TracingSettings
from kvstore.types.omitted_keys import OmittedKeys, key_digest
from kvstore.types.prefixes import (
    CONSUMERS_TEXT,
    ISSUERS_TEXT,
    ROUTES_TEXT,
    SERVICES_TEXT,
)
from kvstore.version import KVSTORE_VERSION

if TYPE_CHECKING:
    from kvstore.client import AsyncStore
    from kvstore.gateway.discovery.dns_server import DnsSockets

log = logging.getLogger("kvstore.gateway")

DOCUMENTS: Final = (ROUTES_TEXT, CONSUMERS_TEXT, ISSUERS_TEXT)
"""Followed separately, because ``gateway/`` also holds the frequently updated worker records."""
REPORTED_MAX: Final = 50
"""The limit on faults and fallbacks in a worker's status record."""
REPORTED_INSTANCES_MAX: Final = 500
"""The limit on ejected instances, and on starting ones, in that record."""
REPORTED_FAULT_BYTES: Final = 512
OMITTED_MAX: Final = 8000
"""The limit on the digests that continue each of its lists."""
FIRST_CHECKS_SECONDS: Final = 3.0
"""How long requests wait for the first health checks. Readiness waits for all of them."""
FIRST_CHECKS_POLL_SECONDS: Final = 0.02
START_SECONDS: Final = 2.0
"""How long startup waits for the store before serving from the saved cache."""
ADMIN_CONNECTIONS_MAX: Final = 256
"""The connection limit of the admin listener."""
SERIES_MAX: Final = 10_000
"""Above this many series, the series for deleted routes and services are dropped."""
SERIES_SECONDS: Final = 86_400.0
"""They are also dropped this often."""
FLUSH_SECONDS: Final = 5.0
"""The timeout for flushing spans and log lines at shutdown."""
IDLE_GRACE_SECONDS: Final = 1.0
"""How long idle connections stay open after the listeners close."""
STOP_SECONDS: Final = 30.0
"""How long in-flight requests may continue during shutdown."""
DEREGISTER_SECONDS: Final = 1.0
"""The timeout for deleting the status record. Otherwise it expires with its lease."""


CONNECTIONS_MAX: Final = 20_000
"""The limit on concurrent client connections per worker."""
RESERVED_FILES: Final = 64
"""File descriptors reserved for the store, logs, listeners and the like."""
_FULL: Final = GatewayError(503, "Too many connections", "Try again, or start another gateway.")


def connections_max(open_files_max: int) -> int:
    """Return the client connection limit. Each client may also need a connection to an instance."""
    return max(1, min(CONNECTIONS_MAX, (open_files_max - RESERVED_FILES) // 2))


class WorkerSettings(msgspec.Struct, frozen=True):
    """The settings of a worker.

    Attributes:
        connections_max: The limit on concurrent client connections.
        side_connections_max: The same for the admin listener, and for DNS over TCP.
        checks_max: The limit on concurrent health checks.
        copy: The file in which to save the store cache, or None.
        access_log: A file, ``-`` for standard output, or empty for no log.
        name: The gateway's name, shared by its workers. Defaults to the host name.
        counters: Shared memory for ``RateLimits``, or None for a single worker.
        buffers: The buffers through which workers share state.
        process: This worker's index. Worker 0 runs the health checks.
        trusted_proxies: The proxies whose ``X-Forwarded-For`` is trusted.
        trusted_headers: The identity headers that are forwarded only from those proxies.
        instance_tls: The TLS configuration for instances, or None to trust the system's CAs.
        tracker: Reloads the files of the connection to the store, or None.
        shutdown_delay: Seconds to keep accepting connections on shutdown, while reporting not
            ready.
        dns: The sockets on which to serve DNS, shared by all workers, or None.
    """

    tracing: TracingSettings
    connections_max: int = CONNECTIONS_MAX
    side_connections_max: int = ADMIN_CONNECTIONS_MAX
    checks_max: int = CONCURRENT_CHECKS_MAX
    copy: Path | None = None
    access_log: str = ""
    name: str = ""
    counters: mmap | None = None
    buffers: SharedBuffers = msgspec.field(default_factory=lambda: SharedBuffers(1))
    process: int = 0
    shutdown_delay: float = 0.0
    trusted_proxies: Networks = ()
    trusted_headers: frozenset[bytes] = frozenset()
    instance_tls: OutgoingTls | None = None
    tracker: ClusterTracker | None = None
    dns: DnsSockets | None = None


class Worker:
    """One gateway process, which serves requests until it is stopped."""

    def __init__(self, db: AsyncStore, settings: WorkerSettings, rng: random.Random) -> None:
        loop = asyncio.get_running_loop()
        self._db = db
        self._rng = rng
        self._registry = ConsumerRegistry(fetch_keys, loop.time, wall_clock)
        tracing = settings.tracing
        self._records = Recorder(
            tracing.sampler,
            Exporter(tracing, "kvstore.gateway", span, rng.random) if tracing.endpoint else None,
            AccessLog(settings.access_log) if settings.access_log else None,
            inherited_counts(settings.buffers.counts[settings.process]),
        )
        self._dispatcher = Dispatcher(self._registry, self._records, rng, time.time_ns)
        self._dispatcher.is_tracing = tracing.is_configured
        self.proxy = Proxy(self._registry, self._dispatcher)
        self.proxy.trusted_proxies = settings.trusted_proxies
        self.proxy.is_published = bool(os.environ.get(LOCAL_PAGES_ONLY))
        self._dispatcher.trusted_headers = settings.trusted_headers
        if settings.instance_tls is not None:
            self._dispatcher.balancer.tls = settings.instance_tls
        self.proxy.is_loaded = self._dispatcher.balancer.has_started = False
        counts = self._records.counts
        self._connection_limit = limit = ConnectionLimit(
            settings.connections_max, partial(closing_error_response, _FULL)
        )
        limit.rejected = counts.connections_rejected
        self._server = Server(
            self.proxy, limit.release, is_nearly_full=lambda: limit.is_nearly_full
        )
        self._servers = [self._server]
        for counter, count in counts.http2.items():
            setattr(self._server.http2.counters, counter, count)
        self._rechecks = Rechecks(self._registry, self._dispatcher)
        self._documents = documents = ActiveDocuments(
            db,
            self.proxy,
            self._registry,
            settings.buffers.fallbacks,
            settings.process,
            self._on_documents,
        )
        self._caches = [
            PrefixCache(db, SERVICES_TEXT, self._on_services),
            *(
                PrefixCache(db, prefix, documents.apply, documents.fallbacks)
                for prefix in DOCUMENTS
            ),
        ]
        self._short_hosts = ShortHosts(db, self._on_short_hosts)
        self.proxy.on_short_host = self._short_hosts.add
        self._all_caches = [*self._caches, self._short_hosts.cache]
        """Also the one that routing can start without, and that no command waits for."""
        self._cache_files: list[CacheFile] = []
        if settings.copy is not None:
            self._cache_files = [
                CacheFile(settings.copy, self._caches),
                CacheFile(settings.copy.with_suffix(".hosts"), [self._short_hosts.cache]),
            ]
        self.proxy.rate_limits = RateLimits(settings.counters)
        self._dispatcher.queues.counts = RequestCounts(settings.buffers.requests, settings.process)
        self._dispatcher.balancer.trials = settings.buffers.trials
        name = f"{settings.name or socket.gethostname()}/{started_pid()}"
        self._registration = WorkerRegistration(db, name, self._describe, self._on_gateways)
        self._expired = ExpiredInstances(
            db,
            self._caches[0],
            self._dispatcher.balancer,
            lambda: self.proxy.table.services,
            self._route_to,
            self._registration.changed.set,
        )
        self._rates = Rates(self._dispatcher.traffic.take_window)
        self._failing_services = FailingServices(lambda: self._dispatcher.errors.published)
        self._address = ""
        self._tls: IncomingTls | None = None
        self._settings = settings
        self._admin = AdminServer(
            settings.buffers.counts,
            settings.process,
            self._measure,
            lambda: self.proxy.table,
            self._why_not_ready,
        )
        self._is_serving = self._is_checked = False
        self._now = loop.time
        self._series_dropped_at = loop.time()
        self._is_routing = asyncio.Event()
        self.stopping = asyncio.Event()

    def _describe(self) -> Gateway:
        now = self._dispatcher.now()
        balancer, traffic = self._dispatcher.balancer, self._dispatcher.traffic
        in_flight = {
            key.decode(errors="replace"): count
            for key, count in sorted(balancer.requests_left().items())
        }
        ejected = balancer.ejected_keys(now)
        unchecked = {f"{SERVICES_TEXT}{each.service}/{each.name}" for each in balancer.unchecked()}
        failing = {f"{SERVICES_TEXT}{each[0]}/{each[1]}" for each in balancer.health.unhealthy}
        requests = shared_entries(in_flight, REPORTED_INSTANCES_MAX)
        aside = shared_keys(ejected, REPORTED_INSTANCES_MAX)
        starting = shared_keys(unchecked, REPORTED_INSTANCES_MAX)
        unhealthy = shared_keys(failing, REPORTED_INSTANCES_MAX)
        omitted = _omitted_keys(
            failing.difference(unhealthy),
            unchecked.difference(starting),
            in_flight.keys() - requests,
        )
        is_truncated = len(aside) < len(ejected) or bool(omitted.unhealthy or omitted.starting)
        rates = self._rates.measure(self._records.counts.by_success, now)
        return Gateway(
            address=self._address,
            revisions={each.prefix: each.revision for each in self._caches},
            requests=requests,
            aside=aside,
            starting=starting,
            is_truncated=is_truncated,
            omitted=omitted if is_truncated or omitted.requests else None,
            faults=shared_entries(balancer.faults(), REPORTED_MAX, REPORTED_FAULT_BYTES),
            stale=self._why_stale(),
            fallbacks=shared_keys(map(bytes.decode, self._documents.fallbacks), REPORTED_MAX),
            dns_ttl=self._settings.dns.ttl if self._settings.dns else 0,
            rates=rates,
            recent=self._rates.recent,
            omits_recent=self._rates.omits_recent,
            unhealthy=unhealthy,
            errors=self._dispatcher.errors.measure(now),
            traffic=traffic.published,
            last_traffic=traffic.last,
            sticky=traffic.sticky,
            counts_traffic=traffic.is_supported,
            kept=shared_keys(map(bytes.decode, self._expired.kept), REPORTED_INSTANCES_MAX),
            expired=self._expired.passing(),
            version=KVSTORE_VERSION,
        )

    def _why_stale(self) -> str:
        return next(filter(None, (each.why_stale for each in self._caches)), "")

    def _on_gateways(self, count: int) -> None:
        self.proxy.rate_limits.gateways = self._dispatcher.queues.counts.gateways = count

    def _on_short_hosts(self, hosts: frozenset[bytes]) -> None:
        self.proxy.table = self.proxy.table.with_short_hosts(hosts)

    def _remember_services(self) -> None:
        if self.proxy.table.routes.has_hostless:
            self._short_hosts.add_services(self.proxy.table.services.by_name)

    def _on_services(self, changes: Mapping[bytes, bytes | None], _: int, is_event: bool) -> None:
        entries: Entries = {
            key: None if value is None else read_instance(key, value)
            for key, value in changes.items()
        }
        # Before ``adjust``, because a kept instance returns without having left the routing table.
        cache = self._caches[0]
        expire_host_names(
            entries,
            cache.previous,
            lambda key: not is_event or cache.is_recovering or self._expired.follows_outage(key),
        )
        if self._is_serving:
            entries = self._expired.adjust(entries, is_event=is_event)
        self._route_to(entries)

    def _route_to(self, entries: Entries) -> None:
        for key, entry in entries.items():
            if not is_available(entry):
                with suppress(ValueError):
                    self._dispatcher.errors.forget(*names_of(key))
            if isinstance(entry, InvalidInstance):
                log.warning("ignoring %s: %s", entry.key.decode(errors="replace"), entry.reason)
        self._dispatcher.revision = max(each.revision for each in self._caches)
        self.proxy.table = self.proxy.table.with_instances(entries)
        self._remember_services()
        self._dispatcher.balancer.follow(self.proxy.table.services, entries, self._dispatcher.now())
        if any(isinstance(entry, ServiceInstance) and entry.draining for entry in entries.values()):
            self._registration.changed.set()

    async def _catch_up(self) -> list[asyncio.Task[None]]:
        """Register this worker, then load the store.

        The order matters. If an instance starts draining before this worker registers, the worker
        loads it as draining. If it starts later, it waits for this worker.
        """
        tasks = [asyncio.create_task(self._registration.run())]
        with suppress(TimeoutError):
            async with asyncio.timeout(START_SECONDS):
                await self._registration.begun.wait()
        tasks += [asyncio.create_task(each.follow()) for each in self._all_caches]
        tasks.append(asyncio.create_task(self._short_hosts.run()))
        tasks.append(asyncio.create_task(self._documents.resolve()))
        tasks.append(asyncio.create_task(confirm(self._db, self._all_caches)))
        traffic, changed = self._dispatcher.traffic, self._registration.changed
        tasks.append(asyncio.create_task(traffic.follow(self._db.transport, changed.set)))
        tasks.append(asyncio.create_task(self._failing_services.follow(self._db.transport)))
        with suppress(TimeoutError):
            async with asyncio.timeout(START_SECONDS):
                for each in self._all_caches:
                    await each.begun.wait()
                await self._documents.is_resolved.wait()
        return tasks

    async def _begin_to_route(self) -> None:
        """Start routing once everything is loaded and checked, and then keep checking.

        An unread route may deny access, and an unchecked instance may be failing.
        """
        for each in self._caches:
            await each.known.wait()
        if self._caches[0].is_current:
            await self._short_hosts.cache.begun.wait()
        await asyncio.gather(self._health(), self._await_first_checks())

    async def _await_first_checks(self) -> None:
        balancer, now = self._dispatcher.balancer, self._dispatcher.now
        until = now() + FIRST_CHECKS_SECONDS
        # Instances that register later must not postpone readiness.
        pending = set(map(instance_id, balancer.unchecked()))
        while True:
            if pending:
                pending.intersection_update(map(instance_id, balancer.unchecked()))
            if not pending or now() >= until:
                self.proxy.is_loaded = True
                self._is_routing.set()
            if not pending:
                break
            await asyncio.sleep(FIRST_CHECKS_POLL_SECONDS)
        self._is_checked = balancer.has_started = True

    def _on_documents(self) -> None:
        self._remember_services()
        self._rechecks.is_due.set()
        self._dispatcher.revision = max(each.revision for each in self._caches)
        self._registration.changed.set()

    def _count_rejected_files(self) -> int:
        count = self._dispatcher.balancer.tls.count_rejected()
        if self._tls is not None:
            count += self._tls.count_rejected()
        if self._settings.tracker is not None and self._settings.tracker.has_rejected_file():
            count += 1
        return count

    def _measure(self) -> Counts:
        self._records.count_dropped()
        counts, dispatcher = self._records.counts, self._dispatcher
        ejected = dispatcher.balancer.ejected_keys(dispatcher.now())
        counts.instances = {names_of(key.encode()): False for key in ejected}
        counts.instances |= {
            (each.service, each.name): False for each in dispatcher.balancer.unchecked()
        }
        counts.resting = {(each.service, each.name): True for each in dispatcher.balancer.resting()}
        expiries = self._tls.expiries() if self._tls else {}
        counts.certificates = {path: round(end - wall_clock()) for path, end in expiries.items()}
        counts.rejected_files = self._count_rejected_files()
        counts.invalid_documents = self._documents.count_invalid()
        counts.failing_services = self._failing_services.last_changes()
        counts.issuers_failing = list(self._registry.keys.failures)
        counts.open_streams = dict.fromkeys(STREAM_KINDS, 0) | dispatcher.open_streams()
        counts.connections_open = self._connection_limit.open
        counts.connections_rejected = self._connection_limit.rejected
        counts.http2 = {name: getattr(self._server.http2.counters, name) for name in HTTP2}
        counts.revision = max(each.revision for each in self._caches)
        counts.revision_age_seconds = max(each.age for each in self._caches)
        counts.is_store_connected = all(each.is_current for each in self._caches)
        is_due = self._now() >= self._series_dropped_at + SERIES_SECONDS
        if is_due or len(counts.requests) > SERIES_MAX:
            self._series_dropped_at = self._now()
            table = self.proxy.table
            # The table also remembers services that have no instances left.
            services = {name for name, each in table.services.by_name.items() if each.entries}
            routes = {"", *table.routes.by_name, *table.invalid}
            routes.update(each.route for each in table.auth_services.by_name.values())
            counts.keep(routes, {"", *services, *table.routed_services()})
        return counts

    def _health(self) -> Coroutine[Any, Any, None]:
        """Return the health task: worker 0 runs the checks, and the others follow its results."""
        buffer, dispatcher = self._settings.buffers.health, self._dispatcher
        if self._settings.process:
            return follow_health(buffer, dispatcher.balancer, lambda: not self._is_checked)
        return HealthChecks(
            buffer,
            dispatcher.balancer,
            lambda: self.proxy.table.services.all_instances(),
            lambda instance: dispatcher.on_ejected(instance, "health"),
            self._settings.checks_max,
            expired_failing=self._expired.failing,
        ).run()

    def _why_not_ready(self) -> str:
        if self.stopping.is_set():
            return "the gateway is shutting down"
        if not self._is_serving:
            return "the gateway is starting"
        if not all(each.revision for each in self._caches):
            return "the store has not been read yet; check --endpoints"
        if not self._is_checked:
            return "the first health checks have not finished"
        return ""

    async def run(
        self, sockets: ListeningSockets, admin_sockets: ListeningSockets = NO_SOCKETS
    ) -> None:
        """Serve until ``stopping`` is set and all requests have finished."""
        self._tls = sockets.tls or admin_sockets.tls
        limit = ConnectionLimit(
            self._settings.side_connections_max,
            partial(closing_response, 503, "too many connections"),
        )
        server = Server(self._admin, limit.release)
        listeners = admin_sockets.listen(server, limit)
        publisher = asyncio.create_task(self._admin.run()) if any(admin_sockets) else None
        try:
            await self._serve(sockets)
        finally:
            if publisher is not None:
                publisher.cancel()
            for listener in listeners:
                listener.close()
            for connection in list(server.connections):
                connection.abort()

    async def _serve(self, sockets: ListeningSockets) -> None:
        self._address = str(sockets)
        for file in self._cache_files:
            file.restore()
        tasks = await self._catch_up()
        tune_gc()
        tasks.append(asyncio.create_task(self._records.cycles.run()))
        tasks += [asyncio.create_task(file.run()) for file in self._cache_files]
        tasks.append(asyncio.create_task(self._begin_to_route()))
        tasks.append(asyncio.create_task(self._expired.run()))
        tasks.append(asyncio.create_task(self._rechecks.run()))
        tasks.append(asyncio.create_task(BacklogLimit(self._servers).run()))
        if all(each.known.is_set() for each in self._caches):
            # Clients wait in the sockets' queues, instead of getting errors.
            await self._is_routing.wait()
        listeners: list[Listener] = []
        for options, group in sockets.by_options().items():
            proxy_from = self._is_trusted_proxy if options.expects_proxy else None
            listeners += group.listen(self._server_for(options), self._connection_limit, proxy_from)
        dns = self._settings.dns and self._settings.dns.listen(
            lambda: self.proxy.table.services if self.proxy.is_loaded else None,
            lambda: self._dispatcher.balancer.health,
            self._rng,
            self._settings.side_connections_max,
        )
        self._is_serving = True
        await self.stopping.wait()
        await asyncio.sleep(self._settings.shutdown_delay)
        for listener in listeners:
            listener.close()
        if dns:
            dns.close()
        self._dispatcher.draining_since = self._dispatcher.now()
        await asyncio.gather(*map(_drain, self._servers))
        for task in tasks:
            task.cancel()
        with suppress(TimeoutError):
            async with asyncio.timeout(DEREGISTER_SECONDS):
                await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.gather(*(file.save() for file in self._cache_files))
        self._dispatcher.close()
        self._registry.close()
        await asyncio.to_thread(self._records.close, FLUSH_SECONDS)

    def _is_trusted_proxy(self, address: str) -> bool:
        parsed = ip_address(address)
        return any(parsed in network for network in self._settings.trusted_proxies)

    def _server_for(self, options: ListenOptions) -> Server:
        if not options.is_public and not options.redirect_port:
            return self._server
        limit = self._connection_limit
        handler = ListenerHandler(self.proxy, options)
        server = Server(handler, limit.release, is_nearly_full=lambda: limit.is_nearly_full)
        server.http2.counters = self._server.http2.counters
        self._servers.append(server)
        return server


def _omitted_keys(
    unhealthy: Collection[str], starting: Collection[str], requests: Collection[str]
) -> OmittedKeys:
    def digests(keys: Collection[str]) -> frozenset[str]:
        return frozenset(map(key_digest, keys_in_turns(sorted(keys), OMITTED_MAX)))

    is_truncated = max(len(unhealthy), len(starting)) > OMITTED_MAX
    return OmittedKeys(digests(unhealthy), digests(starting), digests(requests), is_truncated)


async def _drain(server: Server) -> None:
    # From now on, every response closes its connection. Closing idle connections immediately
    # would lose requests in transit, so give busy clients time to leave first.
    server.is_draining = True
    with suppress(TimeoutError):
        async with asyncio.timeout(IDLE_GRACE_SECONDS):
            await server.emptied()
    server.drain()
    await server.close(STOP_SECONDS)
