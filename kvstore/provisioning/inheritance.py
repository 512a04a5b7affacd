"""The settings that a new member's folder takes from the existing ones."""

import os
import re
from pathlib import Path
from typing import Any, Final

import yaml

from kvstore.errors import ConfigError
from kvstore.member.config.sources import RELATIVE_PATHS
from kvstore.provisioning import files
from kvstore.store.auth import token_config
from kvstore.tools.authority import CA_FILE, CRL_FILE

_IDENTITY: Final = re.compile(r"name|initial-.*|(listen|advertise)-(client|peer)-urls")
_LOCAL: Final = re.compile(r".*-(file|dir|instance-id)|peer-.*")
"""The settings that belong to one machine or to its files."""
_GENERATED: Final = {
    RELATIVE_PATHS: True,
    "data-dir": files.DATA_DIRECTORY,
    "encryption-key-file": files.KEY_FILE,
    "client-crl-file": CRL_FILE,
    "peer-crl-file": CRL_FILE,
    **files.TLS_SETTINGS,
}

type _Settings = dict[str, Any]


def inherited_settings(directory: Path, predecessor: str, host: str) -> tuple[_Settings, list[str]]:
    """Return the settings for a new member, and the names of the edited ones that it cannot take.

    It takes those of its predecessor's folder. Without one, it takes those that all folders share.

    Raises:
        ConfigError: A member's file is not valid YAML.
    """
    paths = sorted(directory.glob(f"*/{files.MEMBER_FILE}"))
    if not paths:
        return dict(files.RETENTION_SETTINGS), []
    own = [path for path in paths if path.parent.name == predecessor]
    models = [_read(path) for path in own or paths]
    first = models[0]
    settings = {
        name: value
        for name, value in first.items()
        # Compaction cannot be undone, so it never falls back to the defaults.
        if name.startswith("auto-compaction-") or all(each.get(name) == value for each in models)
        if _is_portable(name, first, host)
    }
    edited = {name for each in models for name, value in each.items() if _is_edited(name, value)}
    return settings, sorted(edited - settings.keys())


def needed_paths(settings: _Settings) -> list[str]:
    """Name the paths that inherited settings expect on the new member's machine.

    Omitting these settings instead would turn off auditing, or make the member reject the tokens
    of the others.

    Raises:
        ConfigError: ``auth-token`` is invalid.
    """
    paths = []
    if os.path.isabs(audit_log := str(settings.get("audit-log"))):
        paths.append(f"the writable folder {os.path.dirname(audit_log)} (audit-log)")
    if jwt := token_config.parse(str(settings.get("auth-token") or "simple")):
        keys = filter(None, (jwt.public_key_file, jwt.private_key_file))
        paths += [f"a copy of {each} (auth-token)" for each in keys]
    return paths


def _read(path: Path) -> _Settings:
    try:
        return {str(name): value for name, value in yaml.safe_load(path.read_bytes()).items()}
    except (yaml.YAMLError, AttributeError, ValueError) as error:
        raise ConfigError(f"{path} is not a YAML mapping; correct it") from error


def _is_portable(name: str, settings: _Settings, host: str) -> bool:
    """Return whether a setting also works in a new folder for a host."""
    if name in _GENERATED or _IDENTITY.fullmatch(name):
        return False
    if name.startswith("client-cert-") or name == "trusted-ca-file":
        return settings.get("trusted-ca-file") == CA_FILE and name != "client-cert-file"
    if name.endswith("-urls"):
        hosts = re.findall(r"https?://\[?([^,/\]]+)\]?:\d+", str(settings[name]))
        return set(hosts) <= {host, "0.0.0.0", "::", *files.LOOPBACK_NAMES}  # noqa: S104
    return not _LOCAL.fullmatch(name)


def _is_edited(name: str, value: object) -> bool:
    if _IDENTITY.fullmatch(name):
        # `init` writes one URL in each.
        return name.endswith("-urls") and "," in str(value)
    return value != _GENERATED.get(name)
