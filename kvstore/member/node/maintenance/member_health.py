"""Samples this member's health statistics and keeps a few minutes of history."""

import itertools
import math
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from kvstore.health.certificate_checks import CLIENT_CERTIFICATES_REPORTED_MAX
from kvstore.health.models import (
    Certificate,
    ClientCertificate,
    IssuerFailure,
    MemberHealth,
    Series,
    SettingValue,
    TokenExpiry,
)
from kvstore.health.setup_warnings import RETENTION_FLAG
from kvstore.health.token_checks import TOKENS_REPORTED_MAX
from kvstore.member.config.exposure import exposure_of
from kvstore.member.config.server import ServerConfig, field_of
from kvstore.member.node.maintenance.build import BUILD
from kvstore.member.node.maintenance.prefix_quotas import PrefixQuotas
from kvstore.member.node.maintenance.upkeep import Upkeep
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.snapshots.snapshot_export import SnapshotExports
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.storage.bootstrap import layout
from kvstore.member.node.storage.rebuild import Rebuild
from kvstore.member.node.storage.reencryption import Reencryption
from kvstore.member.node.storage.scrub import Scrub
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.store.watch.hub import WatchHub
from kvstore.version import KVSTORE_VERSION
from raft.types import NO_NODE
from wal.interfaces import Disk, Lane
from wal.wal import SYNC_SECONDS_BOUNDS, Wal

SAMPLE_SECONDS: Final = 5.0
SAMPLES_MAX: Final = 61
"""The samples span five minutes, like the alert rules."""
RATE_SECONDS: Final = 2.0
"""The minimum window for a current rate."""
_SHARED_FLAGS: Final = (
    "heartbeat-interval",
    "election-timeout",
    "max-request-bytes",
    "max-txn-ops",
    "strict-reconfig-check",
    "max-learners",
    "replace-damaged-member",
    "auth-token-ttl",
    "client-cert-auth",
    "auto-compaction-near-quota",
)
"""Settings that should be equal on all members. Any user can read them, so none is a secret."""


class ClientStats(NamedTuple):
    """The number of open client connections, the total number of reads, and the former's limit."""

    connections: int
    gets_total: int
    connections_max: int | None = None


class Sample(NamedTuple):
    """Statistics at one point in time. All but the size are cumulative."""

    at: float
    puts_total: int
    gets_total: int
    size_bytes: int
    sync_counts: tuple[int, ...]


