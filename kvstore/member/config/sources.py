"""The sources of a ``ServerConfig``: flags, environment variables and a file.

The order of precedence is: flag, ``KVSTORE_<FLAG>``, ``ETCD_<FLAG>``, ``--config-file``, default.
In etcd, a file overrides all flags. Here a flag still wins, so that all members can share one file
and each can set its own name.
"""

import os
import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple, cast

from kvstore.errors import ConfigError
from kvstore.file_advice import why_unreadable
from kvstore.member.config.parse import RawValue, parse
from kvstore.member.config.server import MIB, ServerConfig, default_data_dir, rows
from kvstore.member.config.setting import Setting, check_range, clamp
from kvstore.member.config.tls import tls_warnings
from kvstore.member.config.unsupported import EXPERIMENTAL, UNSUPPORTED, check_unsupported
from kvstore.shared.http.addresses import is_https
from kvstore.shared.http.origins import LOCAL_PAGES_ONLY
lazy from kvstore.member.config.file import read_settings

PREFIXES: Final = ("KVSTORE_", "ETCD_")
"""Environment variable prefixes, in order of precedence."""

CLIENT_VARIABLES: Final = frozenset(
    f"KVSTORE_{name}"
    for name in (
        "CONFIG",
        "ENDPOINTS",
        "ENDPOINT_ORDER",
        "TIMEOUT",
        "USER",
        "PASSWORD",
        "CACERT",
        "CERT",
        "KEY",
        "INSECURE_SKIP_TLS_VERIFY",
        "INSECURE_TRANSPORT",
        "INSECURE_DISCOVERY",
        "AUTH_JWT_TOKEN",
        "TOKEN",
        "TOKEN_FILE",
        "COMMAND_TIMEOUT",
        "DEBUG",
        "DIAL_TIMEOUT",
        "DISCOVERY_SRV",
        "DISCOVERY_SRV_NAME",
        "HEX",
        "KEEPALIVE_TIME",
        "KEEPALIVE_TIMEOUT",
        "MAX_RECV_BYTES",
        "WATCH_KEY",
        "WATCH_RANGE_END",
        "WRITE_OUT",
    )
)
"""Variables of the command-line client, which a node ignores without a warning."""

ALIASES: Final = {
    flag: (EXPERIMENTAL + flag,)
    for flag in (
        "corrupt-check-time",
        "distributed-tracing-address",
        "distributed-tracing-instance-id",
        "distributed-tracing-sampling-rate",
        "distributed-tracing-service-name",
        "enable-distributed-tracing",
        "max-learners",
        "warning-apply-duration",
        "warning-unary-request-duration",
        "watch-progress-notify-interval",
    )
} | {
    "snapshot-catchup-entries": (
        EXPERIMENTAL + "snapshot-catchup-entries",
        EXPERIMENTAL + "snapshot-catch-up-entries",
    ),
}
"""The etcd 3.4 and 3.5 names of our settings."""

CONFIG_FILE_BYTES_MAX: Final = MIB

RELATIVE_PATHS: Final = "paths-relative-to-file"
"""A switch that resolves a file's paths against its directory, not the working directory."""

DEFAULT_SOURCE: Final = "the default"

_LISTEN_FLAGS: Final = ("listen-client-urls", "listen-peer-urls")


class LoadedConfig(NamedTuple):
    """A configuration, and warnings about ignored or adjusted settings."""

    config: ServerConfig
    warnings: list[str]


def spellings(flag: str) -> tuple[str, ...]:
    """Return the accepted names of a setting, the canonical one first."""
    if flag in UNSUPPORTED:
        return (flag, EXPERIMENTAL + flag)
    return (flag, *ALIASES.get(flag, ()))


def variables(flag: str) -> tuple[str, ...]:
    """Return the environment variables for a flag, in order of precedence."""
    return tuple(
        prefix + name.upper().replace("-", "_") for prefix in PREFIXES for name in spellings(flag)
    )


def load(
    flags: Mapping[str, str], environ: Mapping[str, str], read_file: Callable[[str], bytes]
) -> LoadedConfig:
    """Load a configuration from all sources.

    Args:
        flags: The command-line values by flag, which may include ``config-file``.
        environ: The environment variables.
        read_file: Reads the configuration file.

    Raises:
        ConfigError: A value is invalid. The message names its source.
    """
    flags = dict(flags)
    # The client commands call their file --config. Ignoring it would start an empty, open store.
    if (path := flags.pop("config", None)) and flags.setdefault("config-file", path) != path:
        raise ConfigError("--config and --config-file name different files: pass only one")
    warnings = _unknown_variables(environ)
    path = _config_path(flags, environ)
    raw_values = _from_file(path, read_file) if path else {}
    if path and not raw_values:
        warnings.append(f"--config-file {path}: contains no settings")
    elif flags.get("config-file") == "":
        warnings.append(
            "--config-file is empty; " + (f"using {path}" if path else "no file is used")
        )
    from_environ = _from_environ(environ)
    for flag in _LISTEN_FLAGS:
        if flag in raw_values and flag in from_environ and flag not in flags:
            _check_keeps_tls(flag, raw_values[flag], from_environ[flag])
    raw_values.update(from_environ)
    raw_values.update(
        {flag: RawValue(f"--{flag}", text) for flag, text in flags.items() if flag != "config-file"}
    )
    values = {}
    for flag, raw in raw_values.items():
        if flag in UNSUPPORTED:
            warning = check_unsupported(flag, raw.value, raw.source)
            warnings += [warning] if warning else []
            continue
        field, setting, plain = rows()[flag]
        value, warning = clamp(setting, parse(setting, plain, raw, field), raw.source)
        warnings += [warning] if warning else []
        check_range(setting, value, raw.source)
        values[field] = value
    try:
        config = ServerConfig(**values)
    except ConfigError as error:
        raise _with_sources(error, raw_values) from error
    if config.audit_log_reads and not config.audit_log:
        warnings.append("--audit-log-reads: has no effect without --audit-log")
    return LoadedConfig(
        config, warnings + tls_warnings(config, config.tls_client_urls, config.listen_peer_urls)
    )


