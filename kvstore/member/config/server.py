"""``ServerConfig``, whose fields define a node's flags, environment variables and file settings.

The names match etcd's, so its unit files, Compose files and Helm values carry over.
``kvstore.member.config.sources`` loads a configuration from these sources.
"""

import functools
import re
from typing import Annotated, Any, Final, get_args, get_type_hints

import msgspec

from kvstore.errors import ConfigError
from kvstore.member.config.cluster import check_initial_cluster
from kvstore.member.config.console import check_console
from kvstore.member.config.otlp_endpoint import ADDRESS_DEFAULT, MILLION, collector_url
from kvstore.member.config.setting import NEVER_MS, Retention, Setting, check_range, parse_retention
from kvstore.member.config.tls import TlsConfig, check_tls
from kvstore.member.config.urls import checked_url, reachable_urls
from kvstore.shared.runtime.log_levels import LEVELS, SYNONYMS
from kvstore.store.auth.token_config import parse as parse_auth_token

KIB: Final = 1024
MIB: Final = 1024 * KIB
GIB: Final = 1024 * MIB

ELECTION_TIMEOUT_MS_MAX: Final = 50_000
HEARTBEATS_PER_ELECTION_MIN: Final = 5
SEGMENT_BYTES_DEFAULT: Final = 64 * MIB
"""A member on a small volume uses smaller segments, unless a size is set explicitly."""
QUOTA_DEFAULT_BYTES: Final = 2 * GIB

_UNIT: Final = re.compile("_(ms|seconds|years)$")
"""The unit suffix that a field name has and its flag does not."""
BCRYPT_HASH: Final = re.compile(r"\$2[aby]\$(0[4-9]|[12][0-9]|3[01])\$[./A-Za-z0-9]{53}")
_CLUSTER_STATES: Final = ("new", "existing")
_LOG_FORMATS: Final = ("text", "json")


