"""``kvstore render``: generate a file from a template, and keep it up to date."""

from __future__ import annotations

import contextlib
import random
import sys
import time
from collections.abc import Callable
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

import click

from kvstore.cli.common import child_process
from kvstore.cli.common.global_options import ClientCommand, client_command
from kvstore.cli.programs.destination import Destination
from kvstore.cli.programs.feed import (
    POLL_SECONDS,
    SECONDS,
    START_SECONDS,
    Feed,
    Rejected,
    describe,
    feed_options,
    instance_name,
    log,
    merged_keys,
    open_feed,
)
from kvstore.client import Client
from kvstore.client.recipes.config_feed import ConfigView
from kvstore.client.recipes.registry import SERVICES
from kvstore.types import INSTANCE_PREFIXES_MAX


@click.command(cls=ClientCommand, forms=("simple",))
@click.argument("source", metavar="TEMPLATE", type=click.Path(path_type=Path))
@click.argument("dest", type=click.Path(readable=False, allow_dash=True))
@feed_options
@click.option("--once", is_flag=True, help="Render once and exit, without reporting.")
@click.option(
    "--check",
    default="",
    metavar="COMMAND",
    help="Shell command that validates the new file {} before it replaces DEST. Without {}, it "
    "runs after the replacement, which is undone if it fails.",
)
@click.option(
    "--reload", default="", metavar="COMMAND", help="Shell command to run after DEST changes."
)
@click.option(
    "--exec-timeout",
    "timeout_seconds",
    type=SECONDS,
    default=30.0,
    help="Time limit for --check and for --reload.  [default: 30s]",
)
@click.option(
    "--splay",
    type=SECONDS,
    default=0.0,
    help="Maximum random delay before applying a change.  [default: 0s]",
)
@click.option("--allow-empty", is_flag=True, help="Accept output that is empty or only whitespace.")
@client_command
def render(
    client: Client,
    *,
    source: Path,
    dest: str,
    prefixes: list[bytes],
    instance: str | None,
    no_report: bool,
    once: bool,
    splay: float,
    allow_empty: bool,
    **commands: Any,
) -> None:
    """Generate a file from a Jinja template, and update it when keys or services change.

    The template calls key("db/host"), keys("db/") and service("web"). A missing key, a failed check
    or a failed reload rejects the change and keeps the previous file. If DEST is -, the result is
    printed once.

    Example: kvstore render app.conf.j2 app.conf --prefix config/shop/ --reload 'app reload'
    """
    from kvstore.cli.programs.template import Template  # Imported lazily for `kvstore --help`.

    template, destination = Template(source), Destination(Path(dest), **commands)
    _check_destination(source, dest, destination)
    services = template.service_prefixes
    if services and len(prefixes) + len(services) > INSTANCE_PREFIXES_MAX:
        services = [SERVICES.encode()]

    def update(view: ConfigView) -> None:
        layers = zip(services, view.layers[len(prefixes) :], strict=True)
        instances = {start + key: value for start, layer in layers for key, value in layer.items()}
        content = template.render(merged_keys(view, len(prefixes)), instances)
        if not content.strip() and not allow_empty:
            raise Rejected(f"{source}: the output is empty; check --prefix, or pass --allow-empty")
        if dest == "-":
            sys.stdout.buffer.write(content)
        elif destination.update(content, is_private=bool(view.secrets)):
            log(f"rendered {dest} from {describe(view)}")

    once = once or dest == "-"
    name = instance_name(instance, no_report=no_report or once)
    with (
        open_feed(client, prefixes + services, name, 0 if once else START_SECONDS) as (feed, view),
        # Signals wait in the queue, so they cannot separate a replacement from its reload.
        child_process.signal_queue() as signals,
    ):
        update(view)
        feed.applied(view)
        if not once:
            _follow(feed, update, signals, splay)


def _check_destination(source: Path, dest: str, destination: Destination) -> None:
    if dest == "-":
        if destination.check or destination.reload:
            raise click.UsageError("--check and --reload require a file as DEST")
        return
    with contextlib.suppress(OSError):
        if destination.path.samefile(source):
            raise click.UsageError("DEST is the template itself; name another file")


def _follow(
    feed: Feed, update: Callable[[ConfigView], None], signals: SimpleQueue[int], splay: float
) -> None:
    while _sleep(signals, POLL_SECONDS):
        if (view := feed.poll()) is None:
            continue
        if not _sleep(signals, random.Random().random() * splay):
            return
        view = feed.poll() or view
        try:
            update(view)
        except Rejected as error:
            feed.rejected(view, error.message)
        else:
            feed.applied(view)


def _sleep(signals: SimpleQueue[int], seconds: float) -> bool:
    """Sleep, and return False on a termination signal."""
    deadline = time.monotonic() + seconds
    with contextlib.suppress(Empty):
        while True:
            if (
                signals.get(timeout=max(deadline - time.monotonic(), 0))
                in child_process.TERMINATING
            ):
                return False
    return True
