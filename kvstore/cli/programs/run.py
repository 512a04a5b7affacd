"""``kvstore run``: run a command with keys in its configuration files or its environment."""

import contextlib
import dataclasses
import os
import shlex
import signal
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from kvstore.cli.common.following import follow_cluster
from kvstore.cli.common.global_options import (
    SECONDS,
    ClientCommand,
    current_options,
    service_command,
)
from kvstore.cli.programs.options import (
    check_host,
    feed_options,
    instance_name,
    layers_of,
    separated_format,
    separator_of,
    separator_option,
)
from kvstore.cli.services.instance_options import TEXT, instance_options
from kvstore.client import Client
from kvstore.client.settings.config_feed import ConfigView
from kvstore.client.settings.layers import Layers
from kvstore.client.settings.turns import Turns
from kvstore.documents.output import FORMATS, VARIABLE_FORMATS
from kvstore.documents.variable_names import with_separator
from kvstore.shared.runtime.first_process import started_pid
from kvstore.shared.runtime.portable import is_posix
from kvstore.shared.runtime.queued_stderr import queue_stderr
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.programs.environment import flat_keys, variables_of
from kvstore.tools.programs.feed import Feed, Rejected, log, open_feed, wait_for_service
from kvstore.tools.programs.program_record import ProgramRecord
from kvstore.tools.programs.registration import without_ipv4_brackets
from kvstore.tools.programs.supervisor import RunOptions, Supervisor, Values
from kvstore.types import FILES_FORMAT
lazy from kvstore.documents.parsing.reader import format_of
lazy from kvstore.tools.processes.readiness import Readiness
lazy from kvstore.tools.programs.access_monitor import AccessMonitor
lazy from kvstore.tools.programs.check_command import PLACEHOLDER
lazy from kvstore.tools.programs.delivery.default_cache import DefaultCache
lazy from kvstore.tools.programs.delivery.file_sets import USE_DIR, DocumentFile, KeyFiles
lazy from kvstore.tools.programs.probes import Probes, serve_probes
lazy from kvstore.tools.programs.registrar import Registrar
lazy from kvstore.tools.programs.start_file import StartFile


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
        except KeyError, ValueError:
            self.fail(f"{value!r} is not a signal such as HUP or TERM", param, ctx)


