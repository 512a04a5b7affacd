"""``kvstore gateway apply | diff | get | delete``: manage routes, consumers and issuers."""

import difflib
import sys
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

import click

from kvstore.changes.client import run_change
from kvstore.changes.consequences import KeyChanges, Reader
from kvstore.changes.consequences.gateway import route_plan
from kvstore.changes.consequences.reader import checked
from kvstore.changes.permissions import check_writable
from kvstore.changes.send import send_batch
from kvstore.cli.common.dry_run import check_message, dry_run_option
from kvstore.cli.common.escaping import write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import write_line
from kvstore.cli.common.param_types import encoded, option_group
from kvstore.cli.common.text_type import Text
from kvstore.cli.gateway.permissions import (
    irreplaceable_routes,
    read_document,
    read_documents,
    read_prefixes,
    reading,
    writing,
)
from kvstore.client import Client, KvError, Store, attributed, op
from kvstore.client.discovery.gateway_status import Gateway, gateways, wait_gateways
from kvstore.client.lowlevel import run
from kvstore.errors import ErrorKind
from kvstore.routes.parsing.document_types import READERS, key_of, name_of
from kvstore.tools.common.terminal import print_escaped
from kvstore.tools.gitops.gateway_credentials import credentials_problem
from kvstore.tools.gitops.gateway_drift import GatewaySource
from kvstore.tools.gitops.gateway_files import GatewayFiles
from kvstore.tools.gitops.source_plan import StaleSourceError
from kvstore.types import BatchRequest, ChangeRequest, Compare, NoticeKind
from kvstore.types.prefixes import GATEWAYS_TEXT, ROUTES_TEXT
from kvstore.util.quoting import counted, escape_text

SIMPLE: Final = ("simple",)

files_option: Final = click.option(
    "--file",
    "-f",
    "paths",
    type=click.Path(exists=True, path_type=Path),
    multiple=True,
    required=True,
    metavar="FILE|DIR",
    help="A document, or a directory of *.yaml, *.yml and *.json documents. Repeatable.",
)
prune_options: Final = option_group(
    click.option("--prune", is_flag=True, help="Delete the routes that have no file."),
    click.option(
        "--prefix",
        type=Text(),
        default="",
        help="With --prune, delete only routes whose names begin with this, such as 'shop.'.",
    ),
    click.option(
        "--all", "all_routes", is_flag=True, help="In place of --prefix, prune among all routes."
    ),
)
force_option: Final = click.option(
    "--force", is_flag=True, help="Make the change even if it exposes a service or denies callers."
)
wait_option: Final = click.option(
    "--wait",
    is_flag=True,
    help="Wait up to --command-timeout for the connected gateways to confirm the change.",
)


@click.command(cls=ClientCommand, forms=SIMPLE)
@files_option
@prune_options
@wait_option
@force_option
@message_option
@client_command
def apply(
    client: Client,
    paths: tuple[Path, ...],
    prefix: str,
    *,
    prune: bool,
    all_routes: bool,
    wait: bool,
    force: bool,
) -> int:
    """Validate documents and store them atomically.

    Each file defines a route named after the file, or a consumer or issuer if it is in a directory
    named consumers or issuers. Stored documents that have no file are left unchanged, except the
    routes that --prune deletes. It never deletes consumers or issuers. Without --force, files in
    Git do not undo the changes of a commit that they lack.

    For example, routes/web.yaml adds a route that forwards shop.example.com/api/cart to the service
    web as /v1/cart, with an added header:

    \b
      service: web
      host: shop.example.com
      path: /api/*
      rewrite:
        path: /v1/*
        headers: {x-site: shop}
      rate_limit: {requests: 100, per: 1m}

    Of a route's timeouts, gRPC calls ignore response and idle, and open WebSockets ignore all.
    """  # noqa: D301 - click does not wrap a paragraph that follows \b.
    store = Store(client.transport)
    documents = _desired(store, paths, prefix, prune=prune, all_routes=all_routes, force=force)
    source = GatewaySource(paths, documents)
    documents, problem = _without_others_changes(store, source, documents, force=force)
    if problem:
        raise StaleSourceError(f"nothing was written: {problem}")
    _preview(store, documents, force=force)
    with attributed(commit=source.commit):
        revisions = write(store, documents)
    return wait_until_applied(store, revisions) if wait else 0


@click.command(cls=ClientCommand, forms=SIMPLE)
@files_option
@prune_options
@client_command
def diff(
    client: Client, paths: tuple[Path, ...], prefix: str, *, prune: bool, all_routes: bool
) -> int:
    """Show what apply would change; exit with 1 on differences."""
    store = Store(client.transport)
    documents = _desired(store, paths, prefix, prune=prune, all_routes=all_routes, force=True)
    source = GatewaySource(paths, documents)
    documents, problem = _without_others_changes(store, source, documents, force=False)
    if problem:
        print(f"warning: {problem}", file=sys.stderr)
    stored = read_documents(store, documents)
    _preview(store, documents, force=True)
    changed = False
    for key, data in documents.items():
        item = stored.get(key)
        if item is not None and item.value == data:
            continue
        changed = True
        for line in difflib.unified_diff(
            _lines(item.value if item is not None else b""),
            _lines(data or b""),
            f"{name_of(key)} (stored)" if item is not None else "(not stored)",
            name_of(key) if data is not None else "(deleted)",
        ):
            print_escaped(line.removesuffix("\n"))
    return int(changed)


