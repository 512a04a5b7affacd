"""The ``kvstore backup`` command: scheduled, verified backups with metrics."""

import logging
import sys
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import click

from kvstore.changes.permissions import check_backup
from kvstore.cli.backup.age_keys import Encryption, encryption_options
from kvstore.cli.backup.metrics_server import MetricsServer
from kvstore.cli.backup.no_quorum import confirmed_header, survivor_advice
from kvstore.cli.backup.restore import disk_errors, no_loop
from kvstore.cli.common import logs
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.following import follow_cluster
from kvstore.cli.common.global_options import FORMS, ClientCommand, DurationType, client_command
from kvstore.cli.common.output import counted
from kvstore.cli.common.termination import terminable
from kvstore.client import Client
from kvstore.errors import KvstoreError
from kvstore.member.backup.create import (
    BackupInfo,
    BackupSource,
    Retention,
    name_prefix,
    newest,
    newest_by_cluster,
    outdated,
    take,
)
from kvstore.member.backup.destinations import BackupDestination, open_destination
from kvstore.member.backup.metrics import BackupMetrics
from kvstore.tools.common.hints import describe_error
from wal.disk import OsDisk
from wal.errors import DiskFullError, WalError, disk_error
lazy from kvstore.shared.runtime.pinned_modules import pin_server_modules

log = logging.getLogger("kvstore.backup")

RETRY_SECONDS: Final = 60.0
"""The delay after a failed backup, unless ``--every`` is shorter."""
BARE_SECONDS_MIN: Final = 300
"""The lowest ``--every`` without a unit. A lower number probably means minutes, hours or days."""
_pause = time.sleep
_DISK_FULL_HINT: Final = (
    "free some space, for example by deleting the oldest backups, but keep the newest. A lower "
    "--keep or --keep-daily takes effect only after a backup succeeds"
)


