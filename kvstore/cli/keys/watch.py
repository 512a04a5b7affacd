"""``kvstore watch``: print changes, and optionally run a command for each."""

import functools
import os
import sys
import threading
from collections.abc import Sequence
from typing import Any, Final

import click

from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.output import is_interactive, show, write_line, write_pair
from kvstore.cli.common.param_types import key_range, range_options
from kvstore.cli.common.pflag import FlagsCommand
from kvstore.cli.common.stdin import announce_input
from kvstore.cli.keys.hints import explain_no_match
from kvstore.cli.keys.txn_parser import words as words_of
from kvstore.client import Client, ClusterChangedError, Watch
from kvstore.errors import KvstoreError
from kvstore.tools.common.following import StatusReporter
from kvstore.tools.errors import ToolError
from kvstore.tools.processes.child_process import start
from kvstore.types import Event, EventType, WatchResponse
from kvstore.util.quoting import quoted
from kvstore.util.text_encoding import decode_text
lazy from kvstore.shared.runtime.pinned_modules import pin_client_modules

KEY_VARIABLES: Final = ("KVSTORE_WATCH_KEY", "ETCDCTL_WATCH_KEY")
END_VARIABLES: Final = ("KVSTORE_WATCH_RANGE_END", "ETCDCTL_WATCH_RANGE_END")
ARGUMENTS: Final = "[KEY [RANGE_END]] [-- COMMAND…]"

_PRINTING: Final = threading.Lock()
"""Held while printing a response, because interactive mode runs several watches."""


@click.command(
    cls=ClientCommand,
    keep_separator=True,
    epilog="COMMAND receives ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY "
    "and ETCD_WATCH_VALUE, the last three in double quotes with escapes, as in etcdctl. "
    "KEY and RANGE_END default to ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END.",
)
@click.argument("words", metavar=ARGUMENTS, nargs=-1)
@range_options
@click.option("--rev", "revision", type=int, default=0, help="Start at this revision.")
@click.option("--prev-kv", is_flag=True, help="Also print the previous value.")
@click.option("--progress-notify", is_flag=True, help="Print periodic progress notifications.")
@click.option(
    "-i",
    "--interactive",
    is_flag=True,
    help="Read watches from standard input, one per line: 'watch KEY --prefix'.",
)
@client_command
def watch(client: Client, *, interactive: bool, **options: Any) -> int:
    """Watch KEY, or the keys from KEY up to RANGE_END."""
    pin_client_modules()
    if interactive:
        return _watch_lines(client)
    status = StatusReporter(client)
    stream, command = _begin(client, options, status)
    with stream:
        _follow(stream, command, status, progress=options["progress_notify"])
    return 0


def _begin(
    client: Client, options: dict[str, Any], status: StatusReporter
) -> tuple[Watch, Sequence[str]]:
    """Create the watcher that the options describe, and return it with the command to run.

    Raises:
        click.UsageError: The arguments are invalid.
    """
    keys, command = _split(list(options["words"]))
    start, end = key_range(
        keys[0],
        keys[1] if len(keys) > 1 else None,
        prefix=options["prefix"],
        from_key=options["from_key"],
    )
    stream = client.watch(
        start,
        end,
        start_revision=options["revision"],
        prev_kv=options["prev_kv"],
        progress_notify=options["progress_notify"],
        on_status=status.report,
    )
    status.report(None)
    if is_interactive():
        explain_no_match(client, "watch", start, end)
    return stream, command


def _split(words: list[str]) -> tuple[list[str], list[str]]:
    """Split the arguments into the key range and the command after ``--``."""
    keys, command = words, []
    if "--" in words:
        separator = words.index("--")
        keys, command = words[:separator], words[separator + 1 :]
        if not command:
            raise click.UsageError("expected a command after --")
    key, end = _variable(KEY_VARIABLES), _variable(END_VARIABLES)
    if key and keys:
        raise click.UsageError(f"the KEY argument conflicts with {' or '.join(KEY_VARIABLES)}")
    if key:
        keys = [key, end] if end else [key]
    if not 1 <= len(keys) <= 2:
        raise click.UsageError(f"expected arguments: {ARGUMENTS}")
    return keys, command


def _variable(names: Sequence[str]) -> str:
    return next((os.environ[name] for name in names if os.environ.get(name)), "")


def _follow(
    stream: Watch, command: Sequence[str], status: StatusReporter, *, progress: bool
) -> None:
    # Not a `for` loop: the iterator ends when no member is reachable, but the watch continues.
    while (response := status.retry(lambda: next(iter(stream), None))) is not None:
        with _PRINTING:
            if response.events or current_options().write_out != "simple":
                show(response, functools.partial(_write_events, response))
            elif progress and response.header is not None:
                write_line(b"progress notify: %d" % response.header.revision)
            sys.stdout.flush()
        if command:
            for event in response.events:
                _run(command, event)


def _write_events(response: WatchResponse) -> None:
    for event in response.events:
        write_line(event.type.name.encode())
        if event.prev_kv is not None:
            write_pair(event.prev_kv)
        if event.kv is not None:
            # Every change prints three lines, so a deletion has an empty value.
            write_pair(event.kv)


def _run(command: Sequence[str], event: Event) -> None:
    """Run the command for one change, and wait for it to exit.

    Raises:
        click.ClickException: The command failed, which ends the watch as in etcdctl.
    """
    assert event.kv is not None, "an event without a key"
    variables = {
        # Not the header's revision: a response may hold the changes of several revisions.
        "ETCD_WATCH_REVISION": str(event.kv.mod_revision),
        "ETCD_WATCH_EVENT_TYPE": f'"{EventType(event.type).name}"',
        "ETCD_WATCH_KEY": quoted(event.kv.key),
        "ETCD_WATCH_VALUE": quoted(event.kv.value),
    }
    code = start(command, variables).wait()
    if code:
        raise click.ClickException(f"{command[0]}: exited with code {code}")


def _watch_lines(client: Client) -> int:
    """Start a watch for each ``watch …`` line, until standard input ends.

    An invalid line is reported and skipped.

    Returns:
        The exit code: 1 if the cluster was replaced during a watch.
    """
    context = click.get_current_context()
    command = FlagsCommand("watch", params=watch.params, keep_separator=True)
    replaced = threading.Event()

    def follow(
        stream: Watch, to_run: Sequence[str], status: StatusReporter, progress: bool
    ) -> None:
        with context.scope(cleanup=False):
            try:
                _follow(stream, to_run, status, progress=progress)
            except (KvstoreError, ToolError, click.ClickException) as error:
                _print_error(error)
                if isinstance(error, ClusterChangedError):
                    replaced.set()

    threads = []
    announce_input("'watch KEY' lines")
    for data in sys.stdin.buffer:
        try:
            line = decode_text(data, "standard input")
            name, *arguments = [os.fsdecode(word) for word in words_of(line)] or [""]
            if name != "watch":
                raise click.UsageError(f"only 'watch {ARGUMENTS}' is supported here: {line}")
            options = command.make_context("watch", arguments).params
            status = StatusReporter(client)
            stream, to_run = _begin(client.clone(), options, status)
        except (KvstoreError, click.ClickException) as error:
            _print_error(error)
            continue
        args = (stream, to_run, status, options["progress_notify"])
        threads.append(threading.Thread(target=follow, args=args, daemon=True))
        threads[-1].start()
    for thread in threads:
        thread.join()
    return int(replaced.is_set())


def _print_error(error: KvstoreError | ToolError | click.ClickException) -> None:
    message = error.format_message() if isinstance(error, click.ClickException) else error
    print(f"error: {message}", file=sys.stderr)