@click.command(cls=ClientCommand, forms=SIMPLE)
@click.argument("name", required=False)
@client_command
def get(client: Client, name: str | None) -> None:
    """Print document NAME (shop, consumers/reports), or list all."""
    store = Store(client.transport)
    if name is None:
        items = [*items for items in read_prefixes(store, READERS).values()]
        for each in items:
            print_escaped(name_of(each.key_bytes.decode(errors="replace")))
        return
    item = read_document(store, _key_of(name))
    if item is None:
        raise click.ClickException(_not_found(name))
    if sys.stdout.isatty():
        text = item.value.decode(errors="surrogateescape")
        print_escaped(text.removesuffix("\n").removesuffix("\r"))
    else:
        write_line(item.value.removesuffix(b"\n"))


@click.command(cls=ClientCommand, forms=SIMPLE)
@click.argument("names", nargs=-1, required=True)
@wait_option
@force_option
@message_option
@dry_run_option
@client_command
def delete(
    client: Client, names: tuple[str, ...], message: str, *, wait: bool, force: bool, dry_run: bool
) -> int:
    """Delete documents atomically; fail if any does not exist.

    Reports who gains or loses access. Use --dry-run to check first. Gateways end the WebSockets,
    event streams and gRPC calls that lose their access.
    """
    store = Store(client.transport)
    keys = {_key_of(name): name for name in names}
    deletions = dict.fromkeys(keys)
    if dry_run:
        _require_existing(store, keys)
        run(check_writable(store.transport.invoke, map(str.encode, keys)))
        check_message(client, [key.encode() for key in keys], message)
    _preview(store, deletions, force=force)
    if dry_run:
        print(*(f"would delete {name_of(key)}" for key in keys), sep="\n")
        return 0
    with writing(store, keys):
        done = _transact(store, [op.exists(key) for key in keys], deletions)
    if not done:
        _require_existing(store, keys)
        raise click.ClickException("the documents were modified concurrently; try again")
    for key in keys:
        print(f"{name_of(key)} deleted")
    return wait_until_applied(store, dict.fromkeys(keys, done)) if wait else 0


def _preview(store: Store, documents: Mapping[str, bytes | None], *, force: bool) -> None:
    """Print the consequences of storing or deleting documents, or raise the engine's rejection."""
    request = ChangeRequest(batch=_batch([], documents), dry_run=True, force=force)
    write_lines(*map(str, run_change(store.transport, request).notices), stream=sys.stderr)
    changes = KeyChanges.of((encoded(key), data) for key, data in documents.items())
    plan = route_plan(Reader.of(store.transport), changes)
    question = "whether this makes a service public" if changes.puts else "who loses access"
    for note in run(checked(NoticeKind.GATEWAY, question, plan, ROUTES_TEXT)):
        print(f"note: {note.text}", file=sys.stderr)


def _batch(conditions: list[Compare], documents: Mapping[str, bytes | None]) -> BatchRequest:
    writes = [op.delete(key) if it is None else op.put(key, it) for key, it in documents.items()]
    return BatchRequest(conditions, writes)


def _require_existing(store: Store, keys: Mapping[str, str]) -> None:
    missing = [name for key, name in keys.items() if read_document(store, key) is None]
    if missing:
        raise click.ClickException("; ".join(map(_not_found, missing)))


def _desired(
    store: Store, paths: Iterable[Path], prefix: str, *, prune: bool, all_routes: bool, force: bool
) -> dict[str, bytes | None]:
    """Return the files' documents by key, and None for each route that ``--prune`` deletes."""
    if (prefix or all_routes) and not prune:
        raise click.UsageError("--prefix and --all require --prune")
    if prune and bool(prefix) == all_routes:
        raise click.UsageError(
            "--prune requires either --prefix, such as --prefix shop., or --all for all routes"
        )
    if "/" in prefix:
        raise click.UsageError("--prefix is the start of the routes' names, so it has no slash")
    files = GatewayFiles(paths)
    pruned = []
    if prune:
        with reading(ROUTES_TEXT + prefix):
            items = list(store.items(ROUTES_TEXT + prefix))
        stored = [item.key_bytes.decode(errors="replace") for item in items]
        pruned = files.pruned(prefix, stored, force=force)
    for warning in files.warnings:
        print_escaped(f"warning: {warning}", is_error=True)
    return {**files.documents, **dict.fromkeys(pruned)}


