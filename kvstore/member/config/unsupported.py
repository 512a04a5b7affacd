"""The etcd settings that kvstore does not support, and how each is handled.

Configuration files and unit files written for etcd should start a node unchanged. A value that
matches kvstore's behavior is accepted silently, and any other value produces a warning. It is
rejected only if ignoring it would break a guarantee about durability, access or data.
"""

import re
from typing import Final, NamedTuple

from kvstore.errors import ConfigError

_NO_V2: Final = "the v2 API is not served"
_CORRUPT_CHECK: Final = "use --corrupt-check-time to schedule corruption checks"
_LEASES: Final = "remaining lease TTLs are always persisted"
_LOG_LEVEL: Final = "use --log-level"
_STDERR: Final = "logs go to standard error"
_FILES: Final = "files are removed once a snapshot replaces them"
_DISK: Final = "there is no bbolt file"


class UnsupportedSetting(NamedTuple):
    """An unsupported setting.

    Attributes:
        hint: The actual behavior, or what to use instead.
        harmless: The values that need no warning: etcd's default, or kvstore's behavior.
        is_fatal: Whether any other value is an error.
        silent: Whether to accept any value, because it tunes a feature that another setting
            enables.
    """

    hint: str = ""
    harmless: tuple[str, ...] = ()
    is_fatal: bool = False
    silent: bool = False

    @property
    def boolean(self) -> bool:
        """Whether the flag may be given without a value."""
        return bool({"true", "false"} & {*self.harmless})


def _all(setting: UnsupportedSetting, *names: str) -> dict[str, UnsupportedSetting]:
    return dict.fromkeys(names, setting)


