"""Rejects a command if the keys that its checks have read have changed since (decision 30).

The result depends only on the revision log after the command's revision, which is the same on every
member for as long as it is not compacted.
"""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from kvstore.errors import ErrorKind
from kvstore.store.apply.policies import changed_since
from kvstore.store.commands import Body, ConflictRanges
from kvstore.store.mvcc.footprint import Footprint, Ranges, differs_since, hint_of
from kvstore.store.mvcc.store import Store
from kvstore.types import OPEN_END, PutRequest
from kvstore.util.prefixes import common_prefix
from kvstore.util.time_slicing import Budget, Sliced

FORMAT_WITH_CONFLICT_RANGES: Final = 10
"""The state format of 0.15.0. Below it, no member proposes conflict ranges."""
VERSIONS_MAX: Final = 100_000
"""A command that is older than this many versions is rejected. A change needs a new format."""
OWN_KEY: Final = b""
"""As a range's key, this stands for the key of each put, so that many puts can form a run."""

_STEP: Final = 256
"""Versions compared between budget checks."""
_SCANS_MAX: Final = 64
_PREFIXES_MAX: Final = 16


class _Scan(msgspec.Struct, gc=False):
    """Some ranges that did not change after the revision ``start``, up to the revision ``end``.

    Every key in them has one of the ``prefixes``, which rules out most keys in one call.
    ``own_detail`` is that of ``OWN_KEY``, or 0. It is not in the footprint, and needs no scan.
    """

    footprint: Footprint
    prefixes: tuple[bytes, ...]
    own_detail: int
    start: int = 0
    end: int = 0


class ConflictCheck:
    """Compares conflict ranges with the revision log.

    The plain puts in flight have the same ranges. It remembers how far it has scanned for them, so
    that it reads each version once, however long the queue is. That never affects a result.
    """

    __slots__ = ("_scans",)

    def __init__(self) -> None:
        self._scans: dict[Ranges, _Scan] = {}

    def check(
        self, store: Store, conflicts: ConflictRanges, body: Body, budget: Budget
    ) -> Sliced[None]:
        """Check one command.

        Raises:
            KvError: STALE_CHECK.
        """
        for is_changed in self._steps(store, conflicts, (body,)):
            if is_changed:
                raise ErrorKind.STALE_CHECK.error()
            if budget.spent():
                yield

    def passes_all(
        self, store: Store, conflicts: ConflictRanges, puts: Sequence[PutRequest]
    ) -> bool:
        """Return True if ``check`` would pass each put of a run, and one step shows that."""
        if _age(store, conflicts.revision) + len(puts) > VERSIONS_MAX:
            return False
        for _ in self._steps(store, conflicts, puts):
            return False
        # An earlier put of the run must not change what a later one has read.
        scan = self._scan_of(conflicts.ranges)
        if scan.own_detail and len({put.key for put in puts}) < len(puts):
            return False
        return not [put for put in puts if put.key.startswith(scan.prefixes)]

    def _steps(
        self, store: Store, conflicts: ConflictRanges, bodies: Sequence[Body]
    ) -> Iterator[bool]:
        """Yield True at a conflict, and False where the work may pause."""
        revision, scan = conflicts.revision, self._scan_of(conflicts.ranges)
        own = [each.key for each in bodies if type(each) is PutRequest] if scan.own_detail else ()
        if conflicts.policy_revision != store.policies.revision:
            changed = changed_since(store.policies, conflicts.policy_revision)
            yield scan.footprint.overlaps(changed) or any(changed.overlaps(it, b"") for it in own)
        if revision == store.revision:
            return
        if not reaches(store, revision) or _has_new_hint(store, revision, bodies):
            yield True
        if any(differs_since(store, key, revision, scan.own_detail) for key in own):
            yield True
        is_continued = scan.start <= revision <= scan.end
        position = store.log_position((scan.end if is_continued else revision) + 1)
        while position < store.log_end:
            versions, position = store.log_slice(position, _STEP)
            near = [each for each in versions if each.key.startswith(scan.prefixes)]
            is_changed = any(scan.footprint.is_changed_by(store, each) for each in near)
            if is_changed or position < store.log_end:
                yield is_changed
        scan.start, scan.end = scan.start if is_continued else revision, store.revision

    def _scan_of(self, ranges: Ranges) -> _Scan:
        if (scan := self._scans.get(ranges)) is None:
            if len(self._scans) >= _SCANS_MAX:
                self._scans.clear()
            others = [each for each in ranges if each[1:] != (OWN_KEY, b"")]
            own_detail = max((each[0] for each in ranges if each[1:] == (OWN_KEY, b"")), default=0)
            prefixes = (_prefix_of(key, end) for _, key, end in others)
            few = tuple(prefixes) if len(others) <= _PREFIXES_MAX else (b"",)
            scan = self._scans[ranges] = _Scan(Footprint(others), few, own_detail)
        return scan


def is_current(store: Store, conflicts: ConflictRanges) -> bool:
    """Return whether no key and no policy at all has changed since a command was checked."""
    is_latest = conflicts.revision == store.revision
    return is_latest and conflicts.policy_revision == store.policies.revision


def reaches(store: Store, revision: int) -> bool:
    """Return whether the log has a revision, and few enough later versions to compare."""
    is_readable = store.oldest_revision <= revision <= store.revision
    return is_readable and _age(store, revision) <= VERSIONS_MAX


def _prefix_of(key: bytes, range_end: bytes) -> bytes:
    return b"" if range_end == OPEN_END else common_prefix([key, range_end or key])


def _age(store: Store, revision: int) -> int:
    return store.log_end - store.log_position(revision + 1)


def _has_new_hint(store: Store, revision: int, bodies: Sequence[Body]) -> bool:
    """Return whether a put would inherit another hint now.

    Every put depends on that. Its ranges omit it, so that puts of different keys can form a run.
    """
    hints = store.hints
    return bool(hints.size_bytes) and any(
        hint_of(store, store.get(each.key)) != hint_of(store, store.get(each.key, revision))
        for each in bodies
        if type(each) is PutRequest and each.key in hints.keys
    )