def data_directories(
    name: str,
    flags: Mapping[str, str],
    environ: Mapping[str, str],
    read_file: Callable[[str], bytes],
) -> dict[str, str]:
    """Return the data directory that each source other than the flag names, by source."""
    directories = {each: environ[each] for each in variables("data-dir") if environ.get(each)}
    path = _config_path(flags, environ)
    in_file = _from_file(path, read_file).get("data-dir") if path else None
    if in_file is not None and isinstance(in_file.value, str):
        directories[in_file.source] = in_file.value
    return directories | {DEFAULT_SOURCE: default_data_dir(name)}


def _config_path(flags: Mapping[str, str], environ: Mapping[str, str]) -> str:
    paths = (
        flags.get("config-file"),
        flags.get("config"),
        *map(environ.get, variables("config-file")),
    )
    return next(filter(None, paths), "")


def _check_keeps_tls(flag: str, in_file: RawValue, variable: RawValue) -> None:
    """Reject a variable that turns off a file's TLS, as the container image's defaults would."""
    _, setting, plain = rows()[flag]

    def has_tls(raw: RawValue) -> bool:
        return any(map(is_https, cast("tuple[str, ...]", parse(setting, plain, raw))))

    if has_tls(in_file) and not has_tls(variable):
        raise ConfigError(
            f"{variable.source}={variable.value} would turn off the TLS that {in_file.source} "
            f"configures; set the variable to an empty value, or pass --{flag} to override the file"
        )


def _with_sources(error: ConfigError, raw_values: Mapping[str, RawValue]) -> ConfigError:
    """Add the source of each flag in the message that was not set on the command line."""
    named = dict.fromkeys(re.findall(r"--([a-z0-9-]+)", str(error)))
    elsewhere = [
        raw_values[flag].source
        for flag in named
        if flag in raw_values and raw_values[flag].source != f"--{flag}"
    ]
    return ConfigError(f"{error} (set by {', '.join(elsewhere)})") if elsewhere else error


def _from_environ(environ: Mapping[str, str]) -> dict[str, RawValue]:
    raw_values: dict[str, RawValue] = {}
    for flag in (*rows(), *UNSUPPORTED):
        for variable in variables(flag):
            # As in etcd, an empty variable means unset: Compose passes unset ones through.
            # KVSTORE_CONFIG is a client's file, not etcd's former --config flag.
            if environ.get(variable) and variable != "KVSTORE_CONFIG":
                raw_values[flag] = RawValue(variable, environ[variable])
                break
    return raw_values


def _unknown_variables(environ: Mapping[str, str]) -> list[str]:
    """Warn but do not fail: Kubernetes sets KVSTORE_PORT and others for a kvstore Service."""
    known = {*CLIENT_VARIABLES, LOCAL_PAGES_ONLY}
    for flag in ("config-file", *rows(), *UNSUPPORTED):
        known.update(variables(flag))
    return [
        f"ignoring unrecognized environment variable {name}"
        for name in sorted(environ)
        if name.startswith(PREFIXES) and name not in known
    ]


def _from_file(path: str, read_file: Callable[[str], bytes]) -> dict[str, RawValue]:
    try:
        data = read_file(path)
    except OSError as error:
        raise ConfigError(f"--config-file {path}: {why_unreadable(error)}") from error
    if len(data) > CONFIG_FILE_BYTES_MAX:
        raise ConfigError(f"--config-file {path}: larger than {CONFIG_FILE_BYTES_MAX} bytes")
    flag_of = {name: flag for flag in (*rows(), *UNSUPPORTED) for name in spellings(flag)}
    raw_values = read_settings(data, path, flag_of | {RELATIVE_PATHS: RELATIVE_PATHS})
    switch = raw_values.pop(RELATIVE_PATHS, None)
    if switch is not None and parse(Setting(""), bool, switch):
        directory = os.path.dirname(os.path.abspath(path))
        for flag, raw in raw_values.items():
            is_path = flag.endswith("-file") or flag in ("data-dir", "audit-log")
            if is_path and isinstance(raw.value, str) and raw.value != "-":
                raw_values[flag] = raw._replace(value=os.path.join(directory, raw.value))
    return raw_values
