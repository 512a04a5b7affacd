"""The options and checks shared by ``diff`` and ``apply``."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click
from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.plan import Plan
from kvstore.cli.common.escaping import escape_bytes
from kvstore.cli.common.output_json import named
from kvstore.cli.common.param_types import encoded, with_options
from kvstore.documents.parsing.reader import FORMATS
from kvstore.documents.planning.source import SourceKeys
from kvstore.tools.common.retry import print_status
from kvstore.tools.gitops.sources import ReadOptions, read_keys
from kvstore.util.quoting import some_of

keys_only_option: Final = click.option(
    "--keys-only", is_flag=True, help="Show keys but not their values, which may be secret."
)
force_option: Final = click.option(
    "--force",
    is_flag=True,
    help="Overwrite changes that DIR has not seen, accept breaking a reader or exposing a "
    "service, and record missing types and order.",
)
no_types_option: Final = click.option(
    "--no-types", is_flag=True, help="Store only text, and remove the types that the keys have."
)


def source_options[F: Callable[..., Any]](command: F, *, required: bool = True) -> F:
    """Add the ``DIR`` argument and the options that ``read_source`` uses."""
    metavar, path = "DIR" if required else "[DIR]", click.Path(path_type=Path)
    options = [
        click.argument("location", metavar=metavar, type=path, required=required),
        click.option("--prefix", help="Target prefix.  [default: the one that DIR names]"),
        click.option(
            "--all",
            "all_keys",
            is_flag=True,
            help="In place of --prefix, DIR describes all keys in the store.",
        ),
        click.option(
            "--format",
            "file_format",
            type=click.Choice(FORMATS),
            help="The format, if DIR is a single file.  [default: by file extension]",
        ),
        click.option(
            "--profile", default="", help="The Spring profile, if the file has several documents."
        ),
        click.option(
            "--encoding",
            default="",
            help="The encoding of a single file, such as iso-8859-1.  [default: utf-8]",
        ),
        click.option(
            "--branch",
            default="",
            help="Read DIR from this Git branch or commit, such as origin/main.",
        ),
    ]
    return with_options(command, options)


def read_options(options: Mapping[str, Any]) -> ReadOptions:
    """Return the values of the options that say how to read a source, such as ``--format``."""
    prefix = None if options["prefix"] is None else encoded(options["prefix"])
    return ReadOptions(
        prefix,
        options["file_format"] or "",
        options["profile"],
        options["all_keys"],
        options["encoding"],
    )


def read_source(location: Path, options: Mapping[str, Any]) -> SourceKeys:
    """Read the keys that a command's ``source_options`` select."""
    return read_keys(location, options["branch"], read_options(options))


def change_settings(
    options: Mapping[str, Any], keys: t.KeysSource | None = None
) -> t.ChangeRequest:
    """Return the options that control a plan, such as ``--prune`` and ``--force``, as a request."""
    keys = replace(keys or t.KeysSource(), types="none" if options["no_types"] else "")
    return t.ChangeRequest(
        keys=keys,
        prune=options["prune"],
        all_keys=options["all_keys"],
        force=options.get("force", False),
        unmask=options.get("unmask", False),
    )


def show_notices(plan: Plan, location: Path) -> None:
    """Print a plan's warnings, and the keys that it keeps, to standard error."""
    for notice in plan.notices:
        print_status(str(notice))
    if plan.kept_keys:
        names = some_of([escape_bytes(change.key) for change in plan.kept_keys])
        print_status(f"keeping keys that are not in {location}: {names} (--prune deletes them)")


def kept_fixes(keys: Sequence[bytes]) -> dict[str, Any]:
    """Return the JSON field that lists the emergency fixes that a plan keeps, if there are any."""
    fixes = [named("key", key) for key in keys]
    return {"kept_fixes": fixes} if fixes else {}


def print_warning(text: str) -> None:
    """Print a warning to standard error."""
    print_status(f"warning: {text}")
