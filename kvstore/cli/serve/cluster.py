"""The ``kvstore cluster`` command, which runs a local cluster."""

import os
import select
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, Self

import click

from kvstore.cli.backup.age_keys import identity_option, or_cluster_key
from kvstore.cli.common.examples import CommandWithExample
from kvstore.cli.serve.cluster_nodes import (
    CLIENT_PORTS,
    PEER_PORTS,
    LocalNode,
    ask,
    check_ports,
    plan,
    restart_command,
    start,
)
from kvstore.cli.serve.cluster_view import LiveView, PlainView
from kvstore.cli.serve.processes import NodeProcess, stop_all
lazy from kvstore.cli.backup.seed import restore_locally
lazy from kvstore.member.config.server import ServerConfig

POLL_SECONDS: Final = 0.5
STARTUP_POLL_SECONDS: Final = 0.1
READY_SECONDS: Final = 60.0


def ports(text: str) -> tuple[int, ...]:
    """Parse a comma-separated list of ports."""
    try:
        numbers = tuple(int(part) for part in text.split(","))
    except ValueError:
        message = f"{text!r} is not a list of ports such as 2379,22379,32379"
        raise click.BadParameter(message) from None
    if not all(0 < port < 65536 for port in numbers):
        raise click.BadParameter("ports must be between 1 and 65535")
    return numbers


class StopSignals:
    """Turns SIGINT, SIGTERM and SIGHUP into an event that can be waited for.

    The nodes have their own sessions, so they would outlive a closed terminal unless SIGHUP stopped
    them. Under ``nohup``, it stays ignored.
    """

    def __init__(self) -> None:
        self._reader, self._writer = os.pipe()
        os.set_blocking(self._writer, False)
        self._previous: dict[int, object] = {}
        self._received = False

    def __enter__(self) -> Self:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:
                self._previous[number] = signal.signal(number, self._on_signal)
        signal.set_wakeup_fd(self._writer)
        return self

    def __exit__(self, *error: object) -> None:
        signal.set_wakeup_fd(-1)
        for number, handler in self._previous.items():
            signal.signal(number, handler)  # type: ignore[arg-type] # what signal() gave us
        os.close(self._reader)
        os.close(self._writer)

    def _on_signal(self, *_: object) -> None:
        self._received = True

    def wait(self, seconds: float) -> bool:
        """Wait up to a timeout, and return whether a signal has arrived."""
        if not self._received:
            select.select([self._reader], [], [], seconds)
        return self._received


