"""The ``kvstore import`` command."""

import contextvars
import threading
import time
from typing import Any, Final

import click

from kvstore.changes.permissions import check_deletable
from kvstore.cli.backup.restore import member_options, restore_member
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.escaping import escape_bytes, write_lines
from kvstore.cli.common.global_options import FORMS, ClientCommand, connect, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import counted
from kvstore.cli.common.termination import terminable
from kvstore.cli.migrate.remote_options import connect_remote, describe_not_copied, remote_options
from kvstore.client import Client
from kvstore.client.lowlevel import run
from kvstore.errors import KvError
from kvstore.tools.common.retry import print_status
from kvstore.tools.gitops.undo import undo_advice
from kvstore.tools.migration.conflict_watch import IMPORT_KEYS, PROGRESS_KEY, ClientWrites
from kvstore.tools.migration.import_leases import ImportedLeases
from kvstore.tools.migration.import_writes import ImportWriter
from kvstore.tools.migration.live_import import LiveImport
from kvstore.tools.migration.replicator import BUMP_MARGIN, SourcePrefix, compare_keys
from kvstore.types import OPEN_END, DeleteRangeRequest
lazy from kvstore.member.etcd_import.etcd import EtcdReader

REPORT_SECONDS: Final = 5.0
_POLL_SECONDS: Final = 0.05


@click.command("import", cls=ClientCommand, forms=FORMS)
@click.argument("file", required=False, type=click.Path())
@member_options(bump_revision=0)
@click.option("--from", "source", metavar="URL,…", help="Import from a running etcd, not a file.")
@click.option(
    "--rev",
    "revision",
    type=click.IntRange(min=0),
    default=0,
    help="With --from, the first revision missing from a cluster that was created from FILE.",
)
@remote_options("from")
@message_option
@dry_run_option
def import_(
    file: str | None,
    source: str | None,
    revision: int,
    message: str,
    *,
    dry_run: bool,
    **options: Any,
) -> None:
    """Import data from an etcd snapshot or a running etcd.

    FILE is the output of 'etcdctl snapshot save', or member/snap/db of a stopped etcd. It is not
    modified. The command creates a member's data directory with all keys and their history, leases,
    users and roles. Run it for each member of the new cluster, with the same file and flags except
    for the name, directory and URLs. Then start all members.

    With --from, the command copies the keys and leases of a running etcd to the cluster at
    --endpoints, then follows every change until you press Ctrl-C. Run it again to resume.
    """
    source_options = {name: options.pop(name) for name in list(options) if name.startswith("from_")}
    if (file is None) is (source is None):
        raise click.UsageError("pass either a FILE or --from")
    if file is not None and (dry_run or message):
        raise click.UsageError(f"--{'dry-run' if dry_run else 'message'} requires --from")
    if source is None:
        assert file is not None, "checked above"
        _import_file(file, options)
        return
    for name, value in options.items():
        if value:
            raise click.UsageError(f"--{name.replace('_', '-')} cannot be combined with --from")
    with (
        connect(current_options()) as destination,
        connect_remote("from", source, source_options) as etcd,
    ):
        _import_live(etcd, destination, revision, dry_run=dry_run)


def _import_file(file: str, flags: dict[str, Any]) -> None:
    if "://" in file:
        raise click.UsageError(
            "FILE must be a local path: download the snapshot, or use --from for a running etcd"
        )
    reader = EtcdReader()
    restored = restore_member(file, reader, **flags)
    for note in reader.notes:
        print_status(f"{file}: {note}")
    if not flags["bump_revision"]:
        print_status(
            f"if clients have seen revisions after {restored.revision} and you do not import those "
            f"changes, import again with --bump-revision={BUMP_MARGIN} --mark-compacted: a lower "
            "revision freezes clients such as Kubernetes controllers"
        )
    missing = restored.revision - flags["bump_revision"] + 1
    print_status(
        "if etcd is still receiving writes, import them once the new cluster is running: "
        f"kvstore import --from=ETCD --rev={missing}"
    )


