"""``kvstore service``: define services, and register, drain, list and watch their instances."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import click

from kvstore.changes.consequences import KeyChanges
from kvstore.changes.permissions import DENIED, check_writable
from kvstore.cli.common.consequences import print_warnings, warn_about
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.escaping import escape_bytes, write_lines
from kvstore.cli.common.following import follow_cluster
from kvstore.cli.common.global_options import (
    ClientGroup,
    DurationType,
    client_command,
    service_command,
)
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import note_skipped
from kvstore.cli.common.param_types import encoded
from kvstore.cli.keys.compare_and_swap import save
from kvstore.cli.services.definitions import add, write_definitions
from kvstore.cli.services.health import read_health
from kvstore.cli.services.instance_options import TEXT, instance_options, min_drain_option
from kvstore.cli.services.output import ChangePrinter, write_list, write_services
from kvstore.client import Client, Instance, Item, KvError, Resynced, Store
from kvstore.client.discovery.drain import drain_expired, plan_expired_drain, wait_drained
from kvstore.client.discovery.registry import Lookup
from kvstore.client.lowlevel import run
from kvstore.client.models import range_of
from kvstore.shared.runtime.queued_stderr import queue_stderr
from kvstore.tools.common.retry import may_repeat, print_status, with_retries
from kvstore.tools.errors import ToolError
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.programs.registrar import Registrar
from kvstore.tools.programs.registration import report_busy
from kvstore.types import SKIPPED_FORBIDDEN, ExpiriesRequest, LeaseGrantRequest, calls
from kvstore.types.prefixes import SERVICES, SERVICES_TEXT
from kvstore.types.service_drain import (
    END_DRAIN_TTL_SECONDS,
    clear_draining,
    deregistered,
    draining,
    end_drain,
    has_leased_drain,
    mark_draining,
)
from kvstore.types.service_health import DRAINING, KEPT, registered_status
from kvstore.types.service_instance import AGENT_STATE
lazy from kvstore.tools.common.readable import readable_ranges

START_SECONDS: Final = 60.0
"""How long ``register`` waits for a store that is still starting."""
STATUS_SECONDS: Final = 1.0


@click.group(cls=ClientGroup)
def service() -> None:
    """Define services, and register and discover their instances."""


service.add_command(add)


@service.command(forms=("simple",), plain_after=1)
@click.option("--name", type=TEXT, required=True, help="Service name.")
@click.option("--address", type=TEXT, required=True, help="Address of the instance, as host:port.")
@click.option("--instance", type=TEXT, help="Instance name.  [default: host:port]")
@instance_options
@click.option(
    "--when-ready",
    is_flag=True,
    help="Start COMMAND first, and register once its health check passes or, "
    "without one, the address accepts connections.",
)
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@service_command
def register(
    client: Client, name: str, command: tuple[str, ...], *, when_ready: bool, **options: Any
) -> int:
    """Register an instance while COMMAND runs, or until Ctrl-C.

    The instance is registered before COMMAND starts, waiting up to a minute for the store, and is
    deregistered as soon as COMMAND exits. The exit code is that of COMMAND. On SIGTERM or SIGINT,
    the instance is drained and deregistered before the signal is forwarded, so in-flight gateway
    requests finish and new ones go elsewhere. Ctrl-C in a terminal signals both processes
    simultaneously. SIGHUP, SIGUSR1 and SIGUSR2 are forwarded. If the lease is lost, the instance is
    registered again. To also pass configuration to COMMAND, use 'kvstore run --service'.
    """
    queue_stderr()
    follow_cluster(client)
    registrar = Registrar(client, name, notifies=when_ready or not command, **options)
    readiness = registrar.readiness("--when-ready") if when_ready else None
    with ChildProcess() as child:
        child.before_stop = registrar.drain

        def has_ended() -> bool:
            return child.is_ending or (bool(command) and not child.is_running)

        was_ready = readiness is None
        try:
            if readiness is None:
                _register_first(registrar, child)
            if command:
                _start(registrar, child, command)
            if readiness is not None:
                child.wait(lambda: has_ended() or readiness.poll({}))
                was_ready = not has_ended()
                if was_ready:
                    registrar.register()
                    child.wait(
                        lambda: has_ended() or registrar.is_registered or bool(registrar.rejection)
                    )
                    if rejection := registrar.rejection:
                        child.stop()
                        raise click.ClickException(f"cannot register the instance: {rejection}")
            child.wait(has_ended)
            code = child.finish() if command else 0
            child.log_fatal_signal()
            if command and not child.is_ending and (code or not was_ready):
                when = "" if was_ready else " before it was ready"
                registrar.fail(f"{command[0]} exited with code {code}{when}")
        finally:
            registrar.deregister()
        if code:
            child.stop()
        return code


def _start(registrar: Registrar, child: ChildProcess, command: tuple[str, ...]) -> None:
    try:
        child.start(command, {})
    except ToolError as error:
        registrar.fail(error.message)
        raise


def _register_first(registrar: Registrar, child: ChildProcess) -> None:
    """Register the instance, and wait until that is done or this process is asked to exit.

    Raises:
        KvError: The error is permanent, or the store stayed unavailable.
    """
    deadline = time.monotonic() + START_SECONDS
    registrar.register()

    def is_done() -> bool:
        error = registrar.error
        if error is not None and (not may_repeat(error) or time.monotonic() >= deadline):
            raise error
        return registrar.is_registered or child.is_ending

    child.wait(is_done)


_drain_timeout: Final = click.option(
    "--drain-timeout",
    type=DurationType(),
    default=30.0,
    help="How long to wait for gateways to drain the instance.  [default: 30s]",
)


@service.command("leave", forms=("simple",))
@_drain_timeout
@min_drain_option
@click.argument("name")
@click.argument("instance")
@message_option
@dry_run_option
@client_command
def leave(
    client: Client,
    name: str,
    instance: str,
    drain_timeout: float,
    min_drain: float,
    *,
    dry_run: bool,
) -> int:
    """Drain an instance until it registers again.

    Gateways stop sending requests to INSTANCE of service NAME, and the command waits for those in
    flight. You can then stop the program without failing a request. The exit code is 1 if a gateway
    still has requests in flight at the timeout. 'kvstore service register' does this on SIGTERM.
    For programs that register periodically, use 'drain' instead.
    """
    return _drain(
        client, _prefix(name) + encoded(instance), draining, drain_timeout, min_drain, dry_run
    )


@service.command("drain", forms=("simple",))
@_drain_timeout
@min_drain_option
@click.option("--undo", is_flag=True, help="Resume sending requests to the instance.")
@click.argument("name")
@click.argument("instance")
@message_option
@dry_run_option
@client_command
def drain(
    client: Client,
    name: str,
    instance: str,
    drain_timeout: float,
    min_drain: float,
    *,
    undo: bool,
    dry_run: bool,
) -> int:
    """Drain an instance until --undo.

    This waits like 'leave', but the instance stays drained when its program registers again, also
    after an outage. Deregistering ends the drain, and so does a new 'run', 'service register' or
    Python program that registers the instance, unless another process still renews it. --undo does
    not end an agent's maintenance mode.
    """
    key = _prefix(name) + encoded(instance)
    if not undo:
        return _drain(client, key, mark_draining, drain_timeout, min_drain, dry_run)

    def resume(value: bytes) -> bytes:
        value = clear_draining(value)
        if registered_status(key, value) == DRAINING:
            print_status("still draining: it is in maintenance, fails a check or has weight 0")
        return value

    _change(client, key, resume, dry_run=dry_run)
    if dry_run:
        write_lines(f"would resume gateway requests to {escape_bytes(key)}")
    return 0


@service.command("deregister", forms=("simple",))
@click.argument("name")
@click.argument("instance")
@message_option
@dry_run_option
@client_command
def deregister(client: Client, name: str, instance: str, *, dry_run: bool) -> None:
    """Remove an instance from its service.

    This does not wait for requests in flight. A program or agent that is still running registers
    the instance again, so stop it first, or use 'drain'.
    """
    transport, key = client.transport, _prefix(name) + encoded(instance)
    store = Store(transport)
    item = store.get(key)
    if item is None and not _is_remembered(client, key):
        raise click.ClickException(
            f"key {escape_bytes(key)} not found; 'kvstore service list NAME' lists the instances"
        )
    warn_about(transport, KeyChanges.of([(key, None)]))
    if item is None or item.lease:
        print_warnings([_return_warning(item)])
    if dry_run:
        run(check_writable(transport.invoke, [key]))
        write_lines(f"would deregister {escape_bytes(key)}")
        return
    if item is not None and has_leased_drain(item.value, item.lease):
        lease = client.call(calls.LEASE_GRANT, LeaseGrantRequest(END_DRAIN_TTL_SECONDS)).ID
        with suppress(ValueError, RecursionError):
            client.call(calls.TXN, end_drain(key, item.value, item.revision, lease))
    if not store.delete(key):
        run(drain_expired(transport, key, deregistered))
    write_lines(f"deregistered {escape_bytes(key)}")


def _is_remembered(client: Client, key: bytes) -> bool:
    """Return whether a missing instance is kept, or may be why its service is shown as down."""
    try:
        gone = client.call(calls.EXPIRIES, ExpiriesRequest(key))
    except KvError as error:
        if may_repeat(error):
            raise
        # The caller may read only this one key, or the server does not know the call.
        return False
    keys = [each.key for each in gone.kept] + [each.key for each in gone.expired]
    return key in keys or key in gone.failed


def _return_warning(item: Item | None) -> str:
    """Say who registers a leased or expired instance again."""
    if item is not None and AGENT_STATE in Instance.of(item).metadata:
        return (
            "the instance will register again while its agent runs; "
            "send PUT /v1/agent/service/deregister/ID to that agent"
        )
    return (
        "the instance will register again if its program is still running; "
        "stop the program, or use 'kvstore service drain' to keep requests away"
    )


def _drain(
    client: Client,
    key: bytes,
    change: Callable[[bytes], bytes],
    seconds: float,
    min_seconds: float,
    dry_run: bool,
) -> int:
    """Mark an instance as draining and wait until gateways have no requests in flight to it."""
    # For traffic, draining an instance is the same as deleting it.
    warn_about(client.transport, KeyChanges.of([(key, None)]))
    if dry_run:
        if run(plan_expired_drain(client.transport, key, change)):
            run(check_writable(client.transport.invoke, [key]))
        else:
            _change(client, key, change, dry_run=True)
        write_lines(f"would stop new gateway requests to {escape_bytes(key)}")
        return 0
    until = client.transport.clock() + seconds
    revision = run(drain_expired(client.transport, key, change))
    revision = revision or _change(client, key, change, dry_run=False)
    busy = run(
        wait_drained(client.transport, key.decode(errors="replace"), revision, until, min_seconds)
    )
    report_busy(busy)
    return 1 if busy else 0


def _change(client: Client, key: bytes, change: Callable[[bytes], bytes], *, dry_run: bool) -> int:
    """Update an instance's value with ``change``, unless this is a dry run.

    Returns:
        The revision at which the key got the new value.

    Raises:
        click.ClickException: The key does not exist or is not a valid instance.
    """
    store = Store(client.transport)
    item = store.get(key)
    while item is not None:
        try:
            value = change(item.value)
        except (ValueError, RecursionError) as error:
            raise click.ClickException(
                f"{escape_bytes(key)} is not a valid instance: {error}"
            ) from error
        if dry_run:
            run(check_writable(client.transport.invoke, [key]))
        if dry_run or value == item.value:
            return item.revision
        revision, item = save(store, key, value, item)
        if revision:
            return revision
    raise click.ClickException(f"key {escape_bytes(key)} not found")


_passing: Final = click.option(
    "--passing", is_flag=True, help="Select the instances of NAME that may receive traffic."
)


@service.command("list", forms=("simple", "json", "table"))
@_passing
@click.option("--definitions", is_flag=True, help="List the services' layers and formats instead.")
@click.argument("name", required=False)
@client_command
def list_(client: Client, name: str | None, *, passing: bool, definitions: bool) -> None:
    """List the instances of service NAME with their statuses, or the services you may read."""
    if definitions:
        if passing:
            raise click.UsageError("--passing selects instances; omit it or --definitions")
        write_definitions(client, name)
        return
    prefix = _prefix(name, is_required=passing)
    if name is None:
        write_services(*_permitted_instances(client), read_health(client, prefix))
        return
    lookup = Lookup(client.transport, *range_of(prefix))
    items = run(lookup.select(passing=passing))
    write_list(items, lookup.statuses, lookup.revision, read_health(client, prefix))


def _permitted_instances(client: Client) -> tuple[list[Item], int]:
    """Return the instances that the user may read and their revision, and say if more may exist."""
    lookup = Lookup(client.transport, *range_of(SERVICES_TEXT))
    try:
        return run(lookup.all()), lookup.revision
    except KvError as error:
        if error != DENIED:
            raise
    items, revision = [], 0
    for part in readable_ranges(Store(client.transport), SERVICES_TEXT):
        lookup = Lookup(client.transport, *part, revision=revision)
        items += run(lookup.all())
        revision = lookup.revision
    note_skipped([SKIPPED_FORBIDDEN])
    return items, revision


@service.command("watch", forms=("simple", "json"))
@_passing
@click.argument("name", required=False)
@client_command
def watch(client: Client, name: str | None, *, passing: bool) -> None:
    """Print instance changes (up, changed, down) until Ctrl-C.

    Existing instances are printed first. With NAME, only that service is watched. Standard error
    reports when the list is stale, and when it is current again.
    """
    store = Store(client.transport)
    prefix = _prefix(name, is_required=passing)

    kept: dict[bytes, Item] = {}

    def look_up() -> dict[bytes, str]:
        lookup = Lookup(client.transport, *range_of(prefix))
        items = {each.key_bytes: each for each in run(lookup.with_kept())}
        kept.clear()
        kept.update((key, items[key]) for key, each in lookup.statuses.items() if each == KEPT)
        return lookup.statuses

    report = ChangePrinter(look_up, passing=passing, kept=kept if passing else {})
    items = store.items(prefix)
    report.replace(list(items), items.revision)
    with (
        _polling(report),
        store.watch(
            prefix,
            after=items.revision,
            cluster_id=items.cluster_id,
            resync=True,
            on_status=_report_status,
        ) as changes,
    ):
        while (change := with_retries(lambda: next(changes, None))) is not None:
            if isinstance(change, Resynced):
                if change.cluster_changed:
                    print_status("the cluster was replaced or restored; reloaded the instances")
                report.replace(change.items, change.revision)
            else:
                report.change({change.key_bytes: change.item}, change.revision)


@contextmanager
def _polling(report: ChangePrinter) -> Iterator[None]:
    """Poll the statuses, which change without an event on the instances' keys."""
    context, ended = click.get_current_context(), threading.Event()

    def poll() -> None:
        # The main thread reports a closed pipe at its next change.
        with context.scope(cleanup=False), suppress(BrokenPipeError):
            while not ended.wait(STATUS_SECONDS):
                report.change({})

    threading.Thread(target=poll, daemon=True).start()
    try:
        yield
    finally:
        ended.set()


def _report_status(error: KvError | None) -> None:
    print_status(
        "the list is current again" if error is None else f"the list is stale: {error.message}"
    )


def _prefix(service_name: str | None, *, is_required: bool = False) -> bytes:
    """Return the key prefix of one service's instances, or of all instances."""
    if service_name is None:
        if is_required:
            raise click.UsageError("--passing requires a service name")
        return SERVICES
    if not service_name or "/" in service_name:
        raise click.UsageError(
            f"a service name must be non-empty and must not contain '/': {service_name!r}"
        )
    return SERVICES + encoded(service_name) + b"/"
