"""``kvstore render``: generate a file from a template or in a format, and keep it up to date."""

import contextlib
import math
import os
from functools import partial
from pathlib import Path
from typing import Any

import click

from kvstore.cli.common.following import follow_cluster
from kvstore.cli.common.global_options import SECONDS, ClientCommand, service_command
from kvstore.cli.programs.options import (
    check_host,
    feed_options,
    instance_name,
    layers_of,
    separated_format,
    separator_of,
    separator_option,
)
from kvstore.client import Client
from kvstore.client.settings.config_cache import ConfigCache
from kvstore.client.settings.config_feed import ConfigView
from kvstore.documents.output import FORMATS
from kvstore.errors import ConfigError
from kvstore.shared.runtime.file_checks import rereadable
from kvstore.shared.runtime.queued_stderr import queue_stderr
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.programs.destination import Destination
from kvstore.tools.programs.feed import START_SECONDS, Rejected, log, open_feed, wait_for_service
from kvstore.tools.programs.files import file_errors
from kvstore.tools.programs.renderer import Instances, Renderer
from kvstore.tools.programs.services import ServiceStatuses
from kvstore.types import INSTANCE_PREFIXES_MAX
from kvstore.types.prefixes import SERVICES
lazy from kvstore.tools.programs.render_output import RenderOutput
lazy from kvstore.tools.programs.template import Template


@click.command(cls=ClientCommand, forms=("simple",))
@click.argument(
    "paths", metavar="[TEMPLATE] DEST", nargs=-1, type=click.Path(readable=False, allow_dash=True)
)
@feed_options
@click.option(
    "--service",
    default="",
    metavar="SERVICE[/INSTANCE]",
    help="The service of the program that reads DEST. Without --prefix, its definition names the "
    "layers. Rollouts judge the health and traffic of the registration INSTANCE, which defaults "
    "to --instance. This does not register the program.",
)
@click.option(
    "--format",
    "format_name",
    type=click.Choice(list(FORMATS)),
    help="Write the merged, typed document in this format, without a template.",
)
@separator_option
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
    "--verify",
    default="",
    metavar="COMMAND",
    help="Shell command that succeeds once the program uses the new file. It runs after --reload, "
    "and is repeated for up to 5s. $KVSTORE_CHECKSUM is the template's variable 'checksum'.",
)
@click.option(
    "--exec-timeout",
    "timeout_seconds",
    type=SECONDS,
    default=30.0,
    help="Time limit for each of --check, --reload and --verify.  [default: 30s]",
)
@click.option(
    "--splay",
    type=SECONDS,
    default=0.0,
    help="Maximum random delay before applying a change.  [default: 0s]",
)
@click.option(
    "--allow-empty", is_flag=True, help="Accept a template's output that is only whitespace."
)
@service_command
def render(
    client: Client,
    *,
    paths: tuple[str, ...],
    format_name: str | None,
    env_separator: str,
    prefixes: list[bytes],
    optional: tuple[str, ...],
    host: str | None,
    instance: str | None,
    service: str,
    no_report: bool,
    once: bool,
    splay: float,
    allow_empty: bool,
    **commands: Any,
) -> None:
    """Generate a file from a Jinja template or in a format, and keep it up to date.

    The template calls key("db/host"), keys("db/") and service("web"). A missing key or a failed
    command rejects the change: the file keeps the previous keys, and still follows the services. A
    rejected change is retried. If DEST is -, the result is printed once. A template without keys
    needs neither --service nor --prefix.
    """
    queue_stderr()
    if len(paths) != (1 if format_name else 2):
        raise click.UsageError("expected TEMPLATE and DEST, or --format and only DEST")
    separated_format(format_name or "", env_separator)
    source, dest = None if format_name else Path(paths[0]), paths[-1]
    template = None if source is None else Template(source)
    uses_definition = not prefixes and (template is None or template.uses_keys)
    if uses_definition and not service:
        raise click.UsageError(
            "Missing option '--service' or '--prefix', which --format, key() and keys() need."
        )
    check_host(host, uses_definition=uses_definition)
    if not uses_definition:
        _check_service(service, instance, no_report=no_report)
    follow_cluster(client, *([partial(_check_template, source)] if source else []))
    destination = Destination(Path(dest), **commands)
    _check_destination(source, dest, destination)
    if dest != "-" and destination.undo_unchecked():
        log(f"warning: the last --check was interrupted; restored the previous {dest}")
    once = once or dest == "-"

    def may_retry() -> bool:
        """Return whether the program has a file to run on in the meantime."""
        return not once and destination.path.is_file() and destination.path.stat().st_size > 0

    wait_seconds = 0 if once else START_SECONDS
    defined = None
    if uses_definition:
        seconds = math.inf if may_retry() else wait_seconds
        defined = wait_for_service(client, service.partition("/")[0], host, seconds)
    key_layers = layers_of(prefixes, optional, defined)
    prefixes = key_layers.prefixes
    separator = separator_of(defined, format_name or "", env_separator)
    services = _service_prefixes(template, len(prefixes))
    health = ServiceStatuses(client.transport, services)
    output = RenderOutput(
        template or separated_format(format_name or "", separator),
        None if dest == "-" else destination,
        key_layers,
        services,
        health,
        allow_empty=allow_empty,
    )

    def write(view: ConfigView, instances: Instances) -> bool:
        return output.write(view, instances, is_rollback=renderer.is_rollback(view))

    if once or no_report:
        service = ""
    record = _record(destination, prefixes, once=once, has_services=bool(services))
    # Signals are handled only in waits, so they cannot separate a replacement from its reload.
    process = ChildProcess(owns_descendants=False)
    with (
        instance_name(instance, no_report=no_report or once) as name,
        open_feed(
            client,
            prefixes + services,
            name,
            process,
            wait_seconds,
            service=service,
            is_optional=may_retry(),
            format_name=format_name or "",
        ) as feed,
    ):
        renderer = Renderer(
            dest, feed, len(prefixes), output.instances_of, write, process.sleep, record
        )
        if (view := feed.poll()) is None:
            log(f"warning: the cluster is unavailable; keeping {dest}, which may be outdated")
        else:
            renderer.start(view, may_retry=may_retry)
        if not once:
            renderer.follow(splay, output.poll_instances)