UNSUPPORTED: Final[dict[str, UnsupportedSetting]] = {
    # --- Rejected ---
    "wal-dir": UnsupportedSetting("the log is always in the data directory", is_fatal=True),
    **_all(
        UnsupportedSetting("list all members in --initial-cluster", is_fatal=True),
        *("discovery", "discovery-srv", "discovery-token", "discovery-endpoints"),
        "discovery-config",
    ),
    "force-new-cluster": UnsupportedSetting(
        "a member cannot leave its cluster", ("false",), is_fatal=True
    ),
    "proxy": UnsupportedSetting("there is no proxy", ("off",), is_fatal=True),
    # These required client certificates, so ignoring them would open access.
    "ca-file": UnsupportedSetting("use --trusted-ca-file", is_fatal=True),
    "peer-ca-file": UnsupportedSetting("use --peer-trusted-ca-file", is_fatal=True),
    # --- Ignored, with a warning ---
    "enable-v2": UnsupportedSetting(_NO_V2, ("false",)),
    "enable-v2v3": UnsupportedSetting(_NO_V2),
    "logger": UnsupportedSetting("use --log-format", ("zap",)),
    **_all(UnsupportedSetting(_STDERR, ("default", "stderr")), "log-outputs", "log-output"),
    "enable-log-rotation": UnsupportedSetting(_STDERR, ("false",)),
    "debug": UnsupportedSetting(_LOG_LEVEL, ("false",)),
    "log-package-levels": UnsupportedSetting(_LOG_LEVEL),
    "max-snapshots": UnsupportedSetting(_FILES, ("5",)),
    "max-wals": UnsupportedSetting(_FILES, ("5",)),
    "enable-pprof": UnsupportedSetting("Go profiles are not available", ("false",)),
    "metrics": UnsupportedSetting("/metrics always includes all metrics", ("basic", "extensive")),
    "pre-vote": UnsupportedSetting("pre-vote is always enabled", ("true",)),
    "initial-election-tick-advance": UnsupportedSetting(
        "the full timeout always applies", ("false", "true")
    ),
    "enable-grpc-gateway": UnsupportedSetting("HTTP and JSON are always served", ("true",)),
    "socket-reuse-port": UnsupportedSetting("each port has a single listener", ("false",)),
    "socket-reuse-address": UnsupportedSetting("addresses are always reused", ("false", "true")),
    "raft-read-timeout": UnsupportedSetting("peer connections use their own timeouts", ("5s",)),
    "raft-write-timeout": UnsupportedSetting("peer connections use their own timeouts", ("5s",)),
    "unsafe-no-fsync": UnsupportedSetting("writes are always synced", ("false",)),
    "feature-gates": UnsupportedSetting("there are no feature gates"),
    "set-member-localaddr": UnsupportedSetting("the system chooses the address", ("false",)),
    "initial-corrupt-check": UnsupportedSetting(_CORRUPT_CHECK, ("false", "true")),
    "compact-hash-check-enabled": UnsupportedSetting(_CORRUPT_CHECK, ("false", "true")),
    "memory-mlock": UnsupportedSetting("memory is never locked", ("false",)),
    "next-cluster-version-compatible": UnsupportedSetting(
        "versions differ from etcd's", ("false",)
    ),
    "enable-lease-checkpoint": UnsupportedSetting(_LEASES, ("false", "true")),
    "enable-lease-checkpoint-persist": UnsupportedSetting(_LEASES, ("false", "true")),
    "config": UnsupportedSetting("as a variable or in a file; use --config-file"),
    **_all(
        UnsupportedSetting("etcd ignores it too", ("false",)),
        *("cluster-active-size", "cluster-remove-delay", "cluster-sync-interval", "force"),
        *("max-result-buffer", "max-retry-attempts", "peer-heartbeat-interval"),
        *("peer-election-timeout", "retry-interval", "snapshot", "v", "vv"),
    ),
    # --- Ignored silently: options of unsupported features ---
    **_all(
        UnsupportedSetting("configures member discovery", silent=True),
        *("discovery-fallback", "discovery-proxy", "discovery-srv-name", "discovery-dial-timeout"),
        *("discovery-request-timeout", "discovery-keepalive-time", "discovery-keepalive-timeout"),
        *("discovery-insecure-transport", "discovery-insecure-skip-tls-verify", "discovery-cert"),
        *("discovery-key", "discovery-cacert", "discovery-user", "discovery-password"),
    ),
    **_all(
        UnsupportedSetting("configures the proxy", silent=True),
        *("proxy-failure-wait", "proxy-refresh-interval", "proxy-dial-timeout"),
        *("proxy-write-timeout", "proxy-read-timeout"),
    ),
    "v2-deprecation": UnsupportedSetting(_NO_V2, silent=True),
    "log-rotation-config-json": UnsupportedSetting(_STDERR, silent=True),
    **_all(
        UnsupportedSetting(_DISK, silent=True),
        *("backend-bbolt-freelist-type", "backend-batch-interval", "backend-batch-limit"),
        *("compaction-batch-limit", "compaction-sleep-interval"),
        *("bootstrap-defrag-threshold-megabytes", "stop-grpc-service-on-defrag"),
        *("txn-mode-write-with-shared-buffer",),
    ),
    "compact-hash-check-time": UnsupportedSetting("use --corrupt-check-time", silent=True),
    "downgrade-check-time": UnsupportedSetting("downgrades need no check", silent=True),
    "peer-skip-client-san-verification": UnsupportedSetting(
        "addresses are not compared", silent=True
    ),
}
"""The unsupported settings, by their flag in the latest etcd version that has them."""

EXPERIMENTAL: Final = "experimental-"
"""The prefix that etcd gave a setting before it became stable."""

_DISABLED: Final = re.compile(r"|false|f|no|off|null|0+(\.0+)?(ns|us|ms|s|m|h|d)?")
_YES: Final = {"t": "true", "1": "true", "yes": "true", "on": "true"}


def check_unsupported(flag: str, raw: str | list[str], source: str) -> str:
    """Return a warning for an unsupported setting, or "" if its value is harmless.

    Args:
        flag: A key of ``UNSUPPORTED``.
        raw: The value, or several if the file has a list.
        source: Its origin, for messages.

    Raises:
        ConfigError: The setting cannot be safely ignored.
    """
    setting = UNSUPPORTED[flag]
    strings = raw if isinstance(raw, list) else [raw]
    if setting.silent or not any(_requests_change(text, setting) for text in strings):
        return ""
    value = ",".join(strings)
    if setting.is_fatal:
        raise ConfigError(f"{source}: {value} is not supported in this version: {setting.hint}")
    return f"{source}: {value} is not supported in this version and is ignored: {setting.hint}"


def _requests_change(text: str, setting: UnsupportedSetting) -> bool:
    """Return whether a value requests behavior that kvstore lacks."""
    text = text.strip().lower()
    if setting.boolean:
        text = _YES.get(text, text)
    if not text or text in setting.harmless:
        return False
    # If the default is true, then false requests a change.
    return setting.harmless == ("true",) or _DISABLED.fullmatch(text) is None