class MemberHealthSampler:
    """Reports this member's health statistics.

    Args:
        lane: Checks the free space off the event loop.

    Attributes:
        clients: Returns client statistics; None if no clients are served.
        certificates: Returns the listeners' certificates.
        client_certificates: Returns the client certificates in use, soonest expiry first.
        issuer_failures: Returns the trusted issuers whose keys cannot be loaded.
        tokens: Returns the service tokens in use that expire, soonest first.
        prefix_quotas: Tracks the prefix quotas, and the writes that they reject.
        upkeep: Tracks backups and compactions.
        startup_errors: Why the next start would reject the member's files.
        lags: On the leader, each follower's replication lag in entries at each sample.
    """

    def __init__(
        self,
        config: ServerConfig,
        view: NodeStatus,
        *,
        driver: Driver,
        wal: Wal,
        disk: Disk,
        lane: Lane,
        hub: WatchHub,
        exports: SnapshotExports,
        rebuild: Rebuild,
        scrub: Scrub,
        reencryption: Reencryption,
    ) -> None:
        self._quota_bytes = config.quota_bytes
        self._settings = _shared_settings(config)
        self._directory = layout(config.data_dir).member
        self._exposure = exposure_of(config)
        self._view = view
        self._driver = driver
        self._wal = wal
        self._disk = disk
        self._lane = lane
        self._hub = hub
        self._rebuild = rebuild
        self._scrub = scrub
        self._reencryption = reencryption
        self.clients: Callable[[], ClientStats] | None = None
        self.certificates: Callable[[], tuple[Certificate, ...]] = tuple
        self.client_certificates: Callable[[], Sequence[ClientCertificate]] = tuple
        self.issuer_failures: Callable[[], tuple[IssuerFailure, ...]] = tuple
        self.tokens: Callable[[], Sequence[TokenExpiry]] = tuple
        self.prefix_quotas = PrefixQuotas(view)
        self.upkeep = Upkeep(view, exports)
        self.startup_errors: tuple[str, ...] = ()
        self.lags: dict[int, deque[int]] = {}
        self._started = view.now()
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        self._slowest_syncs: deque[float] = deque(maxlen=SAMPLES_MAX - 1)
        self._next_sample = 0.0
        self._free_bytes: int | None = None
        view.on_tick(self._tick)

    # --- history ----------------------------------------------------------------------------------

    def _tick(self, now: float) -> None:
        if now >= self._next_sample:
            self._next_sample = now + SAMPLE_SECONDS
            self._samples.append(self._sample(now))
            self._slowest_syncs.append(self._wal.slowest_sync_seconds)
            self._wal.reset_slowest_sync()
            self._record_lags()
            self._lane.submit(lambda: self._disk.free_bytes(self._directory), self._on_free_bytes)

    def _on_free_bytes(self, result: int | BaseException) -> None:
        self._free_bytes = None if isinstance(result, BaseException) else result

    def _sample(self, now: float) -> Sample:
        machine = self._view.machine
        gets_total = 0 if self.clients is None else self.clients().gets_total
        counts = tuple(self._wal.sync_counts)
        return Sample(now, machine.store.puts_total, gets_total, machine.size_bytes, counts)

    def _record_lags(self) -> None:
        if not self._view.leads:
            self.lags.clear()
            return
        raft = self._view.raft
        progress = raft.progress()
        for member, known in progress.items():
            lags = self.lags.setdefault(member, deque(maxlen=SAMPLES_MAX - 1))
            lags.append(max(0, raft.last_index - int(known["match"])))
        for gone in set(self.lags) - set(progress):
            del self.lags[gone]

    # --- now --------------------------------------------------------------------------------------

    def now(self) -> MemberHealth:
        """Return this member's health, without the fields that only its peers can fill in."""
        view, machine = self._view, self._view.machine
        now = view.now()
        sample = self._sample(now)
        counts = _since(self._samples, sample).sync_counts
        syncs = [after - before for before, after in zip(counts, sample.sync_counts, strict=True)]
        before = _since(self._samples, sample, RATE_SECONDS)
        clients = None if self.clients is None else self.clients()
        outdated = self._reencryption.outdated
        ages = self.upkeep.ages()
        return MemberHealth(
            id=f"{view.member_id:x}",
            role=view.role_name,
            reachable=True,
            version=KVSTORE_VERSION,
            build=BUILD,
            state_format=machine.agreed_format or None,
            newest_format=FORMAT,
            leader="" if view.leader == NO_NODE else f"{view.leader:x}",
            has_leader=not view.is_leaderless,
            term=view.raft.term,
            applied_index=machine.applied_index,
            db_size_bytes=sample.size_bytes,
            db_quota_bytes=self._quota_bytes,
            disk_free_bytes=self._free_bytes,
            sync_seconds=quantile(syncs, 0.5),
            sync_p99_seconds=quantile(syncs, 0.99),
            sync_max_seconds=max([*self._slowest_syncs, self._wal.slowest_sync_seconds]) or None,
            syncs=sum(syncs),
            disk_waits_seconds=self._wal.waiting_seconds(),
            certificates=self.certificates(),
            client_certificates=tuple(
                self.client_certificates()[:CLIENT_CERTIFICATES_REPORTED_MAX]
            ),
            startup_errors=self.startup_errors,
            issuer_failures=self.issuer_failures(),
            backup_age_seconds=_rounded(ages.backup),
            backups_known_seconds=_rounded(ages.backups_known),
            compaction_age_seconds=_rounded(ages.compaction),
            up_seconds=round(now - self._started, 1),
            tokens=tuple(self.tokens()[:TOKENS_REPORTED_MAX]),
            plaintext_urls=self._exposure.plaintext,
            open_client_urls=() if machine.auth.enabled else self._exposure.clients,
            open_peer_urls=self._exposure.peers,
            leader_changes=self._driver.elections.count_recent(),
            rebuilding=self._rebuild.active,
            stale=view.is_replica and view.is_stale,
            damaged_files=max(0, self._scrub.damaged_total - self._scrub.repaired_total),
            encryption_key=self._reencryption.key_id,
            old_key_files=None if outdated is None else len(outdated),
            old_key_file=outdated[0] if outdated else "",
            puts_per_second=_rate(before, sample, before.puts_total, sample.puts_total),
            gets_per_second=_rate(before, sample, before.gets_total, sample.gets_total),
            watchers=self._hub.watchers,
            connections=None if clients is None else clients.connections,
            connections_max=None if clients is None else clients.connections_max,
            prefix_quotas=self.prefix_quotas.report(),
            series=self._series(),
            settings=self._settings,
            rejected_connection=view.rejected_connection(),
            peer_url_error=view.peer_url_error,
            disk_full_error=str(self._wal.spares.full or ""),
            memory_capacity_bytes=view.memory_capacity_bytes,
            history_policy_bytes=machine.store.history_policy_bytes,
            compacted_revision=max(machine.store.compacted_revision, 0),
        )

    def _series(self) -> Series:
        samples = list(self._samples)
        pairs = list(itertools.pairwise(samples))
        return Series(
            interval_seconds=SAMPLE_SECONDS,
            puts_per_second=tuple([_rate(*it, it[0].puts_total, it[1].puts_total) for it in pairs]),
            gets_per_second=tuple([_rate(*it, it[0].gets_total, it[1].gets_total) for it in pairs]),
            db_size_bytes=tuple([after.size_bytes for _, after in pairs]),
        )


