"""Remembers that a member without data has seen its cluster run, so that it never founds one.

    data-dir/cluster-exists/seen     a peer has reported a started member
    data-dir/cluster-exists/<ID>     that member had this one's peer URLs, so its data is lost
    data-dir/cluster-exists/join     holds the peer URL of a restored member (``backup/seed.py``)

Otherwise, two reinstalled machines would found an empty cluster as soon as the third stops
responding. The markers are removed once the member has a log again.
"""

import logging
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Final

import msgspec

from kvstore.member.config.server import ServerConfig
from kvstore.member.config.urls import have_common_url
from kvstore.member.node.formatting import lost_data_advice
from kvstore.member.node.startup.join import ClusterView, LostMemberError, MemberQuery
from kvstore.member.node.storage.archive import remains
from kvstore.member.node.storage.bootstrap import CLUSTER_EXISTS, layout, layout_of
from wal.interfaces import Disk

log = logging.getLogger("kvstore.server")

_MEMBER_ID: Final = re.compile("[0-9a-f]{1,16}")
_SEEN: Final = "seen"
_JOIN: Final = "join"
_URL_BYTES_MAX: Final = 4096


def forbid_founding(disk: Disk, data_dir: str) -> None:
    """Durably keep a member without data from founding a cluster."""
    if not remains(disk, data_dir):
        _create_markers(disk, data_dir, {_SEEN})


def save_seed_url(disk: Disk, data_dir: str, url: str) -> None:
    """Durably record the member that this one must join."""
    directory = os.path.join(data_dir, CLUSTER_EXISTS)
    _create_markers(disk, data_dir, {_SEEN})
    temporary = os.path.join(directory, f"{_JOIN}.new")
    if os.path.basename(temporary) in disk.list(directory):
        disk.remove(temporary)
    with closing(disk.create(temporary)) as file:
        file.write([url.encode()], 0)
        file.sync()
    disk.rename(temporary, os.path.join(directory, _JOIN))
    disk.sync_directory(directory)
    disk.sync_directory(data_dir)


def _create_markers(disk: Disk, data_dir: str, names: set[str]) -> None:
    directory = os.path.join(data_dir, CLUSTER_EXISTS)
    disk.make_directory(directory)
    for name in sorted(names.difference(disk.list(directory))):
        disk.create(os.path.join(directory, name)).close()
        disk.sync_directory(directory)


@contextmanager
def _logging_failure() -> Iterator[None]:
    """Log a disk error, which would otherwise hide why the member cannot start."""
    try:
        yield
    except OSError as error:
        log.critical(
            "cannot record that the cluster exists (%s); start this member only on an empty "
            "directory with --initial-cluster-state=existing, or it may create an empty cluster",
            error,
        )


class KnownCluster:
    """The evidence that this member's cluster exists, from its peers and from earlier starts."""

    def __init__(self, config: ServerConfig, disk: Disk, query: MemberQuery) -> None:
        self._config = config
        self._disk = disk
        self._query = query
        self._path = os.path.join(config.data_dir, CLUSTER_EXISTS)
        self._exists = False
        self._lost_ids: set[int] = set()

    @property
    def exists(self) -> bool:
        """Whether the cluster is known to have run."""
        return self._exists

    @property
    def has_lost_data(self) -> bool:
        """Whether a member has already started at this one's peer URLs."""
        return bool(self._lost_ids)

    async def query(self, urls: Sequence[str]) -> list[ClusterView]:
        """Query the peers, and correct their views by the evidence so far.

        Once the cluster is known to exist, a peer that knows no started member has no data either,
        and is ignored. A peer that lags behind cannot clear an ID whose data is lost.
        """
        views = await self._query(urls)
        running = [view for view in views if view.started]
        self._exists = self._exists or bool(running)
        for view in running:
            for member in view.members:
                is_own = have_common_url(self._config.own_peer_urls, member.peerURLs)
                if is_own and member.ID in view.started:
                    self._lost_ids.add(member.ID)
        if not self._exists:
            return views
        return [
            msgspec.structs.replace(view, started=tuple(sorted({*view.started, *self._lost_ids})))
            for view in running
        ]

    async def query_before_founding(self, urls: Sequence[str]) -> list[ClusterView]:
        """Query the peers, and raise ``LostMemberError`` if the cluster exists but is silent."""
        views = await self.query(urls)
        if self._exists and not views:
            raise LostMemberError(
                f"{self._config.data_dir} has no data, but an earlier start found that the cluster "
                f"exists: {lost_data_advice(self._config.name)}. To create a new, empty "
                f"cluster instead, delete {self._path}"
            )
        return views

    def seed_url(self) -> str:
        """Return the peer URL that was passed to ``kvstore recover --join``, or ""."""
        if _JOIN not in self._disk.list(self._path):
            return ""
        with closing(self._disk.open_to_read(os.path.join(self._path, _JOIN))) as file:
            return file.read(_URL_BYTES_MAX, 0).decode(errors="replace").strip()

    def load(self) -> None:
        """Read the evidence from earlier starts."""
        if self._is_saved():
            self._exists = True
            names = filter(_MEMBER_ID.fullmatch, self._disk.list(self._path))
            self._lost_ids.update(int(name, 16) for name in names)

    def save(self) -> None:
        """Make the evidence durable."""
        if not self._exists:
            return
        with _logging_failure():
            names = {_SEEN, *(f"{member_id:x}" for member_id in self._lost_ids)}
            _create_markers(self._disk, self._config.data_dir, names)

    def discard_blank_log(self, member_id: int) -> None:
        """Replace a closed log that has no term and no entries with the markers.

        The member directory is renamed to theirs, so a crash leaves exactly one of the two.
        """
        self._exists = True
        self._lost_ids.add(member_id)
        with _logging_failure():
            self._disk.rename(layout(self._config.data_dir).member, self._path)
            self._disk.sync_directory(self._config.data_dir)
            self.save()
            self._disk.remove_tree(layout_of(self._path).wal)

    def clear(self) -> None:
        """Drop the evidence, now that the member has a log."""
        self._exists = False
        self._lost_ids.clear()
        if self._is_saved():
            self._disk.remove_tree(self._path)
            self._disk.sync_directory(self._config.data_dir)

    def _is_saved(self) -> bool:
        return CLUSTER_EXISTS in self._disk.list(self._config.data_dir)