def _import_live(etcd: Client, destination: Client, revision: int, *, dry_run: bool) -> None:
    ids = [header.cluster_id for side in (etcd, destination) if (header := side.status().header)]
    if ids[0] == ids[-1]:
        raise click.UsageError("--from and --endpoints are the same cluster")
    leases = ImportedLeases(etcd, destination, print_status)
    source = SourcePrefix(etcd, b"", print_status)
    target = SourcePrefix(destination, b"", print_status, side="destination")
    clients = ClientWrites(target, print_status)
    writer = ImportWriter(destination, clients, leases, print_status, time.sleep)
    live = LiveImport(source, writer, print_status)
    # Pins the source's cluster ID for a resumed import, too.
    source.revision()
    live.begin(f"{ids[0]:x}", revision)
    if dry_run:
        run(check_deletable(destination.transport.invoke, [DeleteRangeRequest(b"\0", OPEN_END)]))
        _preview(source, target)
        return
    if not revision:
        omitted = describe_not_copied(etcd, leases=False)
        print_status(f"not copied: {omitted}; import a FILE to include them")
    print_status(f"at the destination, {undo_advice(destination, b'', names_cluster=True)}")
    ended = threading.Event()
    threading.Thread(target=leases.keep, args=(ended,), name="leases", daemon=True).start()
    try:
        _supervise(live, source)
    finally:
        ended.set()


def _preview(source: SourcePrefix, target: SourcePrefix) -> None:
    missing = 0
    extra = []
    for name, sides in compare_keys(source, target):
        if sides == (0,):
            missing += 1
        elif sides == (1,) and name not in IMPORT_KEYS:
            extra.append(escape_bytes(name))
    write_lines(
        f"would copy {counted(missing, 'key')} missing from the destination, then follow changes",
        f"would delete {counted(len(extra), 'key')} missing from etcd, except those that clients "
        "wrote at the destination",
        *extra,
    )


class _Worker(threading.Thread):
    """Runs an import in its own thread, so that a signal cannot interrupt a write.

    Attributes:
        ended: Set when the import stops. ``join`` is unreliable: after a signal, it can treat a
            running thread as finished.
        error: The exception that stopped it.
    """

    def __init__(self, live: LiveImport) -> None:
        # The context holds the message for the writes.
        super().__init__(name="import", daemon=True, context=contextvars.copy_context())
        self._live = live
        self.ended = threading.Event()
        self.error: Exception | None = None

    def run(self) -> None:
        """Run the import until it fails."""
        try:
            self._live.run()
        except Exception as error:  # noqa: BLE001 # the main thread raises it
            self.error = error
        finally:
            self.ended.set()


def _supervise(live: LiveImport, source: SourcePrefix) -> None:
    """Report progress until a signal arrives, then wait for the import to catch up."""
    worker = _Worker(live)
    worker.start()
    with terminable():
        try:
            print_status(live.state())
            while not worker.ended.wait(REPORT_SECONDS):
                print_status(f"{live.state()}{_describe_lag(live, source)}")
        except KeyboardInterrupt:
            if live.progress.copied is not None:
                raise
            try:
                last = source.revision()
            except KvError:
                print_status(f"{live.state()}; cannot check etcd for remaining changes")
                raise
            while not live.has_reached(last) and not worker.ended.wait(_POLL_SECONDS):
                pass
    if worker.error is not None:
        raise worker.error
    print_status(
        f"{live.state()}. Run the same command to resume. Once no client uses etcd: "
        f"kvstore del {PROGRESS_KEY.decode()}"
    )


def _describe_lag(live: LiveImport, source: SourcePrefix) -> str:
    """Describe how far the import is behind the source, if at all."""
    if live.progress.copied is not None:
        return ""
    try:
        ahead = source.revision() + 1 - live.progress.next_revision
    except KvError as error:
        return f"; etcd is not responding: {error.message}"
    return f"; {ahead} revisions behind" if ahead > 0 else ""
