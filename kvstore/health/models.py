"""Health reports, as collected by members and clients.

Members exchange these structures, ``GET /v1/cluster/health`` returns them, and the CLI reads them.
Other versions may have more or fewer fields, so every field has a default, and None means unknown.
Times are relative to now, which makes them independent of the reader's clock.
"""

from functools import partial
from typing import Final

import msgspec


class RevocationList(msgspec.Struct, frozen=True, kw_only=True):
    """A CA's revocation list.

    Attributes:
        number: The CRL number, which is higher for a newer list.
        serials: The lowest serial numbers in hexadecimal, if ``kvstore init`` created the CA.
        digest: A hash of all those serial numbers.
        dropped: How many revocations the member's earlier lists had that this one lacks.
    """

    issuer: str = ""
    number: int = 0
    serials: tuple[str, ...] = ()
    digest: str = ""
    dropped: int = 0


class ClientCertificate(msgspec.Struct, frozen=True, kw_only=True):
    """The Common Name of a client certificate that is in use, and the time until it expires."""

    name: str = ""
    seconds_left: float = 0.0


class Certificate(msgspec.Struct, frozen=True, kw_only=True):
    """The expiry of a certificate that a member serves.

    Attributes:
        port: ``client`` or ``peer``.
        flag: The flag that names the file.
        seconds_left: Time until expiry; negative if it has expired.
        authorities: The name of its issuer or, for a CA file, of the CAs in it.
        revocation_lists: For a CA file, the lists that its port checks.
    """

    port: str = ""
    flag: str = ""
    seconds_left: float = 0.0
    authorities: tuple[str, ...] = ()
    revocation_lists: tuple[RevocationList, ...] | None = None


class TokenExpiry(msgspec.Struct, frozen=True, kw_only=True):
    """The expiry of a service token that is in use.

    Attributes:
        seconds_left: Time until expiry; negative if it has expired.
        is_retired: Whether this is an old secret, which ends with the overlap of a rotation.
    """

    name: str = ""
    seconds_left: float = 0.0
    is_retired: bool = False


class Series(msgspec.Struct, frozen=True, kw_only=True):
    """Samples from the last few minutes, oldest first.

    Attributes:
        interval_seconds: Time between samples.
        puts_per_second: Keys written.
        gets_per_second: Client reads.
        lag: Entries by which this member trailed the leader's log. The leader records them, so the
            series restarts after a leader change.
        db_size_bytes: Size of the store.
    """

    interval_seconds: float = 0.0
    puts_per_second: tuple[float, ...] = ()
    gets_per_second: tuple[float, ...] = ()
    lag: tuple[int, ...] = ()
    db_size_bytes: tuple[int, ...] = ()


class ConnectionFailure(msgspec.Struct, frozen=True, kw_only=True):
    """The last error of a peer connection, as logged, and the ID of that peer."""

    peer: str = ""
    error: str = ""


class IssuerFailure(msgspec.Struct, frozen=True, kw_only=True):
    """Why a member cannot load a trusted issuer's keys, and whether it still has earlier ones."""

    issuer: str = ""
    error: str = ""
    has_keys: bool = False


class PrefixQuota(msgspec.Struct, frozen=True, kw_only=True):
    """The usage of a prefix that is near its quota, or rejects writes.

    Attributes:
        prefix: None if the user may not read its policy.
        is_rejecting: Whether the member recently rejected a write that still would not fit.
    """

    prefix: str | None = None
    used_bytes: int = 0
    quota_bytes: int = 0
    is_rejecting: bool = False

    @property
    def share(self) -> float:
        """The used fraction of the quota."""
        return self.used_bytes / max(self.quota_bytes, 1)


class SettingValue(msgspec.Struct, frozen=True, kw_only=True):
    """A setting that should be equal on all members."""

    flag: str = ""
    value: str = ""


