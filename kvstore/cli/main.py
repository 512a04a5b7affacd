"""The ``kvstore`` command, which dispatches to subcommands and maps errors to exit codes.

Subcommands are imported on demand, so that ``kvstore get`` does not wait for the server's modules.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Iterable, Mapping
from typing import Final

import click

from kvstore.cli.common import pflag
from kvstore.errors import ConfigError, KvError, KvstoreError, UnknownOutcomeError
from kvstore.shared.runtime.hangup import unblock_hangup
from kvstore.version import KVSTORE_VERSION, VERSION

VERSION_TEXT: Final = f"kvstore {KVSTORE_VERSION}, etcd API {VERSION}"
"""The kvstore version and the etcd API version that it implements."""

EXIT_ERROR: Final = 1
EXIT_USAGE: Final = 2
EXIT_UNKNOWN_OUTCOME: Final = 3
EXIT_UNREACHABLE: Final = 4
EXIT_INTERRUPTED: Final = 130

SECTIONS: Final = {
    "Servers": {
        "init": "kvstore.cli.init.commands:init",
        "serve": "kvstore.cli.serve.serve:serve",
        "cluster": "kvstore.cli.serve.cluster:cluster",
    },
    "Keys": {
        "put": "kvstore.cli.rollout.single_key:put",
        "get": "kvstore.cli.keys.kv:get",
        "del": "kvstore.cli.keys.kv:delete",
        "txn": "kvstore.cli.keys.txn:txn",
        "watch": "kvstore.cli.keys.watch:watch",
        "tree": "kvstore.cli.keys.tree:tree",
        "search": "kvstore.cli.keys.search:search",
        "edit": "kvstore.cli.rollout.edit:edit",
        "history": "kvstore.cli.keys.history:history",
        "revert": "kvstore.cli.revert:revert",
    },
    "Keys as files": {
        "export": "kvstore.cli.gitops.export:export",
        "diff": "kvstore.cli.gitops.diff:diff",
        "apply": "kvstore.cli.gitops.apply:apply",
    },
    "Configuration": {
        "policy": "kvstore.cli.policy:policy",
        "run": "kvstore.cli.programs.run:run",
        "render": "kvstore.cli.programs.render:render",
        "rollout": "kvstore.cli.rollout.command:rollout",
    },
    "Coordination": {
        "lease": "kvstore.cli.keys.lease:lease",
        "lock": "kvstore.cli.keys.lock:lock",
        "elect": "kvstore.cli.keys.lock:elect",
    },
    "Services": {
        "service": "kvstore.cli.services.service:service",
        "gateway": "kvstore.cli.gateway.commands:gateway",
        "agent": "kvstore.cli.services.agent:agent",
    },
    "Access control": {
        "auth": "kvstore.cli.auth.auth:auth",
        "user": "kvstore.cli.auth.auth:user",
        "role": "kvstore.cli.auth.roles:role",
        "token": "kvstore.cli.auth.tokens:token",
        "issuer": "kvstore.cli.auth.issuers:issuer",
    },
    "Monitoring": {
        "doctor": "kvstore.cli.admin.doctor:doctor",
        "top": "kvstore.cli.admin.top:top",
        "status": "kvstore.cli.admin.endpoint:status",
        "endpoint": "kvstore.cli.admin.endpoint:endpoint",
    },
    "Cluster maintenance": {
        "member": "kvstore.cli.admin.members:member",
        "move-leader": "kvstore.cli.admin.maintenance:move_leader",
        "alarm": "kvstore.cli.admin.alarm:alarm",
        "compaction": "kvstore.cli.admin.maintenance:compaction",
        "defrag": "kvstore.cli.admin.maintenance:defrag",
        "repair-times": "kvstore.cli.admin.maintenance:repair_times",
        "upgrade": "kvstore.cli.admin.upgrade:upgrade",
        "downgrade": "kvstore.cli.admin.maintenance:downgrade",
    },
    "Backup and migration": {
        "snapshot": "kvstore.cli.backup.snapshot:snapshot",
        "backup": "kvstore.cli.backup.backup:backup",
        "recover": "kvstore.cli.backup.recover:recover",
        "import": "kvstore.cli.migrate.import_:import_",
        "make-mirror": "kvstore.cli.migrate.make_mirror:make_mirror",
    },
    "Other commands": {
        "version": "kvstore.cli.version:version",
        "options": "kvstore.cli.version:options",
        "completion": "kvstore.cli.completion.command:completion",
        "help": "kvstore.cli.version:help_",
    },
}
"""The import path of each command, under its heading in ``--help``."""

COMMANDS: Final = {name: path for section in SECTIONS.values() for name, path in section.items()}

HIDDEN: Final = {"__complete": "kvstore.cli.completion.command:complete"}
"""Commands that only the completion scripts call."""

ALTERNATIVES: Final = {
    "check": "use 'etcdctl check perf' or 'etcdctl check datascale', which work with kvstore; "
    "'kvstore endpoint health --cluster' checks that all members respond",
    **dict.fromkeys(
        ("ls", "list"),
        "use 'kvstore tree [PREFIX]', or 'kvstore get PREFIX --prefix --keys-only' in scripts",
    ),
}
"""Alternatives to the commands of etcdctl and similar programs that kvstore lacks."""

EPILOG: Final = (
    "Exit codes: 0 success, 1 error, 2 invalid usage, 3 the outcome of a write is unknown, "
    "4 no endpoint is reachable, 5 (serve) the node was removed from its cluster."
)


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

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a command."""
        del ctx
        target = (COMMANDS | HIDDEN).get(cmd_name)
        if target is None:
            return None
        module, _, attribute = target.partition(":")
        command = getattr(importlib.import_module(module), attribute)
        assert isinstance(command, click.Command), f"{target} is not a command"
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find a command, or suggest an alternative to one that kvstore lacks."""
        if args[0] in ALTERNATIVES:
            ctx.fail(f"No such command {args[0]!r}: {ALTERNATIVES[args[0]]}.")
        return super().resolve_command(ctx, args)


@click.group(cls=LazyGroup, epilog=EPILOG, context_settings={"help_option_names": ["-h", "--help"]})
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
        from kvstore.tools.common.hints import print_error

        print_error(error)
        return _exit_code(error)
    except BrokenPipeError:
        # The reader has exited, as in `kvstore get | head`. Redirect stdout, or the interpreter
        # reports another error when it flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_ERROR


def _exit_code(error: KvstoreError) -> int:
    if isinstance(error, ConfigError):
        return EXIT_USAGE
    if isinstance(error, UnknownOutcomeError):
        return EXIT_UNKNOWN_OUTCOME
    if isinstance(error, KvError):
        from kvstore.client import UnreachableError

        if isinstance(error, UnreachableError):
            return EXIT_UNREACHABLE
    return EXIT_ERROR
