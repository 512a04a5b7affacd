"""The ``kvstore export`` command."""

import os
import sys
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from kvstore.changes.policies import Policies
from kvstore.cli.backup.source import BackupSource, backup_options
from kvstore.cli.common.consequences import print_warnings, warn_about_rollouts
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.escaping import escape_bytes, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command
from kvstore.cli.common.output import counted
from kvstore.cli.common.param_types import encoded, reveal_option
from kvstore.cli.common.time_options import point_of, revision_option
from kvstore.client import Client, Store
from kvstore.client.lowlevel import run
from kvstore.documents.file_names import printable
from kvstore.documents.keys import completed_prefix
from kvstore.documents.parsing.key_file import Document, write_document
from kvstore.documents.planning.listing import Listing
from kvstore.documents.type_markers import is_marker
from kvstore.tools.common.retry import print_status
from kvstore.tools.gitops.baseline import (
    baseline_of,
    new_stamp,
    read_baseline,
    read_header,
    write_baseline,
)
from kvstore.tools.gitops.document_file import document_file
from kvstore.tools.gitops.drift import versions_of
from kvstore.tools.gitops.edits import EditFinder
from kvstore.tools.gitops.export import ExportResult, export_document, export_files, export_yaml
from kvstore.tools.gitops.export_plan import with_masks
from kvstore.tools.gitops.past import read_listing
from kvstore.types import KeyVersion, is_secret_value
from kvstore.util.quoting import some_of

FILES: Final = "files"
YAML: Final = "yaml"
DOCUMENT: Final = "document"
STANDARD_OUTPUT: Final = Path("-")
YAML_SUFFIXES: Final = (".yaml", ".yml")


class _Keys(NamedTuple):
    """The keys to export. Their names exclude the prefix.

    Attributes:
        total: How many of them hold a value.
        protected: The names that have a secret policy.
        secrets: The names whose values are masked.
        is_current: Whether they are the latest state of the store.
        has_history: Whether they come from the store, and not from a backup.
    """

    listing: Listing
    policies: Policies
    document: Document
    total: int
    protected: set[bytes]
    secrets: set[bytes]
    is_current: bool
    has_history: bool


@click.command(cls=ClientCommand, forms=("simple",))
@click.argument("prefix")
@click.argument("location", metavar="DIR", type=click.Path(path_type=Path))
@click.option(
    "--format",
    "form",
    type=click.Choice([FILES, YAML, DOCUMENT]),
    help="One file per key, one YAML file of strings, or an ordinary YAML document with types.  "
    "[default: yaml if DIR is - or ends in .yaml or .yml]",
)
@click.option("--prune", is_flag=True, help="Remove files whose keys are no longer in the store.")
@click.option("--yes", "-y", is_flag=True, help="Remove or replace files without confirmation.")
@click.option("--force", is_flag=True, help="Overwrite edits that have not been applied.")
@click.option(
    "--exact",
    is_flag=True,
    help="Use files byte for byte, including trailing newlines. The setting is saved in DIR.",
)
@revision_option
@backup_options
@reveal_option
@dry_run_option
@client_command
def export(
    client: Client, prefix: str, location: Path, backup: BackupSource | None, **options: Any
) -> None:
    """Export the keys under a prefix to a folder or YAML file.

    All keys are read at one revision. Use 'kvstore diff DIR' and 'kvstore apply DIR' to bring your
    edits back. Secrets and private keys are masked, unless DIR already has them.
    Edits in DIR that have not been applied are kept.
    --time and --revision also work after compaction if a policy keeps the history.
    --from-backup needs no cluster. If DIR is -, the file is written to standard output.
    """
    form = _chosen_format(options["form"], location, exact=options["exact"])
    start = completed_prefix(encoded(prefix)) if form == DOCUMENT else encoded(prefix)
    store = Store(client.transport)
    keys = _read(store, start, backup, options)
    values = keys.document.values
    if options["prune"] and not values:
        raise click.ClickException(
            f"no key begins with {escape_bytes(start)!r}, so --prune would remove every file: "
            f"delete {location} yourself if that is intended"
        )
    if location == STANDARD_OUTPUT:
        _print(store, keys, form, reveal=options["reveal"])
    else:
        try:
            result = _save(store, keys, location, form, options)
        except OSError as error:
            name = printable(os.fsdecode(error.filename2 or error.filename or location))
            raise click.ClickException(f"{name}: {error.strerror}") from error
        _report_result(result, keys.total, keys.listing.revision, dry_run=options["dry_run"])
    _report_omissions(start, values, keys.secrets)


def _read(
    store: Store, start: bytes, backup: BackupSource | None, options: Mapping[str, Any]
) -> _Keys:
    """Read the keys from the store or a backup, and print the warnings about them."""
    at = point_of(options["revision"], options["moment"])
    if backup is None:
        listing = read_listing(store, start, at)
        policies = run(Policies.read(store.transport.invoke, start))
    elif at:
        raise click.UsageError("--from-backup cannot be combined with --revision or --time")
    else:
        listing, policies = backup.read(start)
    print_warnings(list(listing.warnings))
    if is_current := backup is None and not at:
        warn_about_rollouts(store.transport, start)
    values = {key[len(start) :]: item.value for key, item in listing.items.items()}
    hints = {key[len(start) :]: hint for key, hint in listing.hints.items() if hint}
    names = [name for name, value in values.items() if not is_marker(name, value)]
    secrets = {name for name in names if is_secret_value(policies, start + name, values[name])}
    return _Keys(
        listing,
        policies,
        Document(start, values, is_exact=options["exact"], hints=hints),
        total=len(names),
        protected={name for name in names if policies.is_secret(start + name)},
        secrets=set() if options["reveal"] else secrets,
        is_current=is_current,
        has_history=backup is None,
    )