@click.command(cls=ClientCommand, forms=("simple",), plain_after=1)
@feed_options
@click.option(
    "--file",
    type=click.Path(dir_okay=False, readable=False),
    metavar="FILE",
    help="Write the merged document to FILE, instead of setting variables.",
)
@click.option(
    "--format",
    "format_name",
    type=click.Choice(list(FORMATS)),
    help="Format of --file.  [default: from its extension]",
)
@click.option(
    "--dir",
    "directory",
    type=click.Path(file_okay=False, readable=False),
    metavar="DIR",
    help="Write each key unchanged to its own file in DIR, as 'kvstore apply FOLDER' stored it.",
)
@click.option(
    "--check",
    default="",
    metavar="COMMAND",
    help="Reject a change unless this shell command succeeds. {} is the staged file or folder; "
    "without it, the files are checked in place.",
)
@click.option("--env-prefix", default="", help="Prepend this to each variable name, such as APP_.")
@separator_option
@click.option(
    "--keep-case",
    is_flag=True,
    help="Keep the case of keys in variable names, such as TF_VAR_db_password.",
)
@click.option(
    "--expand",
    is_flag=True,
    help="Replace ${NAME} in a variable with the value of that key.",
)
@click.option(
    "--allow", multiple=True, metavar="NAME", help="Let a key set this protected variable."
)
@click.option(
    "--signal",
    "reload_signal",
    type=_SignalType(),
    help="Send this signal on a change instead of restarting. Requires --file or --dir.",
)
@click.option(
    "--no-restart",
    "watches_file",
    is_flag=True,
    help="Only replace the files on a change, because COMMAND watches them.",
)
@click.option(
    "--cache",
    type=click.Path(dir_okay=False, readable=False),
    metavar="FILE",
    help="Keep the last accepted values in FILE, and start from them if the cluster is down or "
    "COMMAND rejects its values.  [default: with --file or --dir, a hidden file beside them, "
    "only for outages]",
)
@click.option("--no-cache", is_flag=True, help="Keep no default cache, and delete an existing one.")
@click.option(
    "--ready",
    metavar="URL|COMMAND",
    help="COMMAND has started once this http, https or tcp URL responds, or this shell command "
    "succeeds.  [default: --address accepts connections]",
)
@click.option(
    "--ready-timeout",
    "ready_seconds",
    type=SECONDS,
    default=120.0,
    help="Reject a change if COMMAND is not ready within this time.  [default: 2m]",
)
@click.option(
    "--listen-probes",
    metavar="HOST:PORT",
    help="Serve /readyz and /livez for a pod's probes. :PORT listens on all interfaces.",
)
@click.option(
    "--max-down",
    default="25%",
    show_default=True,
    metavar="COUNT|PERCENT",
    help="How many instances may restart at a time.",
)
@click.option(
    "--splay",
    "splay_seconds",
    type=SECONDS,
    default=5.0,
    help="Maximum random delay before applying a change, if instances do not take turns.  "
    "[default: 5s]",
)
@click.option(
    "--min-uptime",
    "min_uptime_seconds",
    type=SECONDS,
    default=5.0,
    help="Reject a change if COMMAND fails within this time of being ready.  [default: 5s]",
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
    help="Kill COMMAND if it takes longer to stop for a restart or after SIGTERM.  [default: 30s]",
)
@click.option(
    "--service",
    type=TEXT,
    metavar="NAME",
    help="The service that COMMAND is an instance of. Without --prefix, its definition names the "
    "layers.",
)
@click.option(
    "--address",
    type=TEXT,
    help="Register COMMAND at this host:port while it is ready, and drain it before it stops. The "
    "options that follow describe the instance.",
)
@instance_options
@click.argument("command", nargs=-1, required=True)
@service_command
def run(
    client: Client,
    *,
    prefixes: list[bytes],
    optional: tuple[str, ...],
    host: str | None,
    instance: str | None,
    no_report: bool,
    file: str | None,
    directory: str | None,
    format_name: str | None,
    env_prefix: str,
    env_separator: str,
    keep_case: bool,
    expand: bool,
    allow: tuple[str, ...],
    cache: str | None,
    no_cache: bool,
    ready: str | None,
    listen_probes: str | None,
    max_down: str,
    service: str | None,
    **settings: Any,
) -> int:
    """Run a command with keys in a file or in variables, and apply their changes.

    With --dir, each key becomes one of COMMAND's own files. With --file, COMMAND reads the merged
    document from that file. Otherwise, the key db/host becomes the variable DB_HOST.

    On a change, instances take turns to restart, unless you pass --signal or --no-restart. If
    COMMAND fails soon after a change or does not become ready, the change is rejected and COMMAND
    restarts with the last good values. Otherwise, this command exits when COMMAND does, with the
    same code. Signals are forwarded.
    """
    queue_stderr()
    follow_cluster(client)
    options = RunOptions(
        **{field.name: settings.pop(field.name) for field in dataclasses.fields(RunOptions)}
    )
    if not prefixes and service is None:
        raise click.UsageError("Missing option '--service' or '--prefix'.")
    check_host(host, uses_definition=not prefixes)
    format_name = _output_format(file, directory, format_name, env_separator, cache)
    has_files = bool(format_name)
    if has_files:
        _reject_variable_options(format_name, env_prefix, allow, keep_case=keep_case, expand=expand)
    if cache and no_cache:
        raise click.UsageError("--cache and --no-cache exclude each other; pass one")
    _check_reloading(options, has_files=has_files)
    if settings["address"] is not None or listen_probes is None:
        settings["min_drain"] = options.min_drain
    registrar = _registrar(client, service, instance, settings)
    readiness = _readiness(ready, registrar, is_required=listen_probes is not None)
    # A member of 0.14.0 groups the hosts of a service only if they name the same program.
    program = shlex.join(options.command) if prefixes else f"service {service}"
    turns = _turns(options, program, max_down, readiness, registrar)
    child = ChildProcess(
        stop_signal=options.stop_signal, stop_seconds=options.stop_seconds, log=log
    )
    # A registered instance is reported under the name of its registration.
    worker_of = service if service and registrar is None and not no_report else ""
    source = prefixes or (service, host)
    cache_path = _cache_path(cache, file, directory, source, no_cache=no_cache)
    on_wait = log if has_files or cache else _log_with_cache_advice
    identity = (source, service, instance, settings["address"], ready, file, directory)
    # Probes get a response even while this waits for the cluster.
    with _probes(listen_probes) as probes, _record(client, options, identity) as record:
        defined = None
        if not prefixes:
            defined = wait_for_service(
                client, service or "", host, cache=cache_path, on_wait=on_wait
            )
            keep_case = keep_case or defined.definition.keep_case
            expand = expand or defined.definition.expand
        layers = layers_of(prefixes, optional, defined)
        prefixes = layers.prefixes
        separator = separator_of(defined, format_name or "env", env_separator)
        files: DocumentFile | KeyFiles | None = None
        if file is not None:
            files = DocumentFile(
                Path(file), prefixes, with_separator(format_name, separator), allow
            )
        elif directory is not None:
            files = _key_files(directory, prefixes, [cache, settings["ready_file"]])
        variables = partial(
            _variables,
            name_prefix=env_prefix,
            allowed=allow,
            separator=separator,
            keep_case=keep_case,
            expand=expand,
        )
        convert: Callable[[ConfigView], Values] = files.convert if files else variables
        with (
            instance_name(instance, no_report=no_report) as name,
            open_feed(
                client,
                prefixes,
                name,
                child,
                cache=cache_path,
                on_wait=on_wait,
                turns=turns,
                service=worker_of,
                format_name=format_name,
                with_rules=has_files,
                defined=defined,
                registration_ttl=settings["ttl"],
            ) as feed,
            _claimed(files, prefixes, feed, child) as access,
            _start_file(cache, options) as start_file,
        ):
            view = _first_view(feed, files, file, cache)
            return Supervisor(
                options,
                feed,
                partial(_with_all_layers, layers, convert),
                child,
                folder=None if files is None else files.folder,
                access=access,
                readiness=readiness,
                registrar=registrar,
                service=worker_of,
                probes=probes,
                start_file=start_file,
                record=record,
            ).run(view)


