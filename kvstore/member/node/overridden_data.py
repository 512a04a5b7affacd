"""Finds a member's data in a directory that a setting of higher precedence hides.

For example, ``snapshot restore --config-file`` writes to the file's ``data-dir``, while a systemd
unit sets ``KVSTORE_DATA_DIR``.
"""

import logging
import os
from collections.abc import Mapping

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.sources import DEFAULT_SOURCE
from kvstore.member.node.node import Environment
from kvstore.member.node.storage import archive
from kvstore.member.node.storage.data_dir import has_log

log = logging.getLogger("kvstore.server")


def check_overridden_data(
    config: ServerConfig, environment: Environment, directories: Mapping[str, str]
) -> None:
    """Warn if another of these directories, keyed by source, holds this member's data.

    Raises:
        ConfigError: The member would otherwise found a new cluster.
    """
    for source, path in directories.items():
        if not os.path.isdir(path):
            continue
        if os.path.isdir(config.data_dir) and os.path.samefile(path, config.data_dir):
            continue
        if not _may_hold_member(config, environment, path, is_default=source == DEFAULT_SOURCE):
            continue
        problem = (
            f"{path} ({source}) appears to hold this member's data, but another setting selects "
            f"{config.data_dir}. To use that data, move it or correct the setting; otherwise "
            f"rename {path}"
        )
        if config.initial_cluster_state == "new" and not has_log(environment.disk, config.data_dir):
            raise ConfigError(f"starting would create an empty cluster: {problem}")
        log.warning("%s", problem)


def _may_hold_member(
    config: ServerConfig, environment: Environment, path: str, *, is_default: bool
) -> bool:
    """Check a directory. Nobody chose the default one, so it counts only after a restore."""
    try:
        if not archive.remains(environment.disk, path):
            return False
        owner = archive.owner_of(environment.disk, path, environment.keyring(config))
    except OSError:
        # For example, root ran the restore.
        owner = None
    if owner is None:
        return not is_default
    return owner.name == config.name and (owner.is_restored or not is_default)
