"""Runs a mirror from its saved position, so that a restart misses no deletion.

========================================  =====================================================
At the start                              The mirror
========================================  =====================================================
no position, or an empty destination      copies the current keys, and names the others
the destination is as the mirror left it  follows the changes from the position
something else has been written there     copies the keys as of the position, and then follows
the position is compacted                 stops
the source was replaced                   stops, even with ``prune``
``prune``                                 copies the current keys, and deletes the others
========================================  =====================================================
"""

from collections.abc import Callable

from kvstore.client import WatchCanceledError
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.tools.migration.mirror_position import Position, PositionFile
from kvstore.tools.migration.replicator import ClusterMirror, ClusterReplacedError


class PositionCompactedError(KvError):
    """The source no longer has the changes that the mirror missed."""

    def __init__(self) -> None:
        super().__init__(
            Code.OUT_OF_RANGE,
            "the source has compacted changes that are not mirrored yet, so the destination may "
            "have keys that were deleted. Run this with --prune and without --rev, to copy all "
            "keys again and delete the destination's other keys under the prefix",
        )


def run_mirror(mirror: ClusterMirror, file: PositionFile, revision: int, *, prune: bool) -> None:
    """Mirror until an error occurs. A ``revision`` above 1 replaces the saved position.

    Raises:
        KvError: Either side rejected a request, or the mirror cannot continue from its position.
        ConfigError: The position cannot be read or saved.
    """
    # As in etcdctl, revision 1 is the empty store, so everything is copied.
    if revision <= 1:
        revision = _catch_up(mirror, file, None if revision else _load(mirror, file), prune=prune)

    def save(*, immediately: bool = False) -> None:
        file.save(mirror.next_revision, mirror.destination_revision, immediately=immediately)

    try:
        _follow(mirror, revision, save)
    except KeyboardInterrupt:
        mirror.next_revision = mirror.source.skip_quiet(mirror.next_revision)
        raise
    except ClusterReplacedError:
        # There is no revision to resume from.
        mirror.next_revision = 0
        raise
    finally:
        if mirror.next_revision:
            save(immediately=True)


def _follow(mirror: ClusterMirror, revision: int, save: Callable[[], None]) -> None:
    """Follow the changes, even past a compaction of revisions that changed only other keys."""
    while True:
        mirror.source.start_tally(revision)
        try:
            mirror.follow(revision, on_progress=save)
        except WatchCanceledError as error:
            revision = mirror.source.skip_quiet(mirror.next_revision)
            if not error.compact_revision or revision == mirror.next_revision:
                raise
        else:
            return


def _if_readable[T](read: Callable[[], T]) -> T | None:
    """Return a fact about the destination, or None if the mirror's user may only write there."""
    try:
        return read()
    except KvError as error:
        if error.code != Code.PERMISSION_DENIED:
            raise
        return None


def _load(mirror: ClusterMirror, file: PositionFile) -> Position | None:
    """Return the saved position, unless the destination has no key that it could be about."""
    saved = file.load()
    if saved is None:
        return None
    path, position = saved
    if _if_readable(mirror.destination.is_empty):
        path.unlink()
        return None
    if (
        position.source_id != file.source_id
        or position.next_revision > mirror.source.revision() + 1
    ):
        error = ClusterReplacedError("source")
        error.hint = f"to mirror this source over the destination's keys, delete {path}"
        raise error
    return position


def _catch_up(
    mirror: ClusterMirror, file: PositionFile, position: Position | None, *, prune: bool
) -> int:
    """Give the destination the keys of one source revision, and return the next revision."""
    if position is None or prune:
        revision = mirror.source.revision()
        if not prune:
            _if_readable(mirror.report_extra_keys)
        if position is None:
            # A key that an interrupted copy has written may be deleted before the next one.
            file.save(revision + 1, 0, immediately=True)
        mirror.copy(revision)
        if prune:
            mirror.prune()
        file.save(revision + 1, mirror.destination_revision, immediately=True)
    elif position.destination_revision == _if_readable(mirror.destination.revision):
        mirror.destination_revision = position.destination_revision
        return position.next_revision
    else:
        try:
            mirror.copy(position.next_revision - 1)
        except KvError as error:
            if ErrorKind.COMPACTED.matches(error):
                raise PositionCompactedError from error
            raise
    return mirror.next_revision
