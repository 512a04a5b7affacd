"""Classifies a data directory as empty, owned by kvstore, or owned by another program.

The check runs before any write, so a foreign directory is never modified.
"""

import os
import random
from contextlib import closing
from typing import Final

from kvstore.member.config.server import ServerConfig
from kvstore.member.node.identity import MemberIdentity, founding_identity
from kvstore.member.node.storage.bootstrap import (
    check_no_partial_restore,
    layout,
    new_incarnation,
    new_log,
)
from kvstore.util.quoting import command
from wal.errors import ForeignError, disk_error
from wal.etcd_files import HEAD_BYTES, is_etcd_database, is_etcd_segment, is_etcd_snapshot
from wal.format import Metadata
from wal.interfaces import Disk
from wal.segment import is_segment
from wal.snapshot_file import SUFFIX
from wal.wal import Wal

LOG_ID_BITS: Final = 62

_V2: Final = "first convert this etcd v2 store to v3 with 'etcdctl migrate' from etcd 3.4, then "


def how_to_import(database: str) -> str:
    """Return instructions for importing an etcd database."""
    return (
        f"stop that etcd and run 'kvstore import {command(database)} --data-dir=DIR', or "
        "copy it to a running kvstore with 'kvstore import --from=URL'"
    )


def has_log(disk: Disk, data_dir: str) -> bool:
    """Return whether the directory contains a member's log.

    Raises:
        ForeignError: The path belongs to another program or is not a data directory.
        CorruptError: Part of the log is missing.
        DiskError: The directory cannot be read.
    """
    try:
        check_not_foreign(disk, data_dir)
        return Wal.exists(disk, layout(data_dir).wal)
    except OSError as error:
        raise disk_error(error) from error


def begin_log(
    config: ServerConfig, disk: Disk, rng: random.Random, joining: MemberIdentity | None
) -> Metadata | None:
    """Return the metadata for a new log, or None if a log exists.

    Raises:
        ConfigError: The directory is empty, and the member's identity is unknown.
        WalError: The directory belongs to another program or is unreadable.
    """
    if has_log(disk, config.data_dir):
        return None
    check_no_partial_restore(disk, config.data_dir)
    return new_log(
        config,
        joining or founding_identity(config),
        log_id=1 + rng.getrandbits(LOG_ID_BITS),
        first_incarnation=new_incarnation(rng),
    )


def check_not_foreign(disk: Disk, data_dir: str) -> None:
    """Check that the path is a kvstore data directory or can become one, without modifying it.

    Raises:
        ForeignError: The path belongs to etcd, is a file, or is inside a data directory.
        OSError: The directory cannot be read.
    """
    paths = layout(data_dir)
    try:
        if any(map(is_segment, disk.list(paths.wal))):
            # etcd's files may also be present if etcd was started here by mistake.
            return
    except NotADirectoryError:
        kind = "an etcd database" if _is_etcd_database(disk, data_dir) else "not a directory"
        hint = f". To use its keys, {how_to_import(data_dir)}" if "etcd" in kind else ""
        raise ForeignError(f"{data_dir} is {kind}; pass a directory to --data-dir{hint}") from None
    for directory in (paths.member, data_dir):
        etcd_file = _find_etcd_file(disk, directory)
        if etcd_file:
            raise ForeignError(
                f"{etcd_file} belongs to etcd. Nothing was changed: keep the directory as it is, "
                "and give this member another --data-dir. To use its keys, "
                f"{_how_to_import(disk, directory)}"
            )
    etcd_file = _find_etcd_file_in(disk, data_dir, data_dir)
    if etcd_file:
        raise ForeignError(
            f"{etcd_file} belongs to etcd, and {data_dir} is part of its data directory. Nothing "
            "was changed: give this member another --data-dir. To use etcd's keys, "
            f"{how_to_import(_database_beside(data_dir))}"
        )
    if any(map(is_segment, [*disk.list(os.path.join(data_dir, "wal")), *disk.list(data_dir)])):
        raise ForeignError(
            f"{data_dir} is inside a data directory; pass the data directory itself to --data-dir"
        )


def _find_etcd_file(disk: Disk, directory: str) -> str:
    """Return the path of an etcd file in a member directory, or ""."""
    etcd_file = _find_etcd_file_in(
        disk, os.path.join(directory, "wal"), os.path.join(directory, "snap")
    )
    if etcd_file:
        return etcd_file
    # etcd 0.4 kept its files directly in the data directory.
    return os.path.join(directory, "log") if {"conf", "log"} <= {*disk.list(directory)} else ""


def _find_etcd_file_in(disk: Disk, log: str, snapshots: str) -> str:
    """Return the path of an etcd file in the given log or snapshot directory, or ""."""
    for name in disk.list(log):
        if is_etcd_segment(name):
            return os.path.join(log, name)
    for name in disk.list(snapshots):
        path = os.path.join(snapshots, name)
        if name == "db" and _is_etcd_database(disk, path):
            return path
        if name.endswith(SUFFIX) and is_etcd_snapshot(_head(disk, path)):
            return path
    return ""


def _how_to_import(disk: Disk, directory: str) -> str:
    database = os.path.join(directory, "snap", "db")
    has_database = _is_etcd_database(disk, database)
    return how_to_import(database) if has_database else _V2 + how_to_import(database)


def _database_beside(part: str) -> str:
    """Return the path of etcd's database, given its log or snapshot directory."""
    return os.path.join(os.path.dirname(os.path.abspath(part)), "snap", "db")


def _is_etcd_database(disk: Disk, path: str) -> bool:
    try:
        return is_etcd_database(_head(disk, path))
    except OSError:
        return False


def _head(disk: Disk, path: str) -> bytes:
    with closing(disk.open_to_read(path)) as file:
        return file.read(HEAD_BYTES, 0)