class _ClusterCommand(CommandWithExample):
    """A command that explains where the options of ``kvstore serve`` go."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            ctx.fail(
                f"{error.format_message()}\n\nOptions of 'kvstore serve' go after --, "
                "as in 'kvstore cluster -- --log-level=debug'."
            )


@click.command(cls=_ClusterCommand)
@click.option(
    "--base-dir",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("data"),
    show_default=True,
    help="Directory for the nodes' data and logs, reused on the next start.",
)
@click.option(
    "--client-ports",
    type=ports,
    default=",".join(map(str, CLIENT_PORTS)),
    show_default=",".join(map(str, CLIENT_PORTS)),
    help="Client ports. One node is started for each.",
)
@click.option(
    "--peer-ports",
    type=ports,
    default=",".join(map(str, PEER_PORTS)),
    show_default=",".join(map(str, PEER_PORTS)),
    help="Peer ports, one per node.",
)
@click.option(
    "--from-backup",
    metavar="FILE",
    help="Start from this backup file or URL, with its users. Needs a new --base-dir.",
)
@identity_option
@click.argument("serve_options", nargs=-1)
def cluster(
    base_dir: Path,
    client_ports: tuple[int, ...],
    peer_ports: tuple[int, ...],
    serve_options: tuple[str, ...],
    *,
    from_backup: str | None,
    identities: list[Any],
) -> int:
    """Run a local cluster for development.

    The nodes listen on 127.0.0.1 and run until you press Ctrl-C or close the terminal. Arguments
    after -- are passed to each node's `kvstore serve`, as in
    `kvstore cluster -- --log-level=debug`.
    """
    if serve_options and not serve_options[0].startswith("-"):
        raise click.UsageError(
            f"unexpected argument {serve_options[0]!r}: 'kvstore cluster' starts a local cluster, "
            "and Ctrl-C stops it. To check a running cluster, use 'kvstore doctor'"
        )
    nodes = plan(base_dir, client_ports, peer_ports)
    check_ports(nodes)
    if from_backup is not None:
        _restore(nodes, from_backup, or_cluster_key(identities))
    elif identities:
        raise click.UsageError("--identity needs --from-backup")
    view = LiveView() if sys.stdout.isatty() else PlainView()
    with StopSignals() as stop:
        children = start(nodes, serve_options)
        try:
            with view:
                failure = _supervise(nodes, children, view, stop, serve_options)
        finally:
            killed = stop_all(children)
    for child in killed:
        print(f"{child.name} did not stop in time and was killed", file=sys.stderr)
    if failure:
        print(f"error: {failure}", file=sys.stderr)
        return 1
    print("stopped; the data is kept for the next start", flush=True)
    return 0


def _restore(nodes: Sequence[LocalNode], file: str, identities: Sequence[Any]) -> None:
    if used := [node.data_dir for node in nodes if (node.data_dir / "member").exists()]:
        raise click.UsageError(
            f"{used[0]} already has data: omit --from-backup to start that cluster, or choose "
            "another --base-dir"
        )
    urls: dict[str, tuple[str, ...]] = {node.name: (node.peer_url,) for node in nodes}
    configs = [
        ServerConfig(name=node.name, data_dir=str(node.data_dir), initial_cluster=urls)
        for node in nodes
    ]
    restore_locally(file, identities, configs)


def _supervise(
    nodes: Sequence[LocalNode],
    children: Sequence[NodeProcess],
    view: LiveView | PlainView,
    stop: StopSignals,
    serve_options: Sequence[str] = (),
) -> str:
    """Display the nodes until a stop signal. Return the reason for a failure, or ""."""
    deadline = time.monotonic() + READY_SECONDS
    ready = False
    reported: set[str] = set()
    while not stop.wait(POLL_SECONDS if ready else STARTUP_POLL_SECONDS):
        states = [ask(node) for node in nodes]
        # A manually restarted node is not our child process, but it still responds.
        dead = [
            child
            for child, state in zip(children, states, strict=True)
            if state.error and not child.is_alive()
        ]
        if dead and not ready:
            return _failure_report(dead[-1])
        for child in dead:
            if child.name not in reported:
                reported.add(child.name)
                view.note(_exit_notice(child, nodes, len(nodes) - len(dead), serve_options))
        if len(dead) == len(children):
            return f"all nodes have exited. {_failure_report(dead[-1])}"
        view.show(list(zip(nodes, children, states, strict=True)))
        if not ready and all(state.has_leader for state in states):
            ready = True
            view.ready(nodes)
        if not ready and time.monotonic() > deadline:
            logs = ", ".join(str(node.log_path) for node in nodes)
            return f"no leader after {READY_SECONDS:.0f} s; see the logs: {logs}"
    return ""


def _failure_report(child: NodeProcess) -> str:
    return f"{child.name} {child.describe_exit()}; the end of {child.log_path}:\n{child.log_tail()}"


def _exit_notice(
    child: NodeProcess, nodes: Sequence[LocalNode], running: int, serve_options: Sequence[str]
) -> str:
    """Describe how a node exited, the consequence, and how to restart it."""
    node = next(node for node in nodes if node.name == child.name)
    restart = restart_command(node, nodes, serve_options)
    consequence = "the others keep running"
    if running <= len(nodes) // 2:
        consequence = f"{running} of {len(nodes)} nodes are not a majority, so writes are rejected"
    return (
        f"{child.name} {child.describe_exit()}; {consequence}. Its log is {child.log_path}. "
        f"To restart it: {restart}"
    )
