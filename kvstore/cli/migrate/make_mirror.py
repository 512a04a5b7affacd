"""The ``kvstore make-mirror`` command."""

import threading
from collections import Counter
from typing import Any, Final

import click

from kvstore.changes.permissions import check_deletable
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.escaping import write_lines
from kvstore.cli.common.global_options import FORMS, ClientCommand, client_command
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import counted
from kvstore.cli.common.param_types import encoded
from kvstore.cli.common.termination import terminable
from kvstore.cli.migrate.remote_options import connect_remote, describe_not_copied, remote_options
from kvstore.client import Client, WatchCanceledError, prefix_end
from kvstore.client.lowlevel import run
from kvstore.client.neighbors import check_neighbors
from kvstore.documents.keys import completed_prefix
from kvstore.errors import KvError
from kvstore.tools.common.retry import print_status
from kvstore.tools.gitops.undo import undo_advice
from kvstore.tools.migration.mirror_position import PositionFile
from kvstore.tools.migration.mirror_run import PositionCompactedError, run_mirror
from kvstore.tools.migration.replicator import (
    BUMP_MARGIN,
    ClusterMirror,
    SourcePrefix,
    compare_keys,
)
from kvstore.types import DeleteRangeRequest, PrefixStateRequest, calls
from kvstore.types.prefixes import check_all_keys
lazy from kvstore.shared.runtime.pinned_modules import pin_client_modules

REPORT_SECONDS: Final = 30.0


@click.command("make-mirror", cls=ClientCommand, forms=FORMS)
@click.argument("destination")
@click.option("--prefix", default="", help="Mirror only the keys with this prefix.")
@click.option("--dest-prefix", default="", help="Prefix at the destination. [default: --prefix]")
@click.option("--no-dest-prefix", is_flag=True, help="Strip the prefix at the destination.")
@click.option(
    "--rev",
    "revision",
    type=click.IntRange(min=0),
    default=0,
    help="Skip the initial copy, and mirror changes from this revision onward.",
)
@click.option(
    "--prune",
    is_flag=True,
    help="Copy all keys, and delete the destination's other keys under the prefix.",
)
@click.option("--all", "all_keys", is_flag=True, help="Let --prune use an empty prefix.")
@click.option("--force", is_flag=True, help="Let --prune use a prefix that has neighbors.")
@click.option(
    "--max-txn-ops",
    type=click.IntRange(min=1),
    default=128,
    show_default=True,
    help="Maximum changes per transaction. The destination has its own limit.",
)
@remote_options("dest")
@message_option
@dry_run_option
@client_command
def make_mirror(client: Client, destination: str, *, dry_run: bool, **options: Any) -> None:
    """Continuously mirror keys to another cluster.

    Copies all keys to DESTINATION, then follows every change until you press Ctrl-C. Either side
    may be etcd. Prints the number of changes copied every 30 seconds. The command saves its
    position, so running it again also mirrors the changes that it missed.
    """
    pin_client_modules()
    if dry_run and options["revision"]:
        raise click.UsageError("--dry-run previews the initial copy, which --rev skips")
    if options["prune"] and options["revision"]:
        raise click.UsageError("--prune belongs to the initial copy, which --rev skips")
    if options["no_dest_prefix"] and options["dest_prefix"]:
        raise click.UsageError("--dest-prefix and --no-dest-prefix are mutually exclusive")
    prefix = encoded(options["prefix"])
    new_prefix = encoded(options["dest_prefix"]) or (b"" if options["no_dest_prefix"] else prefix)
    if options["prune"] or options["all_keys"]:
        try:
            # An unset variable on either side changes which keys are deleted.
            check_all_keys(prefix and new_prefix, all_keys=options["all_keys"], spelling="--all")
        except KvError as error:
            raise click.UsageError(error.message) from None
    with connect_remote("dest", destination, options) as other:
        source_id, destination_id = _cluster_id(client), _cluster_id(other)
        if source_id == destination_id:
            _check_no_overlap(prefix, new_prefix, prune=options["prune"])
        if options["prune"] and not options["force"]:
            _check_no_neighbors(client, other, prefix, new_prefix)
        if _may_have_hints(client, prefix):
            print_status(
                "warning: the types and order of imported files are not copied, so the "
                "destination's documents have strings; copy them with 'kvstore export' and "
                "'kvstore apply'"
            )
        if dry_run:
            preview_mirror(client, other, prefix, new_prefix, prune=options["prune"])
            return
        print_status(f"not copied: {describe_not_copied(client, leases=True)}")
        undo = undo_advice(other, new_prefix, names_cluster=True, is_literal=True)
        print_status(f"at the destination, {undo}")
        mirror = ClusterMirror(
            client, other, prefix, new_prefix, options["max_txn_ops"], print_status
        )
        print_status(switch_advice(mirror.source.revision()))
        urls = [endpoint.url for endpoint in client.transport.endpoints]
        file = PositionFile(source_id, sorted(urls), destination_id, (prefix, new_prefix))
        _run(mirror, file, options["revision"], prune=options["prune"])


