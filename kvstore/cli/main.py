"""The ``kvstore`` command, which dispatches to subcommands and maps errors to exit codes.

Subcommands are imported on demand, so that ``kvstore get`` does not wait for the server's modules.
"""

import errno
import importlib
import os
import sys
from collections.abc import Iterable, Mapping
from typing import Final

import click

from kvstore.cli.command_table import COMMANDS, EVERYDAY, HIDDEN, SECTIONS
from kvstore.cli.common import pflag
from kvstore.errors import ConfigError, KvError, KvstoreError, UnknownOutcomeError
from kvstore.shared.runtime.hangup import unblock_hangup
from kvstore.version import KVSTORE_VERSION, VERSION
lazy from kvstore.client import UnreachableError
lazy from kvstore.tools.common.hints import print_error, print_file_error

VERSION_TEXT: Final = f"kvstore {KVSTORE_VERSION}, etcd API {VERSION}"
"""The kvstore version and the etcd API version that it implements."""

EXIT_ERROR: Final = 1
EXIT_USAGE: Final = 2
EXIT_UNKNOWN_OUTCOME: Final = 3
EXIT_UNREACHABLE: Final = 4
EXIT_INTERRUPTED: Final = 130

EXIT_CODES_HELP: Final = (
    "Exit codes: 0 success, 1 error, 2 invalid usage, 3 the outcome of a write is unknown, "
    "4 no endpoint is reachable, 5 (serve) the node was removed from its cluster."
)
_WRITE_ERRORS: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)
"""The failures of a write to a file that is already open, which therefore name no file."""


class LazyGroup(pflag.FlagsGroup):
    """A group that imports each subcommand on first use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return all command names, in help order."""
        del ctx
        return list(COMMANDS)

    def sections(self, ctx: click.Context) -> Mapping[str, Iterable[str]]:
        """Return the command names under each heading of the help."""
        del ctx
        return SECTIONS

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Describe the everyday commands, and list the others by name."""
        del ctx
        with formatter.section("Everyday commands"):
            formatter.write_dl([(name, COMMANDS[name].summary) for name in EVERYDAY])
        others = [
            (title, ", ".join(name for name in names if name not in EVERYDAY))
            for title, names in SECTIONS.items()
        ]
        with formatter.section("More commands ('kvstore help' describes them)"):
            formatter.write_dl(others)

    def describe_commands(self, ctx: click.Context) -> str:
        """Return the summaries of all commands, and the exit codes."""
        formatter = ctx.make_formatter()
        self.format_usage(ctx, formatter)
        super().format_commands(ctx, formatter)
        formatter.write_paragraph()
        formatter.write_text(EXIT_CODES_HELP)
        return formatter.getvalue()

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a command."""
        del ctx
        entry = (COMMANDS | HIDDEN).get(cmd_name)
        if entry is None:
            return None
        module, _, attribute = entry.target.partition(":")
        command = getattr(importlib.import_module(f"kvstore.cli.{module}"), attribute)
        assert isinstance(command, click.Command), f"{entry.target} is not a command"
        return command

    def summary(self, ctx: click.Context, name: str) -> str:
        """Return a command's summary without importing it."""
        del ctx
        return COMMANDS[name].summary


@click.group(cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(VERSION_TEXT, message="%(version)s", help="Print the version and exit.")
def cli() -> None:
    """A strongly consistent key-value store, compatible with etcd's v3 API."""
    if click.get_current_context().invoked_subcommand not in ("serve", "gateway"):
        unblock_hangup()


def main(arguments: list[str] | None = None) -> int:
    """Run the command line, and return the exit code."""
    try:
        result = cli.main(arguments, prog_name="kvstore", standalone_mode=False)
        sys.stdout.flush()
        return result if isinstance(result, int) else 0
    except click.exceptions.Abort:
        return EXIT_INTERRUPTED
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except KvstoreError as error:
        print_error(error)
        return _exit_code(error)
    except BrokenPipeError:
        # The reader has exited, as in `kvstore get | head`.
        _end_output()
        return EXIT_ERROR
    except OSError as error:
        if error.filename is None and error.errno in _WRITE_ERRORS:
            _end_output()
            print(f"error: cannot write the output: {error.strerror}", file=sys.stderr)
            return EXIT_ERROR
        # Commands report the failures that they expect. This covers the files that they do not.
        if error.filename is None and not isinstance(error, FileNotFoundError):
            raise
        print_file_error(error)
        return EXIT_ERROR


def _end_output() -> None:
    """Flush or discard the output, so that the interpreter reports no second error at exit."""
    try:
        sys.stdout.flush()
    except OSError:
        with open(os.devnull, "wb") as nowhere:
            os.dup2(nowhere.fileno(), sys.stdout.fileno())


def _exit_code(error: KvstoreError) -> int:
    if isinstance(error, ConfigError):
        return EXIT_USAGE
    if isinstance(error, UnknownOutcomeError):
        return EXIT_UNKNOWN_OUTCOME
    # The first test keeps other errors from loading the client.
    if isinstance(error, KvError) and isinstance(error, UnreachableError):
        return EXIT_UNREACHABLE
    return EXIT_ERROR
