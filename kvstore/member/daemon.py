"""The server process: runs a node and its client listeners from startup to shutdown."""

import asyncio
import gc
import logging
import os
import random
import secrets
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from kvstore.errors import ConfigError, KvstoreError, RemovedError
from kvstore.member.api.codec_warmup import make_plans
from kvstore.member.api.grpc.handlers import Handlers
from kvstore.member.api.limits import ApiLimits
from kvstore.member.api.policy_formats import FORMATS
from kvstore.member.config import tls_ports
from kvstore.member.config.tls_ports import Ports
from kvstore.member.config.tracing import tracing_settings
from kvstore.member.console.csrf import CsrfPolicy
from kvstore.member.console.session import ConsoleSettings
from kvstore.member.heap_trimming import keep_heap_trimmed, trim_heap
from kvstore.member.metrics import audit as audit_metrics
from kvstore.member.metrics import certificates
from kvstore.member.metrics import cycles as cycle_metrics
from kvstore.member.metrics import logins as login_metrics
from kvstore.member.metrics import of_node as metrics_of
from kvstore.member.metrics import readers as reader_metrics
from kvstore.member.metrics import services as service_metrics
from kvstore.member.metrics import traces as trace_metrics
from kvstore.member.node import initial_password, root_reset
from kvstore.member.node.auto_replace import NodeOpener
from kvstore.member.node.copy_check import fail_if_copy, watch_for_original
from kvstore.member.node.identity import MemberIdentity
from kvstore.member.node.node import Environment, Node
from kvstore.member.node.overridden_data import check_overridden_data
from kvstore.member.node.sliced_task import READING_SECONDS
from kvstore.member.node.startup.cluster_query import over_http
from kvstore.member.node.startup_files import watch_files
from kvstore.member.node.storage.data_dir import check_not_foreign
from kvstore.member.node.transport.http import INCOMING_MAX, HttpNetwork
from kvstore.member.node.transport.interfaces import Network, NetworkError
from kvstore.member.rollout_leader import LeaderRollouts
from kvstore.member.rpc import service as services
from kvstore.member.rpc.interceptor import Interceptor
from kvstore.member.rpc.service import Service
from kvstore.member.server import client_metrics
from kvstore.member.server.cors import AccessRules
from kvstore.member.server.server import ClientServer
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.member.shutdown import leave, stop_on_signals
from kvstore.member.start_notice import StartNotice, wait_started
from kvstore.shared.http.origins import LOCAL_PAGES_ONLY
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.runtime.fd_limits import FdShares, raise_fd_limit, shares
from kvstore.shared.runtime.file_checks import FileCheck
from kvstore.shared.runtime.gc_tuning import BurstThreshold, CycleCollector, tune_gc
from kvstore.shared.runtime.memory_limit import memory_limit
from kvstore.util.time_slicing import ClockBudget
from kvstore.waiting import wait_done
from raft.errors import RaftError
from wal.disk import OsDisk
from wal.errors import WalError, disk_error, error_message
lazy from kvstore.member.console.read_only import ReadOnlyInterceptor
lazy from kvstore.member.node.tracing import Traces
lazy from kvstore.member.rpc.audit import CLOSE_SECONDS as AUDIT_CLOSE_SECONDS
lazy from kvstore.member.rpc.audit import AuditInterceptor, AuditLog
lazy from kvstore.member.rpc.tracing import TracingInterceptor
lazy from kvstore.shared.tracing.export import Exporter
lazy from kvstore.shared.tracing.settings import TracingSettings
lazy from kvstore.shared.tracing.spans import Span, encoded

if TYPE_CHECKING:
    from kvstore.member.config.server import ServerConfig

log = logging.getLogger("kvstore.server")

GRACE_SECONDS = 3.0
"""How long in-flight requests may take to finish at shutdown."""
SILENT_ELECTIONS = 5
"""A peer connection that is silent for this many election timeouts is reopened."""
PAUSE_ELECTIONS_MAX = 0.25
"""A full garbage collection may take this fraction of an election timeout."""
SPANS_CLOSE_SECONDS = 2.0
"""How long shutdown waits for the remaining spans to be exported."""
EXIT_REMOVED = 5
"""The exit code of a removed member. It is distinct so that a supervisor does not restart it."""


