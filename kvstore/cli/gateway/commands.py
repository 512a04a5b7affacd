"""The ``kvstore gateway`` command group and its default command, ``run``."""

import asyncio
import hashlib
import logging
import mmap
import os
import random
import secrets
import signal
import socket
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
import msgspec

from kvstore.cli.common import logs
from kvstore.cli.common.following import create_tracker
from kvstore.cli.common.global_options import (
    ClientGroup,
    DurationType,
    connect_service,
    current_options,
)
from kvstore.cli.common.startup_files import watch_files
from kvstore.cli.common.suggestions import alternative_gateway_command
from kvstore.cli.gateway import config, consumers, explain, status
from kvstore.cli.gateway.tls import instance_tls_options, tls_options
from kvstore.client import AsyncStore
from kvstore.client.lowlevel import async_store_factory
from kvstore.gateway.supervisor import Supervisor
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.shared.runtime.fd_limits import raise_fd_limit, side_connections_max
from kvstore.shared.runtime.hangup import surviving_hangup, unblock_hangup
from kvstore.shared.runtime.log_levels import LEVELS
from kvstore.shared.runtime.portable import cpu_count
from kvstore.shared.runtime.state_directory import state_directory
lazy from kvstore.cli.serve.serve import loop_factory
lazy from kvstore.gateway.discovery.dns_server import DnsSockets, open_dns_sockets
lazy from kvstore.gateway.listeners import (
    ListeningSockets,
    for_each_process,
    incoming_tls,
    open_sockets,
)
lazy from kvstore.gateway.proxy.health_checks import CONCURRENT_CHECKS_MAX
lazy from kvstore.gateway.proxy.rate_limit import MEMORY_BYTES
lazy from kvstore.gateway.shared_memory import SharedBuffers
lazy from kvstore.gateway.worker import Worker, WorkerSettings
lazy from kvstore.routes.headers.client_ip import Networks, read_networks, read_trusted_headers
lazy from kvstore.shared.runtime.pinned_modules import pin_server_modules
lazy from kvstore.shared.tracing.settings import TracingSettings, read_environment

if TYPE_CHECKING:
    from kvstore.shared.http.tls.client import OutgoingTls

log = logging.getLogger("kvstore.gateway")

DEFAULT_ADDRESS: Final = "127.0.0.1:8080"
SHUTDOWN_DELAY_SECONDS: Final = 5.0
"""Long enough for load balancers, which poll /readyz every few seconds."""