def _without_others_changes(
    store: Store, source: GatewaySource, documents: Mapping[str, bytes | None], *, force: bool
) -> tuple[dict[str, bytes | None], str]:
    """Omit the routes that only root could restore, and emergency fixes, unless forced.

    Returns:
        The other documents, and why their files are out of date, if they are.
    """
    kept = {} if force else irreplaceable_routes(store, documents)
    for key, reason in kept.items():
        print_escaped(
            f"warning: not pruning {name_of(key)} without --force, because this user could not "
            f"create it again: {reason}",
            is_error=True,
        )
    stored = read_documents(store, [key for key in documents if key not in kept])
    drift = source.drift(store, stored, force=force)
    write_lines(*map(str, drift.notices), stream=sys.stderr)
    rest = {key: documents[key] for key in stored if encoded(key) not in drift.fixes}
    problem = source.problem(drift)
    if not (problem or force):
        problem = credentials_problem(stored, rest, partial(source.is_from_git, store))
    return rest, problem


def write(store: Store, documents: Mapping[str, bytes | None]) -> dict[str, int]:
    """Store or delete documents in one transaction and print the outcome for each.

    Returns:
        The revision at which each key got its current value.
    """
    while True:
        stored = read_documents(store, documents)
        unchanged = {
            key: item.revision
            for key, item in stored.items()
            if item is not None and item.value == documents[key]
        }
        # Guard against concurrent writers, so that the printed outcomes are accurate.
        conditions = [
            op.missing(key) if item is None else op.at_revision(key, item.revision)
            for key, item in stored.items()
            if key not in unchanged
        ]
        changed = {key: data for key, data in documents.items() if key not in unchanged}
        with writing(store, changed):
            revision = _transact(store, conditions, changed)
        if revision:
            break
    for key, item in stored.items():
        if documents[key] is None:
            outcome = "deleted"
        else:
            outcome = "unchanged" if key in unchanged else "created" if item is None else "changed"
        print_escaped(f"{name_of(key)} {outcome}")
    return {key: unchanged.get(key, revision) for key in documents}


def _transact(
    store: Store, conditions: list[Compare], documents: Mapping[str, bytes | None]
) -> int:
    """Make a change that was previewed, and return its revision, or 0 if a condition failed."""
    try:
        done = run(send_batch(store.transport.invoke, _batch(conditions, documents)))
    except KvError as error:
        if not ErrorKind.TOO_MANY_OPS.matches(error):
            raise
        raise click.ClickException(
            f"{len(documents)} documents exceed the transaction limit (the nodes' --max-txn-ops); "
            "split them into smaller batches"
        ) from error
    assert done.header is not None, "response has no header"
    return done.header.revision if done.succeeded else 0


def wait_until_applied(store: Store, revisions: Mapping[str, int]) -> int:
    """Wait for the listed gateways to confirm the given revisions, and return the exit code.

    A gateway that loses the store keeps serving, but its record expires, so the list may be
    incomplete.
    """
    transport = store.transport
    with reading(f"{GATEWAYS_TEXT}, which --wait needs"):
        running, _ = run(gateways(transport))
    if not running:
        print("no gateways are running, or none is connected to the store", file=sys.stderr)
        return 0
    seen = {each.name: each for each in running}

    def has_confirmed(process: Gateway) -> bool:
        seen[process.name] = process
        return all(process.has_applied(*each) for each in revisions.items())

    deadline = transport.clock() + current_options().command_timeout
    behind = run(wait_gateways(transport, has_confirmed, deadline))
    pending = [each for each in list(seen.values()) if not has_confirmed(each)]
    # A process that left while another of its gateway confirmed was a replaced worker.
    responsive = {each.gateway for each in seen.values() if each not in pending}
    gone = [each for each in pending if str(each) not in behind and each.gateway not in responsive]
    late = {each.gateway for each in pending if str(each) in behind}
    if confirmed := _names(each for each in seen.values() if each.gateway in responsive - late):
        print(
            f"confirmed by {counted(len(confirmed), 'gateway')}: {', '.join(confirmed)}; a gateway "
            "that has lost the store is not listed, and keeps its old configuration",
            file=sys.stderr,
        )
    if gone:
        print(
            f"stored, but not confirmed by: {', '.join(_names(gone))}; a gateway that leaves the "
            "list has stopped, or has lost the store and keeps its old configuration",
            file=sys.stderr,
        )
    if behind:
        print_escaped(f"stored, but not yet in effect on: {', '.join(behind)}", is_error=True)
    return int(bool(gone or behind))


def _names(processes: Iterable[Gateway]) -> list[str]:
    """Name the gateways of some processes, each with its address."""
    names = {f"{it.gateway} ({it.address})" if it.address else it.gateway for it in processes}
    return sorted(map(escape_text, names))


def _lines(data: bytes) -> list[str]:
    text = data.decode(errors="replace")
    return [f"{line}\n" for line in text.splitlines()]


def _key_of(name: str) -> str:
    try:
        return key_of(name)
    except ValueError as error:
        raise click.UsageError(str(error)) from error


def _not_found(name: str) -> str:
    return f"document {name} not found; run 'kvstore gateway get' to list documents"