class ServerConfig(TlsConfig, frozen=True, kw_only=True):
    """All settings of a node. The TLS settings are inherited from ``TlsConfig``.

    Construction fills in empty names and URLs, and validates the result.

    Raises:
        ConfigError: A setting is out of range or conflicts with another. The message names the
            flag.
    """

    name: Annotated[str, Setting("Name of this member, as used in --initial-cluster.")] = "default"
    data_dir: Annotated[
        str, Setting("Directory for the log and snapshots.", shown_default="<name>.kvstore")
    ] = ""
    listen_client_urls: Annotated[
        tuple[str, ...], Setting("URLs to listen on for client traffic.")
    ] = ("http://localhost:2379",)
    listen_client_http_urls: Annotated[
        tuple[str, ...],
        Setting(
            "URLs to listen on for HTTP only; --listen-client-urls then serve only gRPC.",
            optional=True,
        ),
    ] = ()
    listen_metrics_urls: Annotated[
        tuple[str, ...],
        Setting(
            "Additional URLs that serve only /metrics, /health, /livez and /readyz.", optional=True
        ),
    ] = ()
    advertise_client_urls: Annotated[
        tuple[str, ...],
        Setting(
            "Client URLs to advertise for this member.",
            shown_default="same as --listen-client-urls",
        ),
    ] = ()
    listen_peer_urls: Annotated[tuple[str, ...], Setting("URLs to listen on for peer traffic.")] = (
        "http://localhost:2380",
    )
    initial_advertise_peer_urls: Annotated[
        tuple[str, ...],
        Setting(
            "Peer URLs to advertise to the rest of the cluster.",
            shown_default="from --initial-cluster or --listen-peer-urls",
        ),
    ] = ()
    initial_cluster: Annotated[
        dict[str, tuple[str, ...]],
        Setting(
            "Initial members, as comma-separated name=peer-url pairs.",
            shown_default="<name>=<initial-advertise-peer-urls>",
        ),
    ] = {}  # noqa: RUF012 - msgspec copies it for each instance
    initial_cluster_state: Annotated[
        str, Setting("'new' to create a cluster, 'existing' to join one.", choices=_CLUSTER_STATES)
    ] = "new"
    initial_cluster_token: Annotated[
        str, Setting("Token that distinguishes clusters created with the same URLs.")
    ] = "kvstore-cluster"  # noqa: S105 - not a secret
    initial_root_password_hash: Annotated[
        str,
        Setting("Bcrypt hash of root's password; creates the cluster with authentication enabled."),
    ] = ""
    initial_root_password_file: Annotated[
        str,
        Setting(
            "File with root's first password; creates the cluster with authentication enabled."
        ),
    ] = ""
    heartbeat_interval_ms: Annotated[
        int, Setting("Interval between leader heartbeats, in milliseconds.", minimum=1)
    ] = 100
    election_timeout_ms: Annotated[
        int,
        Setting(
            "Time without a leader before a member starts an election, in milliseconds.",
            minimum=10,
            maximum=ELECTION_TIMEOUT_MS_MAX,
        ),
    ] = 1000
    leader_priority: Annotated[
        int,
        Setting(
            "Leadership moves to the ready member with the highest priority.",
            minimum=0,
            maximum=MILLION,
        ),
    ] = 0
    snapshot_count: Annotated[
        int,
        Setting("Number of writes between snapshots; 0 decides by the size of the log.", minimum=0),
    ] = 0
    snapshot_catchup_entries: Annotated[
        int, Setting("Applied entries kept in memory for slow followers.", minimum=1, zero=5000)
    ] = 5000
    quota_backend_bytes: Annotated[
        int, Setting("Storage quota in bytes; 0 means 2 GiB, and a negative value disables it.")
    ] = 0
    max_request_bytes: Annotated[
        int,
        Setting("Maximum size of a write in bytes.", minimum=KIB, maximum=32 * MIB, clamped=True),
    ] = 1536 * KIB
    max_txn_ops: Annotated[
        int,
        Setting("Maximum operations per transaction.", minimum=1, maximum=1_000_000, clamped=True),
    ] = 128
    max_connections: Annotated[
        int, Setting("Maximum number of concurrent client connections.", minimum=1)
    ] = 20_000
    max_watch_streams: Annotated[int, Setting("Maximum concurrent watch streams.", minimum=1)] = (
        11_000
    )
    max_watchers_per_stream: Annotated[int, Setting("Maximum watchers per stream.", minimum=1)] = (
        100_000
    )
    watch_bytes_max: Annotated[
        int, Setting("Maximum bytes in flight per watch stream.", minimum=64 * KIB)
    ] = MIB
    watch_progress_notify_interval_ms: Annotated[
        int,
        Setting(
            "Interval between progress notifications to idle watchers that request them.",
            minimum=100,
            duration=True,
            zero=600_000,
            clamped=True,
        ),
    ] = 600_000
    max_inflight_proposals: Annotated[
        int,
        Setting(
            "Maximum pending writes per member; further writes get a retryable error.", minimum=1
        ),
    ] = 5000
    max_inflight_bytes: Annotated[
        int, Setting("Maximum total size of pending writes per member, in bytes.", minimum=MIB)
    ] = 64 * MIB
    response_bytes_max: Annotated[
        int, Setting("Maximum size of a read response in bytes.", minimum=MIB)
    ] = 512 * MIB
    wal_segment_bytes: Annotated[
        int, Setting("Size of each log segment in bytes.", minimum=64 * KIB, maximum=GIB)
    ] = SEGMENT_BYTES_DEFAULT
    encryption_key_file: Annotated[
        str,
        Setting(
            "File with the keys that encrypt the data directory, one per line. The first encrypts "
            "new files."
        ),
    ] = ""
    scrub_bytes_per_second: Annotated[
        int,
        Setting(
            "Rate at which the log and snapshots are scanned for corruption; 0 disables it.",
            minimum=0,
        ),
    ] = 4 * MIB
    auto_compaction_mode: Annotated[
        str,
        Setting(
            "Whether --auto-compaction-retention is a duration or a number of revisions.",
            choices=("periodic", "revision"),
        ),
    ] = "periodic"
    auto_compaction_retention: Annotated[
        str, Setting("History to keep, as revisions or a duration ('72h', or hours); 0 keeps all.")
    ] = "0"
    auto_compaction_near_quota: Annotated[
        bool, Setting("At 85% of the quota, compact the oldest history, except the last 5 minutes.")
    ] = True
    strict_reconfig_check: Annotated[
        bool, Setting("Reject membership changes that would cause quorum loss.")
    ] = True
    max_learners: Annotated[
        int, Setting("Maximum number of learners.", minimum=1, maximum=16, clamped=True)
    ] = 1
    replace_damaged_member: Annotated[
        bool, Setting("Let a member with lost or corrupt data replace itself automatically.")
    ] = False
    corrupt_check_time_ms: Annotated[
        int,
        Setting(
            "Interval between the leader's corruption checks; 0 disables them.",
            minimum=0,
            duration=True,
        ),
    ] = 10_000
    auth_token: Annotated[
        str,
        Setting(
            "Token type: 'simple' or 'jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m'."
        ),
    ] = "simple"  # noqa: S105 - a token type, not a token
    auth_token_ttl_seconds: Annotated[
        int, Setting("Seconds until an unused simple token expires.", minimum=1)
    ] = 300
    bcrypt_cost: Annotated[
        int, Setting("Bcrypt cost for hashing passwords.", minimum=4, maximum=31)
    ] = 10
    cors: Annotated[
        str,
        Setting(
            "Comma-separated origins allowed by CORS; '*' allows all. If unset, "
            "other sites need authentication.",
            listed=True,
        ),
    ] = ""
    host_whitelist: Annotated[
        str,
        Setting(
            "Comma-separated host names to accept; '*' accepts all. If unset, "
            "only browsers on loopback are checked.",
            listed=True,
        ),
    ] = ""
    enable_ui: Annotated[bool, Setting("Serve the web console at /ui/.")] = True
    ui_label: Annotated[str, Setting("Cluster label shown in the console, such as production.")] = (
        ""
    )
    ui_color: Annotated[str, Setting("Console color: #rgb, #rrggbb, or a name such as red.")] = ""
    ui_read_only: Annotated[bool, Setting("Make the console read-only.")] = False
    max_concurrent_streams: Annotated[
        int, Setting("Maximum concurrent gRPC streams per connection.", minimum=1)
    ] = 16_384
    grpc_keepalive_min_time_ms: Annotated[
        int, Setting("Minimum interval between pings from a gRPC client.", duration=True)
    ] = 5_000
    grpc_keepalive_interval_ms: Annotated[
        int,
        Setting(
            "Interval between pings to gRPC clients; 0 disables them.",
            minimum=1,
            zero=NEVER_MS,
            duration=True,
        ),
    ] = 7_200_000
    grpc_keepalive_timeout_ms: Annotated[
        int,
        Setting(
            "Time to wait for a ping response; 0 waits indefinitely.",
            minimum=1,
            zero=NEVER_MS,
            duration=True,
        ),
    ] = 20_000
    warning_apply_duration_ms: Annotated[
        int,
        Setting(
            "Log a warning if applying a request takes longer than this.", minimum=0, duration=True
        ),
    ] = 100
    warning_unary_request_duration_ms: Annotated[
        int,
        Setting(
            "Log a warning, with per-stage times, if a unary request takes longer than this.",
            minimum=1,
            clamped=True,
            duration=True,
        ),
    ] = 300
    enable_distributed_tracing: Annotated[
        bool, Setting("Export request traces to an OpenTelemetry collector.")
    ] = False
    distributed_tracing_address: Annotated[
        str, Setting("Address of the OTLP/HTTP collector, as host:port or a URL.")
    ] = ADDRESS_DEFAULT
    distributed_tracing_service_name: Annotated[
        str, Setting("Service name in traces; use the same name on all members.")
    ] = "kvstore"
    distributed_tracing_instance_id: Annotated[
        str, Setting("Instance ID of this member in traces.", shown_default="<name>")
    ] = ""
    distributed_tracing_sampling_rate: Annotated[
        int,
        Setting(
            "Requests to sample per million, when the client makes no sampling decision.",
            minimum=0,
            maximum=MILLION,
        ),
    ] = 0
    log_level: Annotated[
        str,
        Setting(
            "Minimum log level.",
            choices=tuple(LEVELS),
            synonyms=SYNONYMS,
        ),
    ] = "info"
    log_format: Annotated[
        str,
        Setting(
            "Log format, 'text' or 'json', with one line per entry.",
            choices=_LOG_FORMATS,
            synonyms={"console": "text"},
        ),
    ] = "text"
    audit_log: Annotated[
        str,
        Setting(
            "File that records every write and administrative request; '-' means standard output."
        ),
    ] = ""
    audit_log_reads: Annotated[bool, Setting("Also record reads in --audit-log.")] = False
    audit_log_writes: Annotated[
        bool, Setting("Record writes of keys and leases in --audit-log, besides administration.")
    ] = True

    def __post_init__(self) -> None:
        _check_urls(self)
        _apply_defaults(self)
        for flag, (field, setting, _) in rows().items():
            check_range(setting, getattr(self, field), f"--{flag}")
        _validate(self)

    def check_initial_cluster(self) -> None:
        """Check that ``--initial-cluster`` is consistent with the other settings.

        This matters only for an empty data directory. An existing log takes precedence, because
        members or their URLs may have changed since the flags were written.

        Raises:
            ConfigError: It omits this member, lists other URLs for it, or repeats a URL.
        """
        check_initial_cluster(self.name, self.initial_cluster, self.initial_advertise_peer_urls)

    @property
    def tls_client_urls(self) -> tuple[str, ...]:
        """The listen URLs that use the client-facing certificate if they are HTTPS."""
        return (*self.listen_client_urls, *self.listen_client_http_urls, *self.listen_metrics_urls)

    @property
    def own_peer_urls(self) -> tuple[str, ...]:
        """All peer URLs of this member. One setting may use host names and the other IPs."""
        listed = self.initial_cluster.get(self.name, ())
        return tuple(dict.fromkeys((*self.initial_advertise_peer_urls, *listed)))

    @property
    def quota_bytes(self) -> int | None:
        """The storage quota, or None if there is no limit."""
        if self.quota_backend_bytes < 0:
            return None
        return self.quota_backend_bytes or QUOTA_DEFAULT_BYTES

    @property
    def retention(self) -> Retention:
        """The amount of history that automatic compaction keeps."""
        return parse_retention(self.auto_compaction_mode, self.auto_compaction_retention)