def _output_format(
    file: str | None,
    directory: str | None,
    format_name: str | None,
    separator: str,
    cache: str | None,
) -> str:
    """Check the options for files, and return their format. It is empty for variables."""
    if file is not None:
        _check_file(file, directory, cache)
        format_name = format_name or _format_of(file)
    elif format_name:
        raise click.UsageError("--format requires --file, such as --file config.json")
    elif directory is None:
        return ""
    elif directory in ("", "-"):
        raise click.UsageError("--dir must name the folder that COMMAND reads, such as conf")
    else:
        format_name = FILES_FORMAT
    separated_format(format_name, separator)
    return format_name


def _reject_variable_options(
    format_name: str, env_prefix: str, allow: tuple[str, ...], *, keep_case: bool, expand: bool
) -> None:
    """Reject the options that have no effect on files of a format."""
    options = {
        "--env-prefix": env_prefix,
        "--allow": allow and format_name not in VARIABLE_FORMATS,
        "--keep-case": keep_case,
        "--expand": expand,
    }
    if given := [name for name, value in options.items() if value]:
        mode = "--dir" if format_name == FILES_FORMAT else "--file"
        raise click.UsageError(f"{mode} sets no variables; omit {given[0]}")


@contextlib.contextmanager
def _claimed(
    files: DocumentFile | KeyFiles | None, prefixes: list[bytes], feed: Feed, child: ChildProcess
) -> Iterator[AccessMonitor | None]:
    """Mark the files as in use, and provide the monitor of the program's access to them."""
    if files is None:
        yield None
        return
    with files.folder.claim(prefixes):
        feed.track_files = files.folder.note_applied
        yield AccessMonitor(
            files.folder, child.credentials, feed.source.describe_access, child.worker_credentials
        )


def _first_view(
    feed: Feed, files: DocumentFile | KeyFiles | None, file: str | None, cache: str | None
) -> ConfigView:
    """Return the view with which the program starts, and check it against the files."""
    view = feed.poll()
    assert view is not None, "an open feed has a first view"
    if file and view.rules is None:
        log(f"warning: {cache} was saved without --file, so {file} lacks the schemas' types")
    if files is not None:
        files.folder.check_other_instance(partial(files.convert, view))
    return view


def _cache_path(
    cache: str | None, file: str | None, directory: str | None, source: object, *, no_cache: bool
) -> str | os.PathLike[str] | None:
    """Return the cache file. Variables have no default one, which would put secrets on disk."""
    if file is not None:
        default = DefaultCache.of_file(Path(file))
    elif directory is not None:
        default = DefaultCache.of_folder(Path(directory), source)
    else:
        return cache
    if cache is None and not no_cache:
        return default.choose()
    default.delete()
    return cache


def _log_with_cache_advice(reason: str) -> None:
    log(f"{reason}; with --cache FILE, later starts can proceed during an outage")


def _record(
    client: Client, options: RunOptions, identity: object
) -> contextlib.AbstractContextManager[ProgramRecord | None]:
    # No process outlives the first one of its container.
    if not is_posix() or started_pid() == 1:
        return contextlib.nullcontext()
    endpoints = sorted(each.url for each in client.transport.endpoints)
    folder = _working_directory()
    return contextlib.closing(ProgramRecord((endpoints, folder, options.command, identity)))


def _working_directory() -> str:
    try:
        return os.getcwd()
    except FileNotFoundError:  # A deployment has deleted it.
        return ""


def _start_file(
    cache: str | None, options: RunOptions
) -> contextlib.AbstractContextManager[StartFile | None]:
    if not cache:
        return contextlib.nullcontext()
    return contextlib.closing(StartFile(cache, options.command))


