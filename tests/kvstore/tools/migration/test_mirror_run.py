"""A restarted mirror misses no change, or stops."""

import inspect
import shutil
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

import click
import pytest

from kvstore.cli.migrate import make_mirror as command
from kvstore.client import Client, WatchCanceledError
from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.testing import MemoryServer
from kvstore.testing.transports import MemoryTransport
from kvstore.tools.migration.mirror_position import PositionFile
from kvstore.tools.migration.mirror_run import PositionCompactedError, run_mirror
from kvstore.tools.migration.replicator import ClusterMirror, ClusterReplacedError, SourcePrefix


class CaughtUp(KeyboardInterrupt):
    """Interrupts a mirror, as Ctrl-C does."""


class Mirrors:
    """Runs a mirror from ``m/`` to ``n/`` until it has caught up."""

    def __init__(self, source: Client, destination: Client) -> None:
        self.source, self.destination = source, destination
        self.source_id = 1

    def run(
        self,
        *,
        prune: bool = False,
        is_killed: bool = False,
        before_stop: Callable[[], object] = lambda: None,
    ) -> int:
        """Return the number of changes written. A kill loses all but the first saved position."""
        mirror = ClusterMirror(self.source, self.destination, b"m/", b"n/", 2, print)
        file = PositionFile(self.source_id, ["http://source"], 2, (b"m/", b"n/"))
        changes, save, last = mirror.source.changes, file.save, mirror.source.revision()

        def until_caught_up(revision: int, **options: bool) -> Iterator[Any]:
            assert options["reports_idle"], "the position of a quiet prefix would not be saved"
            stream: Any = changes(revision, **options)
            while mirror.next_revision <= last:
                yield next(stream)
            stream.close()
            before_stop()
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


def test_start_without_a_position_names_the_keys_that_it_keeps(
    mirrors: Mirrors, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    mirrors.destination.put(b"n/alice", b"0")
    mirrors.destination.put(b"other", b"kept")
    mirrors.run()
    assert capsys.readouterr().out == ""
    shutil.rmtree(tmp_path / "kvstore")
    mirrors.miss_changes()
    mirrors.run()
    output = capsys.readouterr().out
    assert "has 1 key that the source does not have: n/bob. " in output
    assert "--prune" in output
    assert mirrors.mirrored() == EXPECTED | {b"n/bob": b"1"}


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


def test_stopped_mirror_of_a_quiet_prefix_survives_a_compaction(mirrors: Mirrors) -> None:
    def compact_other_writes() -> None:
        for _ in range(3):
            mirrors.source.put(b"other", b"1")
        mirrors.source.compact(SourcePrefix(mirrors.source, b"", print).revision())

    mirrors.run()
    mirrors.miss_changes()
    mirrors.source.put(b"m/alice", b"1")
    mirrors.source.put(b"m/dave", b"1")
    mirrors.run(before_stop=compact_other_writes)
    mirrors.source.delete(b"m/dave")
    assert mirrors.run() == 1
    assert mirrors.mirrored() == EXPECTED


@pytest.mark.parametrize("is_quiet", [True, False])
def test_running_mirror_passes_a_compaction_only_if_it_missed_nothing(
    mirrors: Mirrors, is_quiet: bool
) -> None:
    def compact_once() -> None:
        if not mirrors.source.get(b"other").count:
            mirrors.source.put(b"other", b"1")
            mirrors.source.delete(b"m/nobody" if is_quiet else b"m/bob")
            raise WatchCanceledError(ErrorKind.COMPACTED.code, "compacted", 4)

    with nullcontext() if is_quiet else pytest.raises(WatchCanceledError):
        mirrors.run(before_stop=compact_once)
    mirrors.miss_changes()
    mirrors.run()
    assert mirrors.mirrored() == EXPECTED


@pytest.mark.parametrize("changes", [1, 2], ids=["fewer keys", "as many keys"])
def test_stop_skips_no_change_that_is_in_flight(mirrors: Mirrors, changes: int) -> None:
    source = mirrors.source
    mirrors.run(
        before_stop=mirrors.miss_changes if changes == 2 else lambda: source.delete(b"m/bob")
    )
    assert mirrors.run() == changes
    assert b"n/bob" not in mirrors.mirrored()


def prune(mirrors: Mirrors, *options: str) -> None:
    """Run the command with --prune, up to the end of its initial copy."""
    context = command.make_mirror.make_context("make-mirror", ["b:2", "--prune", *options])
    with (
        mock.patch.object(command, "connect_remote", return_value=nullcontext(mirrors.destination)),
        mock.patch.object(command, "_cluster_id", id),
        mock.patch.object(command, "describe_not_copied"),
        mock.patch.object(ClusterMirror, "follow"),
    ):
        assert command.make_mirror.callback
        inspect.unwrap(command.make_mirror.callback)(mirrors.source, **context.params)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--prefix=", "use --all"),
        ("--prefix=m/ --no-dest-prefix", "use --all"),
        ("--prefix= --dest-prefix=m-admin/", "use --all"),
        ("--prefix=m/ --all", "omit either"),
        ("--prefix=m", "also covers 'm-admin/'"),
        ("--prefix=m --dry-run", "also covers 'm-admin/'"),
    ],
)
def test_prune_of_unnamed_keys_is_rejected(mirrors: Mirrors, options: str, message: str) -> None:
    mirrors.destination.put(b"m-admin/db", b"1")
    with pytest.raises((click.UsageError, KvError), match=message):
        prune(mirrors, *options.split())
    assert list(SourcePrefix(mirrors.destination, b"", print).names()) == [b"m-admin/db"]


@pytest.mark.parametrize(
    ("options", "deleted", "undo"),
    [
        ("--prefix=m/", 1, "to undo this whole run"),
        ("--prefix=node", 2, "under node/ alone"),
        ("--prefix=m --force", 2, "under m/ alone"),
        ("--all", 4, "to undo this whole run"),
    ],
)
def test_prune_reports_what_it_deleted(
    mirrors: Mirrors, capsys: pytest.CaptureFixture[str], options: str, deleted: int, undo: str
) -> None:
    for key in b"m-admin/db", b"m/old", b"node1", b"node2":
        mirrors.destination.put(key, b"1")
    prune(mirrors, *options.split())
    output = capsys.readouterr().err
    assert f"keys deleted at the destination: {deleted}\n" in output
    assert undo in output