# --- The table ------------------------------------------------------------------------------------


@functools.cache
def rows() -> dict[str, tuple[str, Setting, Any]]:
    """Return (field, setting, type) by flag, in help order."""
    table: dict[str, tuple[str, Setting, Any]] = {}
    hints = get_type_hints(ServerConfig, include_extras=True)
    tls_fields = TlsConfig.__struct_fields__
    # List the commonly used settings first.
    for field in (*(name for name in hints if name not in tls_fields), *tls_fields):
        plain, setting = get_args(hints[field])
        table[_UNIT.sub("", field).replace("_", "-")] = (field, setting, plain)
    return table


@functools.cache
def settings() -> dict[str, Setting]:
    """Return all settings by flag, in help order."""
    return {flag: row[1] for flag, row in rows().items()}


def field_of(flag: str) -> str:
    """Return the name of the ``ServerConfig`` field that a flag sets."""
    return rows()[flag][0]


def default_data_dir(name: str) -> str:
    """Return the data directory of a member that has none configured."""
    return f"{name}.kvstore"


def default_text(flag: str) -> str:
    """Return a setting's default, formatted as on the command line."""
    field, setting, _ = rows()[flag]
    if setting.shown_default:
        return setting.shown_default
    position = ServerConfig.__struct_fields__.index(field)
    value = ServerConfig.__struct_defaults__[position]
    if value in ("", ()):
        return "none"
    if isinstance(value, tuple):
        return ",".join(value)
    if setting.duration:
        return f"{value}ms" if value % 1000 else f"{value // 1000}s"
    return str(value).lower() if isinstance(value, bool) else str(value)