def _service_prefixes(template: Template | None, layers: int) -> list[bytes]:
    """Return the prefixes of the services that the feed follows in addition to its layers."""
    services = [] if template is None else template.service_prefixes
    count = layers + len(services)
    # A feed needs at least one prefix, even for a template that reads nothing.
    if not count or (services and count > INSTANCE_PREFIXES_MAX):
        return [SERVICES]
    return services


def _record(
    destination: Destination, prefixes: list[bytes], *, once: bool, has_services: bool
) -> ConfigCache | None:
    """Return the record of the accepted values. ``--once`` updates one, but creates none."""
    path = destination.sibling("accepted")
    exists = os.path.exists(path)
    if exists and not has_services:
        # It would be outdated if a later template used services again.
        with file_errors(path):
            path.unlink()
    return ConfigCache(path, [*prefixes, b""]) if has_services and (exists or not once) else None


def _check_service(service: str, instance: str | None, *, no_report: bool) -> None:
    if service and no_report:
        raise click.UsageError("--service is part of the reports: omit --no-report")
    # The default name contains the process ID, so no registration would ever match it.
    if service and instance is None and not service.partition("/")[2]:
        raise click.UsageError(
            "--service must name the registered instance: write SERVICE/INSTANCE, or add --instance"
        )


def _check_template(source: Path) -> None:
    try:
        Template(Path(rereadable(str(source))))
    except Rejected as error:
        raise ConfigError(error.message) from error


def _check_destination(source: Path | None, dest: str, destination: Destination) -> None:
    if dest == "-":
        if destination.check or destination.reload or destination.verify:
            raise click.UsageError("--check, --reload and --verify require a file as DEST")
        return
    with contextlib.suppress(OSError):
        if source is not None and destination.path.samefile(source):
            raise click.UsageError("DEST is the template itself; name another file")
