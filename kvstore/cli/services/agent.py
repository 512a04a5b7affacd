"""The ``agent`` command."""

import asyncio
import logging
import re
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Final

import click

from kvstore.cli.common import logs
from kvstore.cli.common.following import create_tracker
from kvstore.cli.common.global_options import (
    ClientCommand,
    GlobalOptions,
    connect_anonymously,
    connect_service,
    current_options,
)
from kvstore.cli.common.startup_files import watch_files
from kvstore.client import Client, KvError
from kvstore.shared.http.addresses import is_loopback
from kvstore.shared.runtime import sd_notify
from kvstore.shared.runtime.fd_limits import raise_fd_limit, relayed_connections_max
from kvstore.shared.runtime.pinned_modules import pin_server_modules
from kvstore.shared.runtime.state_directory import state_directory
from kvstore.tools.programs.registration import advertised_urls, local_host
from kvstore.types.service_instance import parse_instance
lazy from kvstore.agent.cluster import ANONYMOUS, Cluster
lazy from kvstore.agent.data_directory import last_address
lazy from kvstore.agent.instances import Node
lazy from kvstore.agent.member_checks import configured_token
lazy from kvstore.agent.server import CONNECTIONS_MAX, AgentSettings, running_agent
lazy from kvstore.cli.serve.serve import loop_factory

log: Final = logging.getLogger("kvstore.agent")


@click.command(cls=ClientCommand, forms=("simple",))
@click.option(
    "--listen",
    default="127.0.0.1:8500",
    show_default=True,
    metavar="HOST:PORT",
    envvar="KVSTORE_AGENT_LISTEN",
    help="The address of the HTTP API.",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    envvar="KVSTORE_AGENT_DATA_DIR",
    help="Where registrations, their tokens and copies of configuration are saved.  "
    "[default: ~/.local/state/kvstore/agent-PORT]",
)
@click.option(
    "--node",
    metavar="NAME",
    envvar="KVSTORE_AGENT_NODE",
    help="The name of this machine or pod.  [default: the host name]",
)
@click.option(
    "--advertise",
    metavar="HOST",
    envvar="KVSTORE_AGENT_ADVERTISE",
    help="The address of services that register without one.  "
    "[default: the local address that reaches the cluster]",
)
@click.option(
    "--datacenter",
    default="dc1",
    show_default=True,
    metavar="NAME",
    envvar="KVSTORE_AGENT_DATACENTER",
    help="The datacenter name that clients expect.",
)
@click.option(
    "--allow-host",
    multiple=True,
    metavar="NAME",
    envvar="KVSTORE_AGENT_ALLOW_HOST",
    help="Accept this Host header, besides IP addresses, localhost and the node name. Repeatable.",
)
@click.option(
    "--default-token-file",
    type=click.Path(dir_okay=False, path_type=Path),
    envvar="KVSTORE_AGENT_DEFAULT_TOKEN_FILE",
    help="A file with the token for callers that send no credential. Anyone who can reach the "
    "agent gets its permissions.",
)
@click.option(
    "--no-config-copies",
    is_flag=True,
    envvar="KVSTORE_AGENT_NO_CONFIG_COPIES",
    help="Keep no copies of documents, so that /v1/config fails while the cluster is down.",
)
def agent(
    *,
    listen: str,
    data_dir: Path | None,
    node: str | None,
    advertise: str | None,
    datacenter: str,
    allow_host: tuple[str, ...],
    default_token_file: Path | None,
    no_config_copies: bool,
) -> None:
    """Serve configuration and Consul's HTTP API to local services.

    Run one on each host, or as a sidecar. GET /v1/config fails over between members, and returns
    the last good document while the cluster is down. Each request uses its own token, or the
    default token; a token in the global options is used only to list the members.
    """
    address = re.fullmatch(r"(\[[^]]+\]|[^:]+):([0-9]{1,5})", listen)
    if address is None or int(address[2]) >= 2**16:
        raise click.UsageError(
            f"--listen must be HOST:PORT, such as 127.0.0.1:8500, not {listen!r}"
        )
    node = node or socket.gethostname()
    if not re.fullmatch(r"[\w.-]{1,253}", node, re.ASCII):
        raise click.UsageError(f"--node must be letters, digits, '.', '_' and '-', not {node!r}")
    options = current_options()
    with connect_anonymously(options) as client:
        tracker = create_tracker(client, is_anonymous=True)
        data_dir = data_dir or state_directory() / f"agent-{address[2]}"
        doubt = ""
        if not advertise:
            list_urls = partial(_advertised_urls, options, default_token_file)
            advertise, doubt = _inferred_address(client, list_urls, last_address(data_dir))
    settings = AgentSettings(
        host=address[1].strip("[]"),
        port=int(address[2]),
        node=Node(node, _checked_advertise(advertise)),
        datacenter=datacenter,
        data_dir=data_dir,
        keeps_copies=not no_config_copies,
        default_token_file=default_token_file,
        configured_token=partial(configured_token, options.token, options.token_file),
        allowed_hosts=allow_host,
        connections_max=min(CONNECTIONS_MAX, relayed_connections_max(raise_fd_limit())),
    )
    pin_server_modules()
    logs.set_up("info", "text", sys.stderr)
    if doubt:
        log.warning("%s", doubt)
    if not default_token_file and (options.user or options.token or options.token_file):
        log.warning(
            "the configured credentials are not used for callers; each request needs its own "
            "token, or --default-token-file"
        )
    if not is_loopback(settings.host):
        log.warning("%s is not a loopback address, and tokens reach it unencrypted", settings.host)
        if default_token_file:
            log.warning("anyone who can reach %s gets the default token's permissions", listen)
    watch_files(tracker.settings)
    initial = tracker.settings()
    cluster = Cluster(initial.urls, initial.context, options.command_timeout, tracker)
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        runner.run(_run(settings, cluster))