def switch_advice(source_revision: int) -> str:
    """Explain how to move clients to the destination without lowering their revision."""
    return (
        f"The destination counts its own revisions (the source is at {source_revision}). Clients "
        "that resume a watch there, such as Kubernetes controllers, silently miss changes. Before "
        "you switch them, stop the writers and this command, and bump the destination's revision:\n"
        "  etcdctl snapshot save mirror.db\n"
        f"  etcdutl snapshot restore mirror.db --bump-revision={source_revision + BUMP_MARGIN} "
        "--mark-compacted --data-dir=NEW_DIR\n"
        "Save once, from the destination. Restore on each member, with its --name, "
        "--initial-cluster and --initial-advertise-peer-urls, and restart it on NEW_DIR. If the "
        "destination is kvstore, 'kvstore snapshot' takes the same arguments.\n"
        "Leases are lost: their keys never expire at the destination, so delete locks and "
        "registrations there (see docs/guides/migrating.md)."
    )


def _may_have_hints(source: Client, prefix: bytes) -> bool:
    """Return whether a key has a hint, or there are too many keys to tell."""
    try:
        page = source.call(calls.PREFIX_STATE, PrefixStateRequest(prefix))
    except KvError:
        # etcd has no hints, and the copy reports any other failure.
        return False
    return bool(page.next_key) or any(each.past and each.past.hint for each in page.keys)


def _cluster_id(client: Client) -> int:
    header = client.status().header
    return header.cluster_id if header is not None else 0


def _check_no_overlap(prefix: bytes, new_prefix: bytes, *, prune: bool) -> None:
    """Reject a mirror within one cluster that would copy its own writes, or delete its source."""
    if new_prefix.startswith(prefix):
        raise click.UsageError(
            "source and destination are the same cluster, so the mirror would loop: "
            "choose a --dest-prefix outside --prefix"
        )
    if prune and prefix.startswith(new_prefix):
        raise click.UsageError(
            "source and destination are the same cluster, so --prune would delete the source's "
            "keys: choose a --dest-prefix that does not contain --prefix"
        )


def _check_no_neighbors(
    source: Client, destination: Client, prefix: bytes, new_prefix: bytes
) -> None:
    """Reject a prune that covers the neighbors of a folder, even of one that the copy creates."""
    is_folder = not SourcePrefix(source, completed_prefix(prefix), print_status).is_empty()
    keys = DeleteRangeRequest(new_prefix, prefix_end(new_prefix))
    run(check_neighbors(destination.transport.invoke, keys, force="--force", is_folder=is_folder))


def preview_mirror(
    source: Client, destination: Client, prefix: bytes, new_prefix: bytes, *, prune: bool = False
) -> None:
    """Print how many keys would be copied, overwritten and deleted."""
    written = DeleteRangeRequest(new_prefix or b"\0", prefix_end(new_prefix))
    run(check_deletable(destination.transport.invoke, [written]))
    one = SourcePrefix(source, prefix, print_status)
    other = SourcePrefix(destination, new_prefix, print_status)
    counts = Counter(sides for _, sides in compare_keys(one, other))
    existing = counts[0, 1]
    write_lines(
        f"would copy {counted(counts[0,] + existing, 'key')}, of which {existing:,} already exist",
        f"would {'delete' if prune else 'keep'} {counts[1,]:,} other keys at the destination, then "
        "follow changes",
    )


def _run(mirror: ClusterMirror, file: PositionFile, revision: int, *, prune: bool) -> None:
    stopped = threading.Event()

    def report() -> None:
        while not stopped.wait(REPORT_SECONDS):
            print(mirror.total, flush=True)
            if error := mirror.source.error:
                print_status(f"still not following the source: {error.message}")

    threading.Thread(target=report, name="report", daemon=True).start()
    try:
        with terminable():
            run_mirror(mirror, file, revision, prune=prune)
    except WatchCanceledError as error:
        if error.compact_revision:
            mirror.next_revision = 0
            raise PositionCompactedError from error
        raise
    finally:
        stopped.set()
        if mirror.next_revision:
            print_status(
                "before clients switch, follow the --bump-revision steps printed at the start"
            )
            print_status(
                f"copied all changes before revision {mirror.next_revision}; "
                f"resume with --rev={mirror.next_revision}"
            )