# --- Defaults and validation ----------------------------------------------------------------------


def _check_urls(config: ServerConfig) -> None:
    for flag in settings():
        value = getattr(config, field_of(flag))
        if isinstance(value, tuple):
            for url in value:
                checked_url(url, f"--{flag}")


def _apply_defaults(config: ServerConfig) -> None:
    """Compute the defaults that depend on other settings, bypassing the frozen struct."""
    set_field = msgspec.structs.force_setattr
    if not config.data_dir:
        set_field(config, "data_dir", default_data_dir(config.name))
    if not config.advertise_client_urls:
        set_field(config, "advertise_client_urls", reachable_urls(config.listen_client_urls))
    if not config.initial_advertise_peer_urls:
        urls = config.initial_cluster.get(config.name) or reachable_urls(config.listen_peer_urls)
        set_field(config, "initial_advertise_peer_urls", urls)
    if not config.initial_cluster:
        set_field(config, "initial_cluster", {config.name: config.initial_advertise_peer_urls})


def _validate(config: ServerConfig) -> None:
    if not config.name:
        raise ConfigError("--name: must not be empty")
    for flag, setting in settings().items():
        if getattr(config, field_of(flag)) == () and not setting.optional:
            raise ConfigError(f"--{flag}: requires at least one URL, such as http://host:port")
    if config.election_timeout_ms < HEARTBEATS_PER_ELECTION_MIN * config.heartbeat_interval_ms:
        raise ConfigError(
            f"--election-timeout: must be at least {HEARTBEATS_PER_ELECTION_MIN} times "
            f"--heartbeat-interval; {config.election_timeout_ms} ms is less than "
            f"{HEARTBEATS_PER_ELECTION_MIN} × {config.heartbeat_interval_ms} ms"
        )
    check_tls(config, config.tls_client_urls, config.listen_peer_urls)
    if config.enable_distributed_tracing:
        collector_url(config.distributed_tracing_address)
    root_hash = config.initial_root_password_hash
    if root_hash and not BCRYPT_HASH.fullmatch(root_hash):
        raise ConfigError(
            "--initial-root-password-hash: must be a bcrypt hash such as $2b$10$…, not a "
            "password; in a shell, put it in single quotes"
        )
    if root_hash and config.initial_root_password_file:
        raise ConfigError(
            "--initial-root-password-file: conflicts with --initial-root-password-hash; remove one"
        )
    parse_auth_token(config.auth_token)
    check_console(config.ui_label, config.ui_color)
    parse_retention(config.auto_compaction_mode, config.auto_compaction_retention)
    for urls in config.initial_cluster.values():
        for url in urls:
            checked_url(url, "--initial-cluster")