class _DefaultRunGroup(ClientGroup):
    """A command group that defaults to ``run``."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert ``run`` if no command is given."""
        if args and (advice := alternative_gateway_command(args)):
            ctx.fail(f"No such command {args[0]!r}: {advice}.")
        asks_for_help = any(word in ("-h", "--help") for word in args)
        # `run` takes only options, so a leading word is a command, even an unknown one.
        starts_with_word = bool(args) and not args[0].startswith("-")
        has_command = starts_with_word or any(word in self.commands for word in args)
        if not asks_for_help and not has_command:
            args = ["run", *args]
        return super().parse_args(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the options of ``run`` along with the commands."""
        super().format_options(ctx, formatter)
        self.commands["run"].format_options(ctx, formatter)


_DOCUMENT_COMMANDS: Final = (config.apply, config.diff, config.get, config.delete)
_COMMANDS: Final = (*_DOCUMENT_COMMANDS, consumers.consumer, explain.explain, status.status)


@click.group(cls=_DefaultRunGroup, commands=_COMMANDS)
def gateway() -> None:
    """Run and manage the API gateway.

    Without a command, this runs a gateway.
    """
    if click.get_current_context().invoked_subcommand != "run":
        unblock_hangup()


@gateway.command(forms=("simple",))
@click.option(
    "--listen",
    multiple=True,
    metavar="[https://]HOST:PORT[,OPTION]",
    help="Address that serves routes, and services by name. Repeatable. Options: "
    "redirect-to-https[=PORT], proxy-protocol.  "
    f"[default: {DEFAULT_ADDRESS} without --listen-public]",
)
@click.option(
    "--listen-public",
    multiple=True,
    metavar="[https://]HOST:PORT[,OPTION]",
    help="Like --listen, but serves only routes.  [default: none]",
)
@tls_options
@instance_tls_options
@click.option(
    "--listen-metrics",
    multiple=True,
    metavar="[https://]HOST:PORT",
    help="Address that serves only /metrics, /livez and /readyz.  [default: none]",
)
@click.option(
    "--listen-dns",
    multiple=True,
    metavar="HOST:PORT",
    help="Address that serves SERVICE.ZONE over DNS (UDP and TCP). Repeatable.  [default: none]",
)
@click.option(
    "--dns-zone",
    metavar="DOMAIN",
    help="Zone that --listen-dns serves, such as kv.internal. It does not affect the proxy.  "
    "[default: internal]",
)
@click.option(
    "--shutdown-delay",
    type=DurationType(),
    help="On shutdown, how long /readyz reports 503 before the gateway stops accepting "
    "connections.  [default: 5s with --listen-metrics, else 0s]",
)
@click.option(
    "--workers",
    type=click.IntRange(1, 256),
    help="Number of worker processes.  [default: one per core]",
)
@click.option(
    "--trusted-proxies",
    metavar="NETWORK,…",
    default="",
    help="Networks of proxies whose X-Forwarded-* and X-Request-Id headers are trusted, such as "
    "10.0.0.0/8.  [default: none]",
)
@click.option(
    "--trusted-headers",
    metavar="NAME,…",
    default="",
    help="Identity headers that are forwarded from --trusted-proxies only, such as "
    "X-Forwarded-User.  [default: none]",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    help="Directory for a cache that lets the gateway start without the store.  "
    "[default: ~/.local/state/kvstore/gateway-PORT-ID]",
)
@click.option(
    "--access-log",
    metavar="FILE",
    default="",
    help="Write one JSON line per request to FILE, or - for standard output.  [default: none]",
)
@click.option("--log-level", type=click.Choice(list(LEVELS)), default="info")
@click.option("--log-format", type=click.Choice(["text", "json"]), default="text")
def run(
    listen: Sequence[str],
    listen_public: Sequence[str],
    tls: TlsSettings,
    instance_tls: OutgoingTls,
    listen_metrics: Sequence[str],
    listen_dns: Sequence[str],
    dns_zone: str | None,
    shutdown_delay: float | None,
    workers: int | None,
    trusted_proxies: str,
    trusted_headers: str,
    data_dir: Path | None,
    access_log: str,
    log_level: str,
    log_format: str,
) -> int:
    """Run a gateway.

    A request for /NAME/… is proxied to an instance of service NAME, with that prefix removed. A
    request for the host NAME or NAME.internal is proxied with its path unchanged.
    """
    logs.set_up(log_level, log_format, sys.stderr)
    click.get_current_context().with_resource(surviving_hangup())
    with connect_service(current_options()) as client:
        tracker = create_tracker(client)
        client.transport.follow(tracker)
        # Not aconnect(), which would read the variables that the flags have overridden.
        make_store = async_store_factory(client.transport)
        endpoints = [each.url for each in client.transport.endpoints]
    count = workers or cpu_count()
    from kvstore.gateway import worker  # noqa: PLC0415 - must load before the ports open

    pin_server_modules("dns")
    proxies = read_networks(part for part in trusted_proxies.split(",") if part.strip())
    headers = read_trusted_headers(filter(str.strip, trusted_headers.split(",")), proxies)
    listen = listen if listen or listen_public else [DEFAULT_ADDRESS]
    _check_writable(access_log, data_dir)
    shared, admin_sockets = _open_sockets(listen, listen_public, listen_metrics, tls, proxies)
    data_dir = data_dir or _default_data_dir((*listen, *listen_public), endpoints)
    sockets = for_each_process(shared, count)
    log.info("serving on %s with %d processes", ", ".join((*listen, *listen_public)), count)
    if shutdown_delay is None:
        shutdown_delay = SHUTDOWN_DELAY_SECONDS if listen_metrics else 0.0
    files = raise_fd_limit()
    side_max = side_connections_max(files)
    side_ports = bool(listen_metrics) + bool(listen_dns)
    checks_max = max(1, min(CONCURRENT_CHECKS_MAX, files // 8))
    settings = worker.WorkerSettings(
        _tracing(),
        connections_max=worker.connections_max(files - side_ports * side_max - checks_max),
        side_connections_max=side_max,
        checks_max=checks_max,
        copy=data_dir and data_dir / "gateway.copy",
        access_log=access_log,
        name=f"{socket.gethostname()}-{secrets.token_hex(4)}",
        counters=mmap.mmap(-1, MEMORY_BYTES),
        buffers=SharedBuffers(count),
        shutdown_delay=shutdown_delay,
        instance_tls=instance_tls,
        tracker=tracker,
        trusted_proxies=proxies,
        trusted_headers=headers,
        dns=_dns_sockets(listen_dns, dns_zone),
    )
    # This imports the event loop. Workers share only the modules that are loaded before they fork.
    new_loop = loop_factory()

    def work(process: int) -> int:
        if process == 0:
            # Not in the supervisor, which must not fork while a thread is in OpenSSL.
            watch_files(tracker.settings)
        own = msgspec.structs.replace(settings, process=process)
        return _run_worker(new_loop, make_store, own_sockets(sockets, process), admin_sockets, own)

    def close() -> None:
        for each in (*sockets, admin_sockets):
            each.close()
        if settings.dns:
            settings.dns.close()

    return work(0) if count == 1 else Supervisor(count, work, close).run()


def own_sockets(sockets: Sequence[ListeningSockets], process: int) -> ListeningSockets:
    """Return this worker's sockets and close all others.

    Otherwise a stopped worker's socket would stay open while other workers drain, and new clients
    would wait on it instead of trying another gateway.
    """
    own = sockets[process]
    for others in sockets:
        if others is not own:
            others.close()
    return own


def _dns_sockets(addresses: Sequence[str], zone: str | None) -> DnsSockets | None:
    if not addresses:
        if zone is not None:
            raise click.UsageError("--dns-zone requires --listen-dns")
        return None
    sockets = open_dns_sockets(addresses, zone)
    log.info("serving DNS on %s", ", ".join(addresses))
    return sockets


def _tracing() -> TracingSettings:
    settings = read_environment(os.environ)
    for warning in settings.warnings:
        log.warning(warning)
    return settings


def _open_sockets(
    internal: Sequence[str],
    public: Sequence[str],
    metrics: Sequence[str],
    tls: TlsSettings,
    proxies: Networks,
) -> tuple[ListeningSockets, ListeningSockets]:
    """Open the sockets for clients, and those for metrics."""
    addresses = (*internal, *public)
    if any("," in address for address in metrics):
        raise click.UsageError("--listen-metrics: takes no options; repeat it for more addresses")
    if not proxies and any("proxy-protocol" in address.split(",") for address in addresses):
        raise click.UsageError(
            "proxy-protocol requires --trusted-proxies with your load balancers' networks"
        )
    incoming = incoming_tls(tls, (*addresses, *metrics))
    sockets = open_sockets("--listen", internal, incoming, public)
    return sockets, open_sockets("--listen-metrics", metrics, incoming)


def _check_writable(access_log: str, data_dir: Path | None) -> None:
    """Fail early on paths that the workers could not write to."""
    if access_log not in ("", "-"):
        try:
            Path(access_log).open("ab").close()
        except OSError as error:
            raise click.UsageError(f"--access-log: {access_log}: {error.strerror}") from error
    if data_dir is not None:
        try:
            data_dir.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise click.UsageError(f"--data-dir: {data_dir}: {error.strerror}") from error
        if not os.access(data_dir, os.W_OK):
            raise click.UsageError(f"--data-dir: {data_dir}: directory is not writable")


def _default_data_dir(addresses: Sequence[str], endpoints: Sequence[str]) -> Path | None:
    """Create the default data directory, or return None if that fails.

    Its name depends on the endpoints, so that a gateway never serves another cluster's routes.
    """
    identity = ascii((sorted(addresses), sorted(endpoints)))
    port = addresses[0].partition(",")[0].rpartition(":")[2]
    path = state_directory() / f"gateway-{port}-{hashlib.sha256(identity.encode()).hexdigest()[:8]}"
    try:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        log.warning(
            "cannot create %s: %s; to start during an outage, pass a writable --data-dir",
            path,
            error.strerror,
        )
        return None
    return path


def _run_worker(
    new_loop: Callable[[], asyncio.AbstractEventLoop],
    make_store: Callable[[], AsyncStore],
    sockets: ListeningSockets,
    admin_sockets: ListeningSockets,
    settings: WorkerSettings,
) -> int:
    async def work() -> None:
        async with make_store() as db:
            worker = Worker(db, settings, random.Random(secrets.randbits(64)))
            loop = asyncio.get_running_loop()
            for number in (signal.SIGTERM, signal.SIGINT):
                loop.add_signal_handler(number, worker.stopping.set)
            await worker.run(sockets, admin_sockets)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(work())
    return 0