def _inferred_address(
    client: Client, list_urls: Callable[[], list[str]], last: str | None
) -> tuple[str | None, str]:
    """Return the address to advertise, and a warning if it may be wrong."""
    list_urls = cache(list_urls)
    host = local_host(client.transport, (socket.AF_INET, socket.AF_INET6), list_urls)
    if host is None:
        # Services need their copies even if an outage includes DNS or the route to the cluster.
        return last, f"there is no route to the cluster; advertising {last} as before"
    if not is_loopback(host.strip("[]")) or list_urls():
        return host, ""
    host = last or host
    return host, (
        f"cannot list the members, so advertising {host}; if other machines cannot reach that "
        "address, set --advertise"
    )


def _advertised_urls(options: GlobalOptions, default_token_file: Path | None) -> list[str]:
    """Return the members' client URLs, or none. Members list them only for a user."""
    tokens = (
        configured_token(options.token, options.token_file),
        configured_token(None, str(default_token_file or "")),
        ANONYMOUS,
    )
    with suppress(KvError):
        for token in dict.fromkeys(tokens):
            credential = None if token == ANONYMOUS else token
            with connect_service(
                options._replace(user=None, token=credential, token_file=None)
            ) as client:
                if urls := advertised_urls(client.transport):
                    return urls
    return []


def _checked_advertise(address: str | None) -> str:
    if not address:
        raise click.UsageError(
            "there is no route to the cluster; check --endpoints, or set --advertise"
        )
    host = address.strip("[]")
    try:
        parse_instance("", "", f"[{host}]:1" if ":" in host else f"{host}:1")
    except ValueError:
        message = f"--advertise must be this machine's IP address or host name, not {address!r}"
        raise click.UsageError(message) from None
    return host


async def _run(settings: AgentSettings, cluster: Cluster) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with running_agent(settings, cluster) as port:
        log.info("agent %s is listening on %s:%d", settings.node.name, settings.host, port)
        sd_notify.notify(sd_notify.READY)
        await stop.wait()
        sd_notify.notify(sd_notify.STOPPING)