def real_environment(
    config: ServerConfig,
    loop: asyncio.AbstractEventLoop,
    tls: Port | None = None,
    incoming_peers_max: int = INCOMING_MAX,
) -> Environment:
    """Return the production environment: the OS disk, HTTP transport and system randomness."""
    rng = random.Random(secrets.randbits(64))

    def new_network(identity: MemberIdentity) -> Network:
        return HttpNetwork(
            identity.cluster_id,
            identity.member_id,
            config.listen_peer_urls,
            rng,
            silence_seconds_max=SILENT_ELECTIONS * config.election_timeout_ms / 1000,
            ping_seconds=config.election_timeout_ms / 1000 / 2,
            tls=tls,
            incoming_max=incoming_peers_max,
        )

    return Environment(
        OsDisk(loop.call_soon_threadsafe, loop),
        new_network,
        rng,
        clock=time.monotonic,
        secret_rng=secrets.SystemRandom(),
        read_file=lambda path: Path(path).read_bytes(),
        # Clients compare a signed token's expiry with this clock.
        wall_clock=time.time,  # noqa: TID251
        memory_limit=memory_limit(),
    )


def _tls_ports(config: ServerConfig, loop: asyncio.AbstractEventLoop) -> Ports:
    """Load the client and peer TLS settings. ``--auto-tls`` writes to the data directory.

    Raises:
        ConfigError: The TLS files are unusable.
        ForeignError: The data directory belongs to another program.
        DiskError: The data directory cannot be read.
    """
    try:
        check_not_foreign(OsDisk(loop.call_soon_threadsafe), config.data_dir)
    except OSError as error:
        raise disk_error(error) from error
    return Ports(tls_ports.client_port(config), tls_ports.peer_port(config))


class CallRecorder:
    """The audit log and the span exporter. Each has its own thread, and is None if disabled."""

    def __init__(self) -> None:
        self.audit_log: AuditLog | None = None
        self.tracing: TracingSettings | None = None
        self.spans: Exporter[Span] | None = None

    def open(self, config: ServerConfig) -> None:
        """Open the audit log and start the span exporter, if they are configured.

        Raises:
            ConfigError: A file cannot be written or read.
        """
        if config.audit_log:
            # Audit timestamps are correlated with other programs' logs.
            self.audit_log = AuditLog(config.audit_log, time.time)  # noqa: TID251
        self.tracing = tracing_settings(config, os.environ)
        if self.tracing is not None:
            for warning in self.tracing.warnings:
                log.warning(warning)
            jitter = random.Random(secrets.randbits(64)).random
            self.spans = Exporter(self.tracing, "kvstore", encoded, jitter)
            log.info("sending traces to %s", self.tracing.endpoint)

    def intercept(self, node: Node, service: Service) -> Service:
        """Add the configured interceptors to a service."""
        chain: list[Interceptor] = []
        if self.audit_log is not None:
            reads, writes = node.config.audit_log_reads, node.config.audit_log_writes
            add, now = self.audit_log.add, self.audit_log.now
            audit = AuditInterceptor(service.user_of, add, now, reads=reads, writes=writes)
            chain.append(audit)
            service.issuers.on_sign_in_rejected.append(audit.rejected_sign_in)
            service.handlers.rollouts.control.audit = self.audit_log.rollout_event
        if self.tracing is not None and self.spans is not None:
            traces = Traces(
                node.view,
                node.peers,
                node.replication.entry_times,
                node.config.name,
                self.tracing.sampler,
                self.spans.add,
                random.Random(secrets.randbits(64)),
                time.time,  # noqa: TID251 - spans are correlated across processes
            )
            chain.insert(0, TracingInterceptor(traces))
        if node.config.ui_read_only:
            chain.append(ReadOnlyInterceptor())
        return Service(service.handlers, chain)

    def close(self) -> None:
        """Flush the pending records, blocking for a bounded time."""
        if self.audit_log is not None:
            self.audit_log.close(AUDIT_CLOSE_SECONDS)
        if self.spans is not None:
            self.spans.close(SPANS_CLOSE_SECONDS)


async def run(
    config: ServerConfig,
    *,
    stop: asyncio.Event | None = None,
    on_ready: Callable[[Node], None] | None = None,
    check_config: FileCheck = tuple,
    data_directories: Mapping[str, str] | None = None,
) -> int:
    """Run a node until it fails or is stopped by SIGTERM, SIGINT or ``stop``.

    ``check_config`` loads the configuration again, to show whether the next start would accept it.
    ``data_directories`` has the directory that each source of settings names.

    Returns:
        The exit code: 0 after a clean shutdown, 1 after a failure, or 5 if the member was removed
            from its cluster.
    """
    records, notice = CallRecorder(), StartNotice(asyncio.get_running_loop())

    def announce(node: Node) -> None:
        notice.on_ready()
        if on_ready is not None:
            on_ready(node)

    try:
        records.open(config)
        return await _run(
            config, records, stop or asyncio.Event(), announce, check_config, data_directories or {}
        )
    except ConfigError as error:
        log.critical("cannot start: %s", error)
        return 1
    finally:
        notice.cancel()
        await asyncio.to_thread(records.close)


