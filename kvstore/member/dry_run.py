"""``serve --dry-run``: loads what a start loads, without opening a port or changing a file."""

import asyncio
import logging
import os
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from kvstore.errors import ConfigError, LostStateError
from kvstore.member.backup.live_directory import READ_ERRORS, read_administration
from kvstore.member.backup.quorum_recovery import examine, plan_start
from kvstore.member.config import tls_ports
from kvstore.member.config.server import ServerConfig
from kvstore.member.daemon import CallRecorder, real_environment
from kvstore.member.listener_checks import check_peer_ports, client_warnings, listen_errors
from kvstore.member.node.auth_worker import new_tokens
from kvstore.member.node.identity import founding_identity
from kvstore.member.node.initial_password import read_password
from kvstore.member.node.node import Environment
from kvstore.member.node.overridden_data import check_overridden_data
from kvstore.member.node.storage.bootstrap import check_no_partial_restore, check_owner, layout
from kvstore.member.node.storage.data_dir import has_log
from kvstore.shared.runtime.file_checks import FileCheck, check_writable, nearest_existing
from kvstore.shared.runtime.json_log import STANDARD_OUTPUT
from wal.errors import CorruptError, error_message

log = logging.getLogger("kvstore.server")

_NEEDS_REBUILD: Final = (
    "has corrupt files, which the member repairs itself. If it is stopped, start it: it rebuilds "
    "its state from the leader, so a majority must be running without it. If it is running, leave "
    "it running, and it rewrites the files. No backup is needed while that majority has its data"
)


async def startup_errors(config: ServerConfig, data_directories: Mapping[str, str]) -> list[str]:
    """Return the reasons why a member with these settings would not start, or not work."""
    loop = asyncio.get_running_loop()
    environment = real_environment(config, loop)
    checks: list[FileCheck] = [
        partial(check_peer_ports, config),
        partial(_check_tls, config),
        partial(new_tokens, config, environment.read_file, loop.time, loop.time, environment.rng),
        partial(_check_audit_log, config.audit_log),
        partial(_check_tracing, config),
        partial(check_overridden_data, config, environment, data_directories),
        partial(_check_data, config, environment),
    ]
    errors = list(listen_errors(config))
    for check in checks:
        try:
            check()
        except READ_ERRORS as error:
            errors.append(error_message(error))
    return list(dict.fromkeys(errors))


def _check_tls(config: ServerConfig) -> None:
    with ExitStack() as stack:
        if config.client_tls.self_signed or config.peer_tls.self_signed:
            # These certificates are generated in the data directory.
            scratch = stack.enter_context(tempfile.TemporaryDirectory())
            config = msgspec.structs.replace(config, data_dir=scratch)
        client, peer = tls_ports.client_port(config), tls_ports.peer_port(config)
        expiries = [*client.certificate_expiries().items(), *peer.certificate_expiries().items()]
    for warning in client_warnings(config, tls_ports.Ports(client, peer)):
        log.warning("%s", warning)
    now = datetime.now(UTC).timestamp()
    if expired := [flag for flag, expiry in expiries if expiry < now]:
        raise ConfigError(f"these files have expired; renew them: {', '.join(expired)}")
    if hosts := ", ".join(peer.unreachable_hosts):
        raise ConfigError(f"the peer certificate does not work for {hosts}; see the error above")


def _check_audit_log(target: str) -> None:
    if target in ("", STANDARD_OUTPUT):
        return
    if Path(target).is_dir() or not Path(target).parent.is_dir():
        raise ConfigError(f"--audit-log {target}: expected a file in an existing directory")
    check_writable(target, "--audit-log")


def _check_tracing(config: ServerConfig) -> None:
    """Load the exporter's settings and certificates. Without spans, it connects to nothing."""
    recorder = CallRecorder()
    recorder.open(msgspec.structs.replace(config, audit_log=""))
    recorder.close()


def _check_data(config: ServerConfig, environment: Environment) -> None:
    """Check that the directory is this member's, and that its keys decrypt it."""
    disk, keys = environment.disk, environment.keyring(config)
    has_data = has_log(disk, config.data_dir)
    if os.path.exists(config.data_dir):
        check_writable(layout(config.data_dir).wal, "--data-dir")
    elif not os.access(nearest_existing(config.data_dir), os.W_OK):
        # This is no error, because a service manager may create the directory at the first start.
        log.warning(
            "--data-dir: the member cannot create %s, so it would not start here; create that "
            "directory, and let the member write to it",
            config.data_dir,
        )
    if has_data:
        try:
            survivor, machine = read_administration(disk, config.data_dir, keys)
        except (CorruptError, LostStateError) as error:
            # That advice is for recovering a cluster from this directory alone.
            if plan_start(disk, examine(disk, config.data_dir, keys), keys).required_index:
                raise LostStateError(f"{config.data_dir} {_NEEDS_REBUILD}") from error
            raise
        check_owner(config, survivor.recovered, machine)
        return
    log.warning(
        "%s has no member data; unless this member is new, check --data-dir", config.data_dir
    )
    check_no_partial_restore(disk, config.data_dir)
    if config.initial_cluster_state == "new":
        founding_identity(config)
        _check_password_file(config.initial_root_password_file)


def _check_password_file(path: str) -> None:
    if not path:
        return
    try:
        read_password(path)
    except (OSError, ValueError) as error:
        raise ConfigError(f"--initial-root-password-file {path}: {error}") from error