def _shared_settings(config: ServerConfig) -> tuple[SettingValue, ...]:
    values = {f"--{flag}": str(getattr(config, field_of(flag))).lower() for flag in _SHARED_FLAGS}
    retention = config.retention
    values[RETENTION_FLAG] = (
        f"{retention.seconds:g}s" if retention.seconds else f"{retention.revisions}"
    )
    # Report only the token type, because the options contain key file paths.
    values["--auth-token"] = config.auth_token.partition(",")[0]
    return tuple([SettingValue(flag=flag, value=value) for flag, value in values.items()])


def _rounded(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds, 1)


def _since(samples: Sequence[Sample], now: Sample, seconds: float = math.inf) -> Sample:
    """Return the newest sample that is at least ``seconds`` old, or else the oldest."""
    for sample in reversed(samples):
        if now.at - sample.at >= seconds:
            return sample
    return samples[0] if samples else now


def _rate(before: Sample, after: Sample, first: int, last: int) -> float:
    """Return a counter's rate per second. Installing a snapshot resets the counters."""
    seconds = after.at - before.at
    return round(max(0, last - first) / seconds, 1) if seconds > 0 else 0.0


def quantile(counts: Sequence[int], fraction: float) -> float | None:
    """Return a quantile of the sync durations, or None if there are none.

    Among fewer than 100 syncs, the 99th percentile is the slowest one, so one delay would look like
    a slow disk. The slowest is therefore omitted; ``sync_max_seconds`` reports it.

    Args:
        counts: The count in each bucket of ``SYNC_SECONDS_BOUNDS``. Values within a bucket are
            interpolated linearly, as in Prometheus.
        fraction: The quantile, between 0 and 1.
    """
    total = sum(counts)
    if not total:
        return None
    left: float = fraction * total
    if total > 1:
        left = min(left, total - 1)
    lower: float = 0.0
    for count, upper in zip(counts, SYNC_SECONDS_BOUNDS, strict=False):
        if count and left <= count:
            width: float = upper - lower
            return lower + width * left / count
        left -= count
        lower = upper
    return lower
