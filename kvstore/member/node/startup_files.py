"""Reports files that a running member has already loaded, but that its next start would reject."""

import asyncio
import logging
from collections.abc import Sequence
from functools import partial

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.node import Node
from kvstore.member.node.storage.key_file import FLAG, member_keys
from kvstore.shared.runtime.file_checks import (
    CHECK_SECONDS,
    FileCheck,
    errors_of,
    log_changes,
    reread,
)
from kvstore.store.auth import token_config
from wal.encryption import Keyring
lazy from kvstore.store.auth.jwt import JwtTokens

log = logging.getLogger("kvstore.server")


def check_keys(config: ServerConfig, key_id: str) -> None:
    """Check that the key file is valid and has the key with this ID, unless the ID is empty."""
    ids = [Keyring(key, []).current_id.hex() for key in member_keys(config, reread) if key]
    if key_id and key_id not in ids:
        raise ConfigError(
            f"{FLAG} {config.encryption_key_file}: no longer has key {key_id}, which encrypts "
            "this member's data; put that key back"
        )


def _check_token_keys(config: ServerConfig) -> None:
    if (setting := token_config.parse(config.auth_token)) is not None:
        JwtTokens(setting, reread, float)


async def watch_files(node: Node, others: Sequence[FileCheck]) -> None:
    """Check the node's keys and ``others`` until canceled, for the log and the health report."""
    config, sampler = node.config, node.storage.health_sampler
    keys = partial(check_keys, config, node.storage.reencryption.key_id)
    checks: list[FileCheck] = [keys, partial(_check_token_keys, config), *others]
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        errors = await asyncio.to_thread(errors_of, checks)
        log_changes(log, sampler.startup_errors, errors)
        sampler.startup_errors = errors
