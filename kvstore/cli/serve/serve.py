"""The ``kvstore serve`` command. Its options are generated from the table of settings."""

import asyncio
import gc
import logging
import os
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import click

from kvstore.cli.common import logs
from kvstore.cli.main import VERSION_TEXT
from kvstore.cli.serve.go_flags import GoFlagsCommand
from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig, default_text, rows
from kvstore.member.config.sources import data_directories, load, spellings, variables
from kvstore.member.config.unsupported import UNSUPPORTED
from kvstore.shared.runtime.file_checks import reread
from kvstore.shared.runtime.hangup import surviving_hangup
from kvstore.shared.runtime.pinned_modules import pin_server_modules
lazy from kvstore.member.console.static_files import packaged_files
lazy from kvstore.member.dry_run import startup_errors

_log = logging.getLogger("kvstore.serve")
_Command = Callable[..., int]


def _with_settings(function: _Command) -> _Command:
    """Add an option for each setting. Values stay strings, so that ``load`` validates them all."""
    for flag, (_, setting, plain) in reversed(rows().items()):
        metavar = "|".join(setting.choices) if setting.choices else "TEXT"
        help_text = f"{setting.help} [env: {variables(flag)[0]}; default: {default_text(flag)}]"
        option = _option(flag, stands_alone=plain is bool, metavar=metavar, help=help_text)
        function = option(function)
    return function


def _with_absent(function: _Command) -> _Command:
    """Add hidden options for etcd's other flags. ``load`` decides how to treat them."""
    for flag, absent in UNSUPPORTED.items():
        function = _option(flag, stands_alone=absent.boolean, hidden=True)(function)
    return function


def _option(flag: str, *, stands_alone: bool, **settings: Any) -> Callable[[_Command], _Command]:
    names = [f"--{name}" for name in spellings(flag)]
    if stands_alone:
        # The value is optional, like that of a Go boolean flag.
        settings["flag_value"] = "true"
    return click.option(*names, flag.replace("-", "_"), default=None, is_flag=False, **settings)


@click.command(
    cls=GoFlagsCommand,
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog="In order of precedence, each setting comes from a flag, a KVSTORE_… variable, an "
    "ETCD_… variable, or the configuration file. See docs/reference/configuration.md for value "
    "formats and for how etcd's other settings are handled.",
)
@_with_settings
@_with_absent
@click.option(
    "--config-file",
    default=None,
    metavar="FILE",
    help="YAML or JSON file of settings, named like the flags. Also --config. "
    "[env: KVSTORE_CONFIG_FILE]",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Check the settings, certificates and keys, and exit. It opens no port and changes no "
    "file, so it works beside the running member.",
)
@click.version_option(VERSION_TEXT, message="%(version)s")
def serve(*, dry_run: bool, **options: str | None) -> int:
    """Run a node, standalone or as a cluster member."""
    flags = {name.replace("_", "-"): text for name, text in options.items() if text is not None}
    # The file may be a pipe, which can be read only once.
    read_file = cache(_read_file)
    loaded = load(flags, os.environ, read_file)
    directories = data_directories(loaded.config.name, flags, os.environ, read_file)
    if sys.flags.optimize:
        raise ConfigError(
            "python -O (PYTHONOPTIMIZE) disables checks that protect your data: start without it"
        )
    logs.set_up(
        "warn" if dry_run else loaded.config.log_level, loaded.config.log_format, sys.stderr
    )
    for warning in loaded.warnings:
        _log.warning(warning)
    if dry_run:
        return _dry_run(loaded.config, directories)
    with surviving_hangup():
        return _run(
            loaded.config, lambda: _check_config(flags, loaded.config.data_dir), directories
        )


def _read_file(path: str) -> bytes:
    return Path(path).read_bytes()


def _check_config(flags: dict[str, str], data_dir: str) -> None:
    """Check that the configuration is still valid, and still names a directory with data."""
    wanted = Path(load(flags, os.environ, reread).config.data_dir)
    if wanted != Path(data_dir) and not (wanted.is_dir() and any(wanted.iterdir())):
        raise ConfigError(
            f"--data-dir {wanted} is missing or empty, and this member's data is in {data_dir}; "
            "correct the setting, or move the data while the member is stopped"
        )


def _dry_run(config: ServerConfig, directories: dict[str, str]) -> int:
    errors = asyncio.run(startup_errors(config, directories))
    for error in errors:
        _log.error("%s", error)
    if errors:
        return 1
    print(f"The settings, certificates and keys of {config.name} in {config.data_dir} are valid")
    return 0


def _run(
    config: ServerConfig, check_config: Callable[[], object], directories: dict[str, str]
) -> int:
    # Loading modules creates little garbage, and collecting would take an eighth of startup.
    gc.disable()
    from kvstore.member.daemon import run  # noqa: PLC0415 - must load before the freeze

    pin_server_modules()
    packaged_files()
    gc.freeze()
    gc.enable()
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        return runner.run(run(config, check_config=check_config, data_directories=directories))


def loop_factory() -> Callable[[], asyncio.AbstractEventLoop]:
    """Return a factory for the fastest available event loop."""
    try:
        import uvloop  # noqa: PLC0415 - optional
    except ImportError:
        return asyncio.new_event_loop
    return uvloop.new_event_loop