class MemberHealth(msgspec.Struct, frozen=True, kw_only=True):
    """The health of one member.

    Attributes:
        id: The member ID, in hexadecimal.
        name: Empty until the member has started.
        role: ``leader``, ``follower``, ``learner`` or ``replica``.
        reachable: Whether it responds to the reporting member.
        unreachable_seconds: How long it has been unreachable.
        response_seconds: How long its health report took to arrive.
        version: Its kvstore version. Empty if it has sent no report.
        build: Its release, processor, Python and TLS library.
        state_format: The state format that it has applied.
        newest_format: The newest state format that it supports.
        leader: The ID of the leader that it currently knows, or empty.
        has_leader: False once it has been without a leader for longer than an election may take.
        failed_checks: The checks of its ``/readyz`` that fail, each with the reason; None if it did
            not report them.
        problem: Why it is not ready, such as ``has no leader``; empty if it is.
        lag: Entries that the leader has applied and this member has not.
        db_quota_bytes: None if there is no quota or it is unknown.
        disk_free_bytes: Free space on the volume of its data directory.
        sync_seconds: Typical WAL fsync latency over the last few minutes.
        sync_p99_seconds: The 99th percentile of that latency.
        sync_max_seconds: The slowest of those syncs.
        syncs: The number of samples behind those three values.
        disk_waits_seconds: How long the current disk operation has been pending; 0 if idle.
        alarms: Its active alarms: ``NOSPACE`` or ``CORRUPT``.
        certificates: The certificates that it serves.
        client_certificates: The first few client certificates in use, soonest expiry first.
        backup_age_seconds: Time since a client last downloaded a complete backup from any member;
            None if it knows of none. It cannot tell whether the client saved that backup.
        backups_known_seconds: How long the members have kept track of backups, across rolling
            restarts.
        tokens: The first few tokens in use that expire, soonest first.
        plaintext_urls: The client and peer URLs beyond loopback on which it listens without TLS.
        open_client_urls: Its client URLs beyond loopback that require no credentials.
        open_peer_urls: Its peer URLs beyond loopback that require no certificate.
        clock_seconds: How far its clock is ahead of the reporting member's.
        up_seconds: Its uptime.
        learner_seconds: How long it has been known as a learner.
        leader_changes: Unplanned leader changes in the last 15 minutes.
        rebuilding: Whether it is waiting for a snapshot to replace corrupt files.
        stale: Whether it is a replica that rejects reads because it has not caught up.
        has_diverged: Whether it stopped because its state differs from the majority's.
        damaged_files: Corrupt files that it has not been able to rewrite yet.
        encryption_key: The ID of the key that encrypts its new files, or empty.
        old_key_files: The number of its files that were written with another key, or without one.
        old_key_file: The path of one of them.
        not_linked: The IDs of the members that it has no connection to.
        connection_errors: Why those connections fail.
        rejected_connection: Why it rejected an unknown peer in the last minute, or empty.
        issuer_failures: The trusted issuers whose keys it cannot load.
        startup_errors: Why its next start would reject its keys, certificates or configuration.
        peer_url_error: Why peers cannot reach it at its registered URL, or empty.
        disk_full_error: Set while its disk is full. Without a NOSPACE alarm, it is not replicating.
        compaction_age_seconds: Time since the last compaction; None if it knows of none.
        started_unix_seconds: When its process started; distinguishes processes with one member ID.
        is_restored: Whether a restore or a recovery created its data directory.
        settings: The settings that the checks compare.
        memory_capacity_bytes: The largest store that fits its memory limit; None without a limit.
        history_policy_bytes: The usage of the prefixes whose policies keep history.
        compacted_revision: The revision of its last compaction.
        prefix_quotas: The first few prefixes that reject writes or are near their quota.
        connections_max: How many client connections it accepts.
    """

    id: str = ""
    name: str = ""
    peer_urls: tuple[str, ...] = ()
    client_urls: tuple[str, ...] = ()
    role: str = ""
    reachable: bool = False
    unreachable_seconds: float | None = None
    response_seconds: float | None = None
    version: str = ""
    build: str = ""
    state_format: int | None = None
    newest_format: int | None = None
    leader: str = ""
    has_leader: bool = True
    failed_checks: tuple[str, ...] | None = None
    problem: str = ""
    term: int | None = None
    applied_index: int | None = None
    lag: int | None = None
    db_size_bytes: int | None = None
    db_quota_bytes: int | None = None
    disk_free_bytes: int | None = None
    sync_seconds: float | None = None
    sync_p99_seconds: float | None = None
    sync_max_seconds: float | None = None
    syncs: int = 0
    disk_waits_seconds: float = 0.0
    alarms: tuple[str, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    client_certificates: tuple[ClientCertificate, ...] = ()
    backup_age_seconds: float | None = None
    backups_known_seconds: float | None = None
    clock_seconds: float | None = None
    up_seconds: float | None = None
    tokens: tuple[TokenExpiry, ...] = ()
    plaintext_urls: tuple[str, ...] = ()
    open_client_urls: tuple[str, ...] = ()
    open_peer_urls: tuple[str, ...] = ()
    learner_seconds: float | None = None
    leader_changes: int = 0
    rebuilding: bool = False
    stale: bool = False
    has_diverged: bool = False
    damaged_files: int = 0
    encryption_key: str = ""
    old_key_files: int | None = None
    old_key_file: str = ""
    not_linked: tuple[str, ...] = ()
    connection_errors: tuple[ConnectionFailure, ...] = ()
    rejected_connection: str = ""
    issuer_failures: tuple[IssuerFailure, ...] = ()
    startup_errors: tuple[str, ...] = ()
    peer_url_error: str = ""
    disk_full_error: str = ""
    memory_capacity_bytes: int | None = None
    history_policy_bytes: int | None = None
    compacted_revision: int = 0
    compaction_age_seconds: float | None = None
    started_unix_seconds: float | None = None
    is_restored: bool = False
    settings: tuple[SettingValue, ...] = ()
    puts_per_second: float | None = None
    gets_per_second: float | None = None
    watchers: int | None = None
    connections: int | None = None
    connections_max: int | None = None
    prefix_quotas: tuple[PrefixQuota, ...] | None = None
    series: Series = Series()

    @property
    def display_name(self) -> str:
        """The member's name, or its ID if it has none."""
        return self.name or self.id

    @property
    def votes(self) -> bool:
        """Whether the member counts toward the quorum."""
        return self.role not in ("learner", "replica")

    @property
    def is_at_connection_limit(self) -> bool:
        """Whether the member rejects new client connections."""
        return (self.connections or 0) >= (self.connections_max or 0) > 0


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """A finding that needs an operator's attention.

    Attributes:
        id: Identifies the kind of problem.
        severity: ``critical``, ``warning``, or ``info`` for advice.
        member: The affected member's name or ID; empty for the whole cluster.
        title: A one-line summary.
        advice: How to fix it.
        command: A shell command that fixes the problem or shows more detail.
        runbook: The relevant documentation page.
        is_symptom: Whether the finding about its cause already covers it. Scripts
            can still look for its ID, but ``doctor`` and the console do not display it.
    """

    id: str
    severity: str
    member: str = ""
    title: str = ""
    advice: str = msgspec.field(default="", name="remedy")
    command: str = ""
    runbook: str = ""
    is_symptom: bool = False


warning: Final = partial(Problem, severity="warning")
"""Creates a problem of the most common severity."""


class ClusterHealth(msgspec.Struct, frozen=True, kw_only=True):
    """The health of all members, as seen by one of them.

    Attributes:
        reporter_id: The ID of the reporting member.
        unix_seconds: The time on its clock.
        revision: Its store's revision.
        revision_unix_seconds: The earliest time that the next revision can have.
        leader: The leader's ID, or empty if there is none.
        alarms: Alarms that belong to no current member.
        warnings: Findings about the setup, which do not make the cluster unhealthy.
    """

    cluster_id: str = ""
    reporter_id: str = msgspec.field(default="", name="answered_by")
    unix_seconds: float = 0.0
    revision: int = 0
    revision_unix_seconds: float = 0.0
    leader: str = ""
    alarms: tuple[str, ...] = ()
    members: tuple[MemberHealth, ...] = ()
    problems: tuple[Problem, ...] = ()
    warnings: tuple[Problem, ...] = ()

    @property
    def has_quorum(self) -> bool:
        """Whether a majority of the voters responds."""
        voters = [member for member in self.members if member.votes]
        return 2 * sum(member.reachable for member in voters) > len(voters)

    @property
    def is_blank(self) -> bool:
        """Whether voters respond, and none of them has data or has ever heard of an election."""
        running = [member for member in self.members if member.votes and member.reachable]
        return bool(running) and all(it.term == 0 and not it.is_restored for it in running)

    @property
    def reporter(self) -> str:
        """The name of the member that produced this report."""
        names = [each.display_name for each in self.members if each.id == self.reporter_id]
        return names[0] if names else "the reporting member"


class EndpointStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The result of probing one endpoint.

    Attributes:
        url: The endpoint's URL.
        error: Why the request failed, or empty.
        is_rejection: Whether the error is a response from the member.
        is_unavailable: Whether that response reports that it cannot serve requests now.
        is_at_connection_limit: Whether that response reports that it has too many connections.
        is_protocol_error: Whether it accepted the connection, but TLS or HTTP failed.
        has_expired_certificate: Whether TLS failed because its certificate or the CA has expired.
        has_future_certificate: Whether TLS failed because one of them is not valid yet.
        member: The name or ID of the member that responded.
        cluster_id: The ID of that member's cluster, which is usually known after a rejection too.
        version: That member's kvstore version.
        clock_seconds: How far its clock is ahead of the client's.
        certificate_seconds_left: Time until its certificate expires; None without TLS.
    """

    url: str
    error: str = ""
    is_rejection: bool = msgspec.field(default=False, name="is_refusal")
    is_unavailable: bool = False
    is_at_connection_limit: bool = False
    is_protocol_error: bool = False
    has_expired_certificate: bool = False
    has_future_certificate: bool = False
    member: str = ""
    cluster_id: str = ""
    version: str = ""
    clock_seconds: float | None = None
    certificate_seconds_left: float | None = None


class ClientView(msgspec.Struct, frozen=True, kw_only=True):
    """Observations that only a client can make.

    Attributes:
        version: The client's kvstore version.
        clusters: The URLs of the endpoints that responded, grouped by cluster.
        other_clusters: The merged reports of each cluster but the first.
        certificate_seconds_left: Time until the client's own certificate expires, if it has one.
        revocation_lists: The lists beside its CA file, where ``kvstore init`` keeps them.
    """

    version: str = ""
    endpoints: tuple[EndpointStatus, ...] = ()
    clusters: tuple[tuple[str, ...], ...] = ()
    other_clusters: tuple[ClusterHealth, ...] = ()
    revocation_lists: tuple[RevocationList, ...] = ()
    certificate_seconds_left: float | None = None
