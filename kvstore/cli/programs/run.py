"""``kvstore run``: run a command with keys as its environment variables."""

from __future__ import annotations

import contextlib
import signal
import tempfile
from pathlib import Path
from typing import Any

import click

from kvstore.cli.common import child_process
from kvstore.cli.common.global_options import ClientCommand, client_command
from kvstore.cli.programs.environment import variables_of
from kvstore.cli.programs.feed import (
    SECONDS,
    feed_options,
    instance_name,
    merged_keys,
    open_feed,
)
from kvstore.cli.programs.supervisor import RunOptions, Supervisor
from kvstore.client import Client
from kvstore.client.recipes.config_feed import ConfigView
from kvstore.runtime.portable import is_posix


class _SignalType(click.ParamType[int]):
    """A signal name such as ``HUP`` or ``SIGHUP``, or its number."""

    name = "signal"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the signal's number."""
        text = str(value).upper().removeprefix("SIG")
        if not is_posix() and text not in ("TERM", str(signal.SIGTERM.value)):
            self.fail(f"Windows cannot send {value!r}, only TERM", param, ctx)
        try:
            return signal.Signals(int(text)) if text.isdecimal() else signal.Signals[f"SIG{text}"]
        except (KeyError, ValueError):
            self.fail(f"{value!r} is not a signal such as HUP or TERM", param, ctx)


@click.command(cls=ClientCommand, forms=("simple",), plain_after=1)
@feed_options
@click.option("--env-prefix", default="", help="Prepend this to each variable name, such as APP_.")
@click.option(
    "--allow", multiple=True, metavar="NAME", help="Let a key set this protected variable."
)
@click.option(
    "--signal",
    "reload_signal",
    type=_SignalType(),
    help="Send this signal on a change instead of restarting. COMMAND reads the new values from "
    "the file $KVSTORE_ENV_FILE.",
)
@click.option(
    "--splay",
    "splay_seconds",
    type=SECONDS,
    default=5.0,
    help="Maximum random delay before applying a change.  [default: 5s]",
)
@click.option(
    "--min-uptime",
    "min_uptime_seconds",
    type=SECONDS,
    default=5.0,
    help="Reject a change if COMMAND fails within this time.  [default: 5s]",
)
@click.option(
    "--stop-signal",
    type=_SignalType(),
    default="TERM",
    show_default=True,
    help="Signal that stops COMMAND for a restart.",
)
@click.option(
    "--stop-timeout",
    "stop_seconds",
    type=SECONDS,
    default=30.0,
    help="Kill COMMAND if it takes longer to stop for a restart.  [default: 30s]",
)
@click.argument("command", nargs=-1, required=True)
@client_command
def run(
    client: Client,
    *,
    prefixes: list[bytes],
    instance: str | None,
    no_report: bool,
    env_prefix: str,
    allow: tuple[str, ...],
    **settings: Any,
) -> int:
    """Run a command with keys as environment variables, and restart it when they change.

    The key db/host under the prefix becomes DB_HOST. If COMMAND fails soon after a change, the
    change is rejected and COMMAND restarts with the last good values. Otherwise, this command
    exits when COMMAND does, with the same code. Signals are forwarded.

    Example: kvstore run --prefix config/shop/ -- ./server --port 8080
    """

    def convert(view: ConfigView) -> dict[str, str]:
        return variables_of(merged_keys(view), env_prefix, allow)

    options = RunOptions(**settings)
    name = instance_name(instance, no_report=no_report)
    with open_feed(client, prefixes, name) as (feed, view), contextlib.ExitStack() as stack:
        signals = stack.enter_context(child_process.signal_queue())
        env_file = None
        if options.reload_signal is not None:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="kvstore-"))
            env_file = Path(directory, "env")
        return Supervisor(options, feed, convert, signals, env_file).run(view)
