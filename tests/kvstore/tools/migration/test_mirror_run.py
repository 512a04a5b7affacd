"""A restarted mirror misses no change, or stops."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from kvstore.client import Client, WatchCanceledError
from kvstore.errors import ConfigError, ErrorKind
from kvstore.testing import MemoryServer
from kvstore.testing.transports import MemoryTransport
from kvstore.tools.migration.mirror_position import PositionFile
from kvstore.tools.migration.mirror_run import PositionCompactedError, run_mirror
from kvstore.tools.migration.replicator import ClusterMirror, ClusterReplacedError, SourcePrefix


class CaughtUp(BaseException):
    """Interrupts a mirror, as Ctrl-C does."""


class Mirrors:
    """Runs a mirror from ``m/`` to ``n/`` until it has caught up."""

    def __init__(self, source: Client, destination: Client) -> None:
        self.source, self.destination = source, destination
        self.source_id = 1

    def run(self, *, prune: bool = False, is_killed: bool = False) -> int:
        """Return the number of changes written. A kill loses all but the first saved position."""
        mirror = ClusterMirror(self.source, self.destination, b"m/", b"n/", 2, print)
        file = PositionFile(self.source_id, ["http://source"], 2, (b"m/", b"n/"))
        changes, save, last = mirror.source.changes, file.save, mirror.source.revision()

        def until_caught_up(revision: int) -> Iterator[Any]:
            stream: Any = changes(revision)
            while mirror.next_revision <= last:
                yield next(stream)
            stream.close()
            raise CaughtUp

        def save_once(*args: int, immediately: bool) -> None:
            if not file.path.exists():
                save(*args, immediately=immediately)

        with (
            mock.patch.object(mirror.source, "changes", until_caught_up),
            mock.patch.object(file, "save", save_once if is_killed else save),
            pytest.raises(CaughtUp),
        ):
            run_mirror(mirror, file, 0, prune=prune)
        return mirror.total

    def mirrored(self) -> dict[bytes, bytes]:
        return {pair.key: pair.value for pair in self.destination.get(b"n/", b"n0").kvs}

    def miss_changes(self) -> None:
        self.source.delete(b"m/bob")
        self.source.put(b"m/carol", b"1")


EXPECTED = {b"n/alice": b"1", b"n/carol": b"1"}


@pytest.fixture
def mirrors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mirrors]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with MemoryServer() as one, MemoryServer() as other:
        source, destination = Client(), Client()
        source.transport = MemoryTransport(one, 10.0, None)
        destination.transport = MemoryTransport(other, 10.0, None)
        source.put(b"m/alice", b"1")
        source.put(b"m/bob", b"1")
        yield Mirrors(source, destination)


@pytest.mark.parametrize(("is_killed", "written"), [(False, 2), (True, 4)])
def test_restart_mirrors_missed_deletions(mirrors: Mirrors, is_killed: bool, written: int) -> None:
    mirrors.destination.put(b"n/own", b"kept")
    mirrors.run(is_killed=is_killed)
    mirrors.miss_changes()
    assert mirrors.run() == written
    assert mirrors.mirrored() == EXPECTED | {b"n/own": b"kept"}


@pytest.mark.parametrize("end", [b"", b"n0"], ids=["one key", "all keys"])
def test_restart_restores_keys_that_the_destination_lost(mirrors: Mirrors, end: bytes) -> None:
    mirrors.run()
    mirrors.destination.delete(b"n/alice", end)
    mirrors.miss_changes()
    mirrors.run()
    assert mirrors.mirrored() == EXPECTED


@pytest.mark.parametrize(
    ("is_killed", "error"), [(False, WatchCanceledError), (True, PositionCompactedError)]
)
def test_compacted_position_needs_prune(mirrors: Mirrors, is_killed: bool, error: type) -> None:
    mirrors.destination.put(b"other", b"kept")
    mirrors.run(is_killed=is_killed)
    before = mirrors.mirrored()
    mirrors.miss_changes()
    mirrors.source.compact(SourcePrefix(mirrors.source, b"", print).revision())
    for _ in range(2):
        with pytest.raises(error):
            mirrors.run()
    assert mirrors.mirrored() == before
    mirrors.run(prune=True)
    assert mirrors.mirrored() == EXPECTED
    assert mirrors.destination.get(b"other").count == 1
    assert mirrors.run() == 0


def test_replaced_source_is_not_mirrored_even_with_prune(mirrors: Mirrors) -> None:
    mirrors.run()
    mirrors.source_id = 3
    mirrors.miss_changes()
    with pytest.raises(ClusterReplacedError) as raised:
        mirrors.run(prune=True)
    assert b"n/bob" in mirrors.mirrored()
    Path(raised.value.hint.rpartition("delete ")[2]).unlink()
    mirrors.run(prune=True)
    assert mirrors.mirrored() == EXPECTED


def test_unwritable_position_stops_the_mirror_before_it_writes(
    mirrors: Mirrors, tmp_path: Path
) -> None:
    (tmp_path / "kvstore").write_text("")
    with pytest.raises(ConfigError, match="set XDG_STATE_HOME"):
        mirrors.run()
    assert mirrors.mirrored() == {}


def test_restart_needs_no_read_permission_at_the_destination(mirrors: Mirrors) -> None:
    mirrors.run()
    mirrors.miss_changes()
    with mock.patch.object(
        mirrors.destination, "get", side_effect=ErrorKind.PERMISSION_DENIED.error()
    ):
        mirrors.run()
    assert mirrors.mirrored() == EXPECTED