class _IntervalType(DurationType):
    """A duration that needs a unit if it is short, because ``--keep`` would delete old backups."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        """Parse a duration into seconds."""
        seconds = super().convert(value, param, ctx)
        if 0 < seconds < BARE_SECONDS_MIN and not str(value)[-1].isalpha():
            self.fail(f"{value} needs a unit, such as {value}h, {value}m or {value}s", param, ctx)
        return seconds


@click.command(cls=ClientCommand, forms=FORMS)
@click.option(
    "--to",
    "where",
    required=True,
    metavar="DIR",
    help="Destination: a directory, or a URL such as s3://bucket/path.",
)
@click.option(
    "--every",
    type=_IntervalType(),
    help="Keep running, and back up at this interval, such as 1h. [default: back up once]",
)
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    help="Number of this cluster's newest backups to keep. [default: all, unless --keep-daily]",
)
@click.option(
    "--keep-daily",
    type=click.IntRange(min=1),
    help="Also keep the last backup of each of this many days (UTC), including today.",
)
@encryption_options
@click.option(
    "--listen-metrics-urls",
    metavar="URL,…",
    default="",
    help="With --every, serve /metrics at these URLs, such as http://127.0.0.1:9379.",
)
@click.option(
    "--metrics-file",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write the metrics to this file, for node_exporter's textfile collector (*.prom).",
)
@dry_run_option
@client_command
def backup(
    client: Client,
    where: str,
    *,
    every: float | None,
    keep: int | None,
    keep_daily: int | None,
    encryption: Encryption,
    listen_metrics_urls: str,
    metrics_file: Path | None,
    dry_run: bool,
) -> None:
    """Take verified backups, once or on a schedule.

    A file gets its final name, kvstore-TIME-CLUSTER-rREVISION.backup, only after it has been read
    back and verified. Old backups are removed after that. With --every, a failed backup is retried.
    """
    if every is not None and every < 1:
        raise click.UsageError("--every must be at least 1s")
    if listen_metrics_urls and every is None:
        raise click.UsageError("--listen-metrics-urls needs --every; without it use --metrics-file")
    place = open_destination(OsDisk(no_loop), where)
    retention = Retention(keep or 0, keep_daily or 0)
    if dry_run:
        encryption.recipients(client)
        with disk_errors(where):
            _preview(client, place, retention)
        return
    metrics = BackupMetrics()
    if metrics_file is not None:
        metrics.resume(metrics_file)
    job = Job(client, place, retention, metrics, metrics_file, encryption)
    logs.set_up("info", "text", sys.stderr)
    with terminable():
        if every is None:
            job.run_once()
            return
        # Only a service may leave the age unknown: its retries fail often enough for their alert.
        metrics.last_success = metrics.last_success or None
        _listen(listen_metrics_urls, metrics)
        pin_server_modules("pyrage")
        follow_cluster(client)
        try:
            job.run_every(every)
        except KeyboardInterrupt:
            log.info("stopped by a signal")


def _preview(client: Client, place: BackupDestination, keep: Retention) -> None:
    """Print which old backups the next backup would remove."""
    check_backup(client)
    header = confirmed_header(client)
    now = datetime.now(UTC)
    new = BackupInfo(name_prefix(header.cluster_id, now), now, header.cluster_id, header.revision)
    expired = outdated(place, new, keep)
    print(
        f"would take a backup, and remove {counted(len(expired), 'older one')}", *expired, sep="\n"
    )


class Job(NamedTuple):
    """Backs up one cluster to one destination."""

    client: Client
    place: BackupDestination
    keep: Retention
    metrics: BackupMetrics
    metrics_file: Path | None
    encryption: Encryption

    def run_once(self) -> None:
        """Take a backup.

        Raises:
            KvstoreError: The cluster rejected the request, or the backup is inconsistent.
            click.ClickException: The destination failed, or the written file is corrupt.
        """
        try:
            self._take(None)
        except KvstoreError:
            self._failed()
            raise
        except (OSError, WalError) as error:
            self._failed()
            raise click.ClickException(_describe(error)) from error
        self._write_metrics()

    def run_every(self, seconds: float) -> None:
        """Take a backup whenever the newest one reaches this age, until interrupted."""
        while True:
            try:
                wait = self._take(timedelta(seconds=seconds))
            except (KvstoreError, OSError, WalError) as error:
                self._failed()
                wait = min(RETRY_SECONDS, seconds)
                log.warning("backup failed, retrying in %.0f s: %s", wait, _describe(error))
            else:
                self._write_metrics()
            _pause(wait)

    @survivor_advice()
    def _take(self, every: timedelta | None) -> float:
        """Take a backup, unless the newest is more recent than ``every``.

        Returns:
            The number of seconds until the next backup is due.
        """
        try:
            header = confirmed_header(self.client)
        except KvstoreError:
            self._recall_without_cluster()
            raise
        now = datetime.now(UTC)
        latest = newest(self.place, header.cluster_id)
        if not self.metrics.last_success:
            self._report(latest)
        # Even if no backup is due, so that a missing key shows at the start.
        recipients = self.encryption.recipients(self.client)
        if latest is None or every is None or not timedelta() <= now - latest.time < every:
            source = BackupSource(header.cluster_id, header.revision, self.client.save_snapshot)
            latest = take(self.place, source, now, self.keep, recipients)
            log.info("saved %s", latest.name)
        self._report(latest)
        due = latest.time + (every or timedelta())
        return max(0.0, (due - datetime.now(UTC)).total_seconds())

    def _recall_without_cluster(self) -> None:
        """Report the newest stored backup, unless only the cluster can tell which are its own."""
        if self.metrics.last_success:
            return
        # The cluster's error is the one to report.
        with suppress(KvstoreError, OSError, WalError):
            backups = list(newest_by_cluster(self.place).values())
            if len(backups) <= 1:
                self._report(backups[0] if backups else None)

    def _report(self, latest: BackupInfo | None) -> None:
        # The size goes first, because the time makes both visible to the metrics thread.
        self.metrics.size_bytes = self.place.size_bytes(latest.name) if latest else 0.0
        self.metrics.last_success = latest.time.timestamp() if latest else 0.0

    def _failed(self) -> None:
        self.metrics.failures += 1
        self._write_metrics()

    def _write_metrics(self) -> None:
        if self.metrics_file is None:
            return
        try:
            self.metrics.write(self.metrics_file)
        except OSError as error:
            # The backup itself still succeeded.
            log.warning("cannot write the metrics: %s", _describe(error))


def _describe(error: Exception) -> str:
    if not isinstance(error, OSError):
        return describe_error(error)
    cause = disk_error(error)
    return f"{cause}; {_DISK_FULL_HINT}" if isinstance(cause, DiskFullError) else str(cause)


def _listen(urls: str, metrics: BackupMetrics) -> None:
    """Serve ``/metrics`` from a background thread."""
    for url in filter(None, (part.strip() for part in urls.split(","))):
        try:
            parts = urlsplit(url)
            host, port = parts.hostname, parts.port
        except ValueError as error:
            raise click.UsageError(f"--listen-metrics-urls: {url}: {error}") from error
        if parts.scheme != "http" or not host or port is None or parts.path not in ("", "/"):
            raise click.UsageError(
                f"--listen-metrics-urls: {url} is not of the form http://127.0.0.1:9379"
            )
        try:
            MetricsServer(host, port, metrics).start()
        except OSError as error:
            raise click.ClickException(f"--listen-metrics-urls: {url}: {error.strerror}") from error