async def _run(
    config: ServerConfig,
    records: CallRecorder,
    stop: asyncio.Event,
    on_ready: Callable[[Node], None],
    check_config: FileCheck,
    data_directories: Mapping[str, str],
) -> int:
    """Open the node and serve, and repeat if the member must replace its damaged data."""
    loop = asyncio.get_running_loop()
    hurry = asyncio.Event()
    stop_on_signals(loop, stop, hurry)
    try:
        tls = _tls_ports(config, loop)
    except (ConfigError, WalError, OSError) as error:
        log.critical("cannot start: %s", error_message(error))
        return 1
    files = shares(raise_fd_limit(), config.max_connections)
    environment = real_environment(config, loop, tls.peer, files.incoming_peers)
    opener = NodeOpener(config, environment, over_http(tls.peer))
    failure: BaseException | None = None
    while True:
        try:
            check_overridden_data(config, environment, data_directories)
            node = await _open(opener, failure, stop)
            if node is None:
                log.info("stopped")
                return 0
            await _replay(node)
        except RemovedError:
            return EXIT_REMOVED
        except (KvstoreError, RaftError, WalError, NetworkError, OSError) as error:
            message = error_message(error)
            log.critical("cannot start on data directory %s: %s", config.data_dir, message)
            return 1
        checks = (check_config, tls.client.check_files, tls.peer.check_files)
        watches = (watch_files(node, checks), opener.watch_blank(node), watch_for_original(node))
        tasks = [asyncio.ensure_future(each) for each in watches]
        try:
            code = await _serve(node, tls, files, records, stop, hurry, on_ready)
        finally:
            for task in tasks:
                task.cancel()
        opener.on_stopped(node)
        failure = node.failed.result() if node.failed.done() else None
        if failure is None or stop.is_set() or not opener.ends_in_replacement(failure):
            return code
        # The stopped node has reference cycles, so the garbage collector must see it.
        gc.unfreeze()


async def _replay(node: Node) -> None:
    """Bring a node that was just opened up to date with its own log."""
    tune_gc()
    # Replaying a long log leaves up to a third of the member's footprint free.
    trim_heap()
    log.info(
        "member %x (%s) of cluster %x: %s data directory %s, log at index %d, term %d",
        node.member_id,
        node.config.name,
        node.cluster_id,
        "new" if node.is_new else "recovered",
        node.config.data_dir,
        node.driver.raft.last_index,
        node.driver.raft.term,
    )
    await node.replay()
    _warn_of_insecure_settings(node)


def _warn_of_insecure_settings(node: Node) -> None:
    """Warn of security settings that the replayed state shows to be ineffective."""
    config = node.config
    urls = [*each.peerURLs for each in node.view.roster.listed()]
    if node.view.is_encrypted and len(urls) > 1 and any(url[:5] == "http:" for url in urls):
        log.warning("entries and snapshots travel unencrypted: use https peer URLs")
    has_password = config.initial_root_password_hash or config.initial_root_password_file
    if has_password and not node.view.machine.auth.enabled:
        log.warning(
            "authentication is disabled: --initial-root-password-%s applies only to a "
            "new cluster; run 'kvstore auth enable'",
            "hash" if config.initial_root_password_hash else "file",
        )


async def _open(
    opener: NodeOpener, failure: BaseException | None, stop: asyncio.Event
) -> Node | None:
    """Open the node, or return None if ``stop`` is set first."""
    opened = asyncio.ensure_future(opener.open(failure))
    stopping = asyncio.ensure_future(stop.wait())
    await wait_done({opened, stopping}, return_when=asyncio.FIRST_COMPLETED)
    stopping.cancel()
    if not opened.done():
        opened.cancel()
        await wait_done({opened})
    return None if opened.cancelled() else opened.result()


def _api_limits(config: ServerConfig, files: FdShares) -> ApiLimits:
    return ApiLimits(
        max_request_bytes=config.max_request_bytes,
        max_txn_ops=config.max_txn_ops,
        max_connections=files.clients,
        watch_bytes_max=config.watch_bytes_max,
        max_streams=config.max_concurrent_streams,
        keepalive_min_seconds=config.grpc_keepalive_min_time_ms / 1000,
        keepalive_interval_seconds=config.grpc_keepalive_interval_ms / 1000,
        keepalive_timeout_seconds=config.grpc_keepalive_timeout_ms / 1000,
    )