def _with_all_layers(
    layers: Layers, convert: Callable[[ConfigView], Values], view: ConfigView
) -> Values:
    layers.require(view, Rejected)
    return convert(view)


def _check_reloading(options: RunOptions, *, has_files: bool) -> None:
    if not has_files and options.reload_signal is not None:
        raise click.UsageError(
            "--signal requires --file or --dir, because a running program's variables cannot "
            "change; omit --signal to restart it, or add a file that it rereads, such as "
            "--file config.env --format env"
        )
    if not has_files and (options.watches_file or options.check):
        option = "--check" if options.check else "--no-restart"
        raise click.UsageError(f"{option} requires --file or --dir, such as --file config.json")
    if options.watches_file and options.check and PLACEHOLDER not in options.check:
        raise click.UsageError(
            "with --no-restart, COMMAND would load files that are checked in place; "
            "give --check the staged file or folder as {}"
        )
    if options.reloads and not options.check:
        option = "--no-restart" if options.watches_file else "--signal"
        log(
            f"warning: a reload that {options.command[0]} rejects can go unnoticed and be "
            f"committed; add --check with the program's own checker, or omit {option} to restart "
            "it instead"
        )


def _key_files(
    directory: str, prefixes: list[bytes], own_files: list[str | Path | None]
) -> KeyFiles:
    """Return the files of ``--dir``. No key may replace this command's files or credentials."""
    given = current_options()
    credentials = (given.config_path, given.token_file, given.cacert, given.cert, given.tls_key)
    protected = [str(each) for each in (*own_files, *credentials) if each]
    return KeyFiles(Path(directory), prefixes, protected)


def _readiness(
    ready: str | None, registrar: Registrar | None, *, is_required: bool
) -> Readiness | None:
    if ready is None and registrar is not None:
        ready = registrar.tcp_url("--service without --ready")
    if ready is None and is_required:
        raise click.UsageError("--listen-probes requires --ready, such as http://127.0.0.1:8080/")
    try:
        return None if ready is None else Readiness(without_ipv4_brackets(ready))
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--ready") from error


def _probes(address: str | None) -> contextlib.AbstractContextManager[Probes | None]:
    if address is None:
        return contextlib.nullcontext()
    return serve_probes(address)


def _variables(
    view: ConfigView,
    *,
    name_prefix: str,
    allowed: tuple[str, ...],
    separator: str,
    keep_case: bool,
    expand: bool,
) -> dict[str, str]:
    return variables_of(
        flat_keys(view, separator),
        name_prefix,
        allowed,
        separator,
        keep_case=keep_case,
        expand=expand,
        secrets=view.secret_values,
    )


def _check_file(file: str, directory: str | None, cache: str | None) -> None:
    if directory is not None:
        raise click.UsageError("--file merges the keys, and --dir writes each unchanged; pass one")
    if file in ("", "-"):
        raise click.UsageError("--file must name the file that COMMAND reads, such as config.json")
    if cache and os.path.realpath(cache) == os.path.realpath(file):
        raise click.UsageError("--cache and --file are the same file; name another for --cache")


def _format_of(file: str) -> str:
    name = format_of(Path(file).name)
    if name not in FORMATS:
        raise click.UsageError(
            f"the extension of {file} names no format that --file can write; {USE_DIR}, or add "
            f"--format with one of {', '.join(FORMATS)}"
        )
    return name


def _registrar(
    client: Client, service: str | None, instance: str | None, options: dict[str, Any]
) -> Registrar | None:
    """Return the registrar of a command that has an address. A worker has none."""
    if service is not None and options["address"] is not None:
        return Registrar(client, service, instance=instance, log=log, **options)
    if service is not None and (not service or "/" in service):
        raise click.UsageError(
            f"a service name must be non-empty and must not contain '/': {service!r}"
        )
    missing = "--service NAME" if service is None else "--address, such as 10.0.0.7:8080"
    context = click.get_current_context()
    for param in context.command.params:
        name = param.name or ""
        if name in options and context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{param.opts[0]} describes an instance; add {missing}")
    return None


def _turns(
    options: RunOptions,
    program: str,
    max_down: str,
    readiness: Readiness | None,
    registrar: Registrar | None,
) -> Turns | None:
    """Return the restart turns, or None for a command that reloads in place."""
    restart_seconds = options.stop_seconds + options.min_uptime_seconds
    restart_seconds += 0 if readiness is None else options.ready_seconds
    restart_seconds += options.min_drain if registrar is None else registrar.drain_seconds
    service = "" if registrar is None else registrar.name or registrar.service
    try:
        # A rejected change needs a second restart within the same turn.
        turns = Turns(program, 2 * restart_seconds, max_down, service)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--max-down") from error
    return None if options.reloads else turns
