"""``kvstore lock`` and ``kvstore elect``."""

import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from heapq import nsmallest
from itertools import groupby
from typing import Final

import click

from kvstore.cli.common.global_options import FORMS, ClientCommand, TtlType, client_command
from kvstore.cli.common.output import write_pair
from kvstore.cli.common.param_types import encoded
from kvstore.cli.common.termination import terminable
from kvstore.client import Client, Store, WatchCanceledError, prefix_end
from kvstore.client.lease import RENEWALS_PER_TTL
from kvstore.tools.common.following import StatusReporter, client_log_on_stderr
from kvstore.tools.common.retry import print_status
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.processes.signals import POLL_SECONDS
from kvstore.tools.processes.watchdog import watchdog
from kvstore.types import Event, EventType, KeyValue, ResponseHeader
lazy from kvstore.shared.runtime.pinned_modules import pin_client_modules

GRACE_SECONDS: Final = 5.0
EXPIRED: Final = (
    "the lease expired, and another client may hold the lock by now: is the cluster reachable?"
)

_ttl = click.option(
    "--ttl",
    type=TtlType(minimum=1),
    default=10,
    help="Time until it is released if this process dies.  [default: 10s]",
)


@click.command(cls=ClientCommand, forms=FORMS, plain_after=2)
@_ttl
@client_command
@click.argument("name")
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
def lock(client: Client, name: str, command: tuple[str, ...], ttl: int) -> int:
    """Hold the lock NAME while COMMAND runs.

    Waits until the lock is free. COMMAND receives the lock's key in KVSTORE_LOCK_KEY and its
    fencing revision in KVSTORE_LOCK_REV (also ETCD_LOCK_KEY and ETCD_LOCK_REV), and is stopped if
    the lease is lost or this process is killed. Exits with COMMAND's exit code. Without COMMAND,
    prints the key and holds the lock until Ctrl-C.
    """
    pin_client_modules()
    lost = threading.Event()
    with _acquired(client, name, b"", ttl, lost) as pair:
        if command:
            return _run(command, pair, lost, ttl)
        write_pair(pair)
        _hold(lost)
    return 0


@click.command(cls=ClientCommand, forms=FORMS)
@_ttl
@click.option(
    "--listen", "-l", is_flag=True, help="Only observe: print the leader and each change."
)
@click.argument("name")
@click.argument("value", required=False)
@client_command
def elect(client: Client, name: str, value: str | None, ttl: int, *, listen: bool) -> int:
    """Campaign in election NAME with VALUE, until Ctrl-C."""
    pin_client_modules()
    if listen:
        if value is not None:
            raise click.UsageError("--listen does not campaign: omit VALUE")
        previous = None
        for leader in _leaders(client, encoded(name) + b"/"):
            if leader != previous:
                write_pair(previous := leader)
                sys.stdout.flush()
        return 0
    if value is None:
        raise click.UsageError("a candidate needs a VALUE; use --listen to only observe")
    lost = threading.Event()
    with _acquired(client, name, encoded(value), ttl, lost) as pair:
        write_pair(pair)
        _hold(lost)
    return 0


def _leaders(client: Client, prefix: bytes) -> Iterator[KeyValue]:
    """Yield the oldest candidate, now and after each revision that changes the candidates.

    Unlike the Observe RPC, a watch skips no leader after an outage and detects a replaced cluster.
    """
    status = StatusReporter(client)
    end = prefix_end(prefix)
    cluster_id = 0
    while True:
        snapshot = status.retry(lambda: client.get(prefix, end))
        header = snapshot.header or ResponseHeader()
        cluster_id = cluster_id or header.cluster_id
        candidates = {pair.key: pair for pair in snapshot.kvs}
        yield from _oldest(candidates)
        watch = partial(
            client.watch,
            prefix,
            end,
            start_revision=header.revision + 1,
            cluster_id=cluster_id,
            on_status=status.report,
        )
        try:
            with status.retry(watch) as stream:
                while response := status.retry(lambda: next(iter(stream), None)):
                    yield from _apply(response.events, candidates)
            return
        except WatchCanceledError as error:
            if not error.compact_revision:
                raise
            print_status("warning: the history was compacted, so leaders may have been skipped")


def _apply(events: list[Event], candidates: dict[bytes, KeyValue]) -> Iterator[KeyValue]:
    """Update the candidates, and yield the oldest after each complete revision."""
    changes = [(event.kv, event.type) for event in events if event.kv is not None]
    for _, revision in groupby(changes, lambda change: change[0].mod_revision):
        for pair, kind in revision:
            if kind is EventType.DELETE:
                candidates.pop(pair.key, None)
            else:
                candidates[pair.key] = pair
        yield from _oldest(candidates)


def _oldest(candidates: dict[bytes, KeyValue]) -> list[KeyValue]:
    return nsmallest(1, candidates.values(), key=lambda pair: pair.create_revision)


@contextmanager
def _acquired(
    client: Client, name: str, value: bytes, ttl: int, lost: threading.Event
) -> Iterator[KeyValue]:
    """Acquire a lock or leadership (both use the same queue), and hold it during the block."""
    if not name:
        raise click.UsageError("NAME must not be empty")
    with terminable(), client_log_on_stderr():
        # Wait for a leader. During later outages the waiter keeps its place.
        StatusReporter(client).retry(lambda: client.get(encoded(name) + b"/", count_only=True))
        leadership = Store(client.transport).elect(encoded(name), value, ttl=ttl, on_lost=lost.set)
        with leadership:
            yield KeyValue(leadership.key, create_revision=leadership.fence, value=value)


def _hold(lost: threading.Event) -> None:
    """Wait for Ctrl-C or SIGTERM.

    Raises:
        click.ClickException: The lease was lost first.
    """
    sys.stdout.flush()
    try:
        while not lost.wait(POLL_SECONDS):
            continue
    except KeyboardInterrupt:
        return
    raise click.ClickException(EXPIRED)


def _run(command: tuple[str, ...], pair: KeyValue, lost: threading.Event, ttl: int) -> int:
    key, revision = os.fsdecode(pair.key), str(pair.create_revision)
    variables = {
        f"{prefix}_LOCK_{what}": value
        for prefix in ("KVSTORE", "ETCD")
        for what, value in (("KEY", key), ("REV", revision))
    }
    # If this process is killed, the command must be gone before the lease expires.
    with (
        watchdog(min(GRACE_SECONDS, ttl / RENEWALS_PER_TTL)) as tie,
        ChildProcess(stop_seconds=GRACE_SECONDS) as child,
    ):
        child.start(command, variables)
        if child.pid is not None:
            tie(child.pid)
        child.wait(lambda: not child.is_running or lost.is_set())
        if child.is_running:
            child.stop()
            raise click.ClickException(f"{EXPIRED} The command was terminated.")
        # Only a command that has finished undisturbed may have started a daemon on purpose.
        child.stop(spares_daemons=not child.was_interrupted)
        return child.exit_code