def _print(store: Store, keys: _Keys, form: str, *, reveal: bool) -> None:
    """Write one file to standard output."""
    if form == DOCUMENT:
        text = _document_text(keys, reveal=reveal)
    else:
        text = write_document(with_masks(keys.document, keys.secrets, {}))
    # A file that is stored whole is printed as it is, and may not allow comments.
    if keys.is_current and text != keys.document.values.get(b""):
        document, revision = keys.document, keys.listing.revision
        text += new_stamp(store, document.prefix, revision, document.values).comment()
    sys.stdout.buffer.write(text)


def _save(
    store: Store, keys: _Keys, location: Path, form: str, options: Mapping[str, Any]
) -> ExportResult:
    """Write the files, and record the versions that they have seen."""
    start, listing, previous = keys.document.prefix, keys.listing, read_baseline(location)
    history = partial(versions_of, store) if keys.has_history else _no_versions
    find_edits = (
        _no_edits if options["force"] else EditFinder(location, start, listing, previous, history)
    )
    prune, dry_run = options["prune"], options["dry_run"]
    if form == DOCUMENT:
        result = export_document(
            location,
            start,
            _document_text(keys, reveal=options["reveal"]),
            find_edits,
            replace=options["yes"] or options["force"],
            dry_run=dry_run,
            has_secret=options["reveal"] and bool(keys.protected),
        )
    else:
        confirm = _confirm_removal if prune and not options["yes"] else None
        write = export_yaml if form == YAML else partial(export_files, confirm=confirm)
        result = write(
            location,
            keys.document,
            find_edits,
            prune=prune,
            dry_run=dry_run,
            secrets=keys.secrets,
            protected=keys.protected,
        )
    if not dry_run:
        # An export of the past is meant to undo later changes.
        baseline = None
        if keys.is_current:
            cluster_id = read_header(store, start).cluster_id
            baseline = baseline_of(cluster_id, start, listing, result.values, result.left, previous)
        write_baseline(location, baseline)
    return result


def _no_versions(*_: object) -> list[KeyVersion]:
    return []


def _no_edits(_: object) -> list[bytes]:
    return []


def _document_text(keys: _Keys, *, reveal: bool) -> bytes:
    text, warnings = document_file(keys.document.prefix, keys.listing, keys.policies, reveal=reveal)
    print_warnings(warnings)
    return text


def _report_result(result: ExportResult, count: int, revision: int, *, dry_run: bool) -> None:
    for path in result.ignored:
        print_status(f"warning: Git ignores {path}, so apply skips it: add it with 'git add -f'")
    note = "dry run: " if dry_run else ""
    print(f"{counted(count, 'key')} at revision {revision}: {note}{result.summary}")
    if dry_run:
        write_lines(*(f"would remove {name}" for name in result.removed))
    if result.edits:
        names = some_of(list(map(escape_bytes, result.edits)))
        print_status(f"kept edits that were not applied: {names} (--force overwrites them)")
    if result.kept:
        print_status(f"kept: {some_of(result.kept)} ({result.hint})")


def _report_omissions(start: bytes, values: Collection[bytes], secrets: Collection[bytes]) -> None:
    """Report masked secrets, and a prefix that matches nothing or lacks its trailing slash."""
    if secrets:
        print_status(f"{counted(len(secrets), 'secret value')} not exported; --reveal exports them")
    prefix = escape_bytes(start)
    if not values:
        print_status(f"no key begins with {escape_bytes(start)!r}")
    elif start[-1:] not in (b"", b"/") and all(not key or key.startswith(b"/") for key in values):
        print_status(
            f"file names begin with %2F because {prefix!r} has no trailing slash: try '{prefix}/'"
        )


def _chosen_format(form: str | None, location: Path, *, exact: bool) -> str:
    is_printed = location == STANDARD_OUTPUT
    if is_printed and form == FILES:
        raise click.UsageError("standard output holds one file: use --format yaml or document")
    if exact and (is_printed or form == DOCUMENT):
        raise click.UsageError("--exact applies only to a folder")
    is_file = is_printed or (location.suffix in YAML_SUFFIXES and not location.is_dir())
    return form or (YAML if is_file else FILES)


def _confirm_removal(removed: Sequence[str]) -> None:
    """Prompt before removing files, which may not be keys and may exist nowhere else.

    Raises:
        click.ClickException: The user declined, or there is no terminal.
    """
    if not removed:
        return
    print_status(f"not in the store: {some_of(removed)}")
    if not sys.stdin.isatty():
        raise click.UsageError("cannot prompt without a terminal: pass --yes to remove them")
    if not click.confirm(f"remove {counted(len(removed), 'file')}?", err=True):
        raise click.ClickException("nothing was written")