def _client_server(
    node: Node, tls: Ports, files: FdShares, records: CallRecorder, cycles: CycleCollector
) -> ClientServer:
    """Build the client-facing server and register all metrics with it."""
    config, new_budget = node.config, node.round_robin.new_budget
    limits = _api_limits(config, files)
    metrics = metrics_of(node)
    console = ConsoleSettings(
        is_enabled=config.enable_ui,
        is_read_only=config.ui_read_only,
        label=config.ui_label,
        color=config.ui_color,
        member_name=config.name,
        txn_ops_max=config.max_txn_ops,
        request_bytes_max=config.max_request_bytes,
    )
    browsers = CsrfPolicy(is_enabled=config.enable_ui, is_read_only=config.ui_read_only)
    service = services.of_node(node, FORMATS)
    LeaderRollouts(node, service)
    node.view.on_tick(BurstThreshold(service.handlers.document_reads.views.is_delivering).tick)
    service = records.intercept(node, service)
    server = ClientServer(
        service,
        limits,
        metrics.render,
        new_budget,
        AccessRules(
            config.host_whitelist,
            config.cors,
            browsers,
            own_urls=(*config.listen_client_urls, *config.advertise_client_urls),
            is_published=bool(os.environ.get(LOCAL_PAGES_ONLY)),
        ),
        tls.client,
        Handlers(service, limits.watch_bytes_max, new_budget, limits.fields_max),
        ClockBudget(node.clock, READING_SECONDS),
        slow_requests=SlowRequests(
            config.warning_unary_request_duration_ms / 1000, node.replication.entry_times
        ),
        console=console,
    )
    node.storage.health_sampler.clients = server.figures
    node.storage.health_sampler.certificates = lambda: certificates.of_ports(tls)
    node.storage.health_sampler.client_certificates = lambda: certificates.of_clients(tls)
    metrics.add(certificates.METRICS, lambda: tls)
    metrics.add(client_metrics.METRICS, server.counted)
    metrics.add(audit_metrics.METRICS, lambda: records.audit_log)
    metrics.add(cycle_metrics.METRICS, lambda: cycles)
    metrics.add(login_metrics.METRICS, lambda: service.authorizer)
    metrics.add(reader_metrics.METRICS, lambda: service.handlers.readers.table)
    metrics.add(service_metrics.METRICS, lambda: service.handlers.dead_services)
    metrics.add(trace_metrics.METRICS, lambda: records.spans)
    return server


async def _serve(
    node: Node,
    tls: Ports,
    files: FdShares,
    records: CallRecorder,
    stop: asyncio.Event,
    hurry: asyncio.Event,
    on_ready: Callable[[Node], None],
) -> int:
    config = node.config
    cycles = CycleCollector(
        PAUSE_ELECTIONS_MAX * config.election_timeout_ms / 1000,
        prepare_pause=lambda: node.coordination.transfer.prepare_pause(node.wall_clock),
    )
    server = _client_server(node, tls, files, records, cycles)
    collecting = asyncio.ensure_future(cycles.run())
    trimming = asyncio.ensure_future(
        keep_heap_trimmed(lambda: node.view.machine.store, node.maintenance.memory.has_retired)
    )
    stopping = asyncio.ensure_future(stop.wait())
    on_reset = None if records.audit_log is None else records.audit_log.root_password_reset
    resetting = asyncio.ensure_future(root_reset.apply_request(node, on_reset))
    initializing = asyncio.ensure_future(initial_password.set_initial_password(node))
    try:
        if await fail_if_copy(node):
            return 1
        await server.start(
            config.listen_client_urls, config.listen_metrics_urls, config.listen_client_http_urls
        )
        # Join only after every listener is bound, or peers could count on a member that then exits.
        await node.join()
        # Overlap this work with the disk writes that make the node ready.
        make_plans()
        readiness = asyncio.ensure_future(wait_started(node))
        ends: set[asyncio.Future[Any]] = {stopping, node.failed}
        await wait_done({readiness, *ends}, return_when=asyncio.FIRST_COMPLETED)
        if readiness.done():
            log.info(
                "ready to serve client requests: member %x (%s) of cluster %x at %s",
                node.member_id,
                config.name,
                node.cluster_id,
                ", ".join(config.listen_client_urls),
            )
            on_ready(node)
        readiness.cancel()
        await wait_done(ends, return_when=asyncio.FIRST_COMPLETED)
        log.info("stopping")
    except (NetworkError, OSError) as error:
        log.critical("cannot start: %s", error_message(error))
        return 1
    finally:
        stopping.cancel()
        resetting.cancel()
        initializing.cancel()
        collecting.cancel()
        trimming.cancel()
        await leave(node, server, hurry)
        # Otherwise, shutdown would block on clients that are waiting for a lock.
        await node.end_waits()
        removed = node.failed.done() and isinstance(node.failed.result(), RemovedError)
        await server.stop(0.0 if node.failed.done() and not removed else GRACE_SECONDS)
        await node.stop()
    if node.failed.done():
        return EXIT_REMOVED if removed else 1
    log.info("stopped")
    return 0
