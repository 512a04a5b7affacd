"""The keys that a write's checks have read, so that it commits only if they are unchanged.

A call's ``CallContext.reads`` collects it, and ``Backend.propose`` attaches it to the command as
conflict ranges (``kvstore/store/apply/conflicts.py``).

Starting over after every conflict would starve a write to a shared layer, which reads the layers of
all services. A check can therefore add its reads as a *part*, with a function that checks again
only the keys that have changed::

    revision   10               14                   15
               plan and check   refresh: recheck     propose with revision 14
                                the changes 11..14

Reads *by name* are those of layers, in which a key with an unrelated name does not conflict at all
(``related_names.py``).
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, Self

from msgspec.structs import replace

from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.related_names import RelatedNames
from kvstore.store.apply.conflicts import FORMAT_WITH_CONFLICT_RANGES, reaches
from kvstore.store.apply.policies import changed_since
from kvstore.store.commands import NO_METADATA, ConflictRanges, WriteMetadata
from kvstore.store.mvcc.footprint import Detail, Footprint, Ranges
from kvstore.store.mvcc.keyrange import upper_bound
from kvstore.util.prefixes import common_prefix
from kvstore.util.time_slicing import Budget, Sliced

if TYPE_CHECKING:
    from kvstore.store.apply import StateMachine
    from kvstore.store.mvcc.store import Store
    from kvstore.types import KeyValue

RANGES_MAX: Final = 256
"""A command has at most this many ranges of each detail. Beyond that, neighbors are joined."""

_STEP: Final = 256

type Recheck = Callable[[list[bytes]], Awaitable[bool]]
"""Takes the keys that have changed, and returns whether a check still has the same outcome."""


class Access(Protocol):
    """The part of ``SystemAccess`` that reads the revision log."""

    @property
    def store(self) -> Store:
        """This member's store."""

    async def sliced[T](self, work: Callable[[Budget], Sliced[T]]) -> T:
        """Run long work without stalling the member."""


class _Part(NamedTuple):
    footprint: Footprint
    recheck: Recheck | None
    """Without it, a change requires a new attempt."""
    is_by_name: bool


class ReadSet:
    """The reads of one attempt. None of them may be older than the set itself.

    Attributes:
        revision: The checks hold for the keys at this revision, unless they have changed since.
        footprint: The reads whose change requires a new attempt.
    """

    __slots__ = (
        "_busy_key",
        "_names",
        "_parts",
        "_policy_revision",
        "_sealed",
        "footprint",
        "revision",
    )

    def __init__(self, store: Store) -> None:
        self.revision: int = store.revision
        self.footprint = Footprint()
        self._policy_revision = store.policies.revision
        self._parts: list[_Part] = []
        self._sealed: WriteMetadata | None = None
        self._names: RelatedNames | None = None
        self._busy_key = b""

    @classmethod
    def begin(cls, machine: StateMachine) -> Self | None:
        """Return an empty set, or None if the cluster's state format has no conflict ranges."""
        return cls(machine.store) if machine.state_format >= FORMAT_WITH_CONFLICT_RANGES else None

    @property
    def names(self) -> RelatedNames:
        """Decides which keys affect the reads by name. Until it has keys, all of them do."""
        if self._names is None:
            self._names = RelatedNames()
        return self._names

    def add_part(self, footprint: Footprint, recheck: Recheck) -> None:
        """Add the reads of a check that can be repeated for only some keys."""
        self._parts.append(_Part(footprint, recheck, is_by_name=False))

    def add_by_name(self, footprint: Footprint, recheck: Recheck | None = None) -> None:
        """Add ranges in which only related names matter, perhaps as a part."""
        self._parts.append(_Part(footprint, recheck, is_by_name=True))

    def busy_key(self, store: Store) -> bytes:
        """Return a key that was read and has changed since, if one is known."""
        if self._busy_key or not reaches(store, self.revision):
            return self._busy_key
        # A transaction's own conditions may have failed.
        versions, _ = store.log_slice(store.log_position(self.revision + 1), _STEP)
        keys = (each.key for each in versions)
        return next((key for key in keys if self.footprint.detail_of(key) >= Detail.TYPES), b"")

    def is_latest(self, store: Store) -> bool:
        """Return whether no key and no policy at all has changed on this member."""
        return self.revision == store.revision and self._policy_revision == store.policies.revision

    def seal(self, ranges: Ranges) -> None:
        """Give an empty set its only ranges, so that many writes can share it."""
        conflicts = ConflictRanges(self.revision, self._policy_revision, ranges)
        self._sealed = WriteMetadata(conflicts=conflicts)

    def added_to(self, metadata: WriteMetadata) -> WriteMetadata:
        """Return a write's metadata with the conflict ranges. This is a hot path."""
        if self._sealed is None:
            return replace(metadata, conflicts=self.conflict_ranges())
        if metadata is NO_METADATA:
            return self._sealed
        return replace(metadata, conflicts=self._sealed.conflicts)

    def conflict_ranges(self) -> ConflictRanges:
        """Return the form that a command carries. It may cover more than was read."""
        ranges = [*self.footprint]
        for part in self._parts:
            ranges += self.names.with_gaps(part.footprint) if part.is_by_name else part.footprint
        return ConflictRanges(self.revision, self._policy_revision, bounded(ranges))

    async def is_unchanged(self, access: Access) -> bool:
        """Return whether nothing that requires a new attempt has changed on this member."""
        parts = [each for each in self._parts if each.recheck is None]
        return await access.sliced(partial(self._changes, access.store, parts)) is not None

    async def commit[T](
        self, access: Access, write: Callable[[], Awaitable[T]], has_time: Callable[[], bool]
    ) -> T:
        """Make a write that carries this set, and repeat it while the checks still hold.

        Raises:
            KvError: The write failed, or STALE_CHECK if it needs a new attempt.
        """
        is_valid = not self._parts or await self._refresh(access)
        while is_valid:
            try:
                return await write()
            except KvError as error:
                if not ErrorKind.STALE_CHECK.matches(error):
                    raise
            is_valid = has_time() and await self._refresh(access)
        raise ErrorKind.STALE_CHECK.error()

    async def _refresh(self, access: Access) -> bool:
        """Advance to this member's revision, or return False if a check no longer holds."""
        store = access.store
        if self.is_latest(store):
            return True
        revision, policy_revision = store.revision, store.policies.revision
        changes = await access.sliced(partial(self._changes, store, self._parts))
        if changes is None:
            return False
        for part, keys in zip(self._parts, changes, strict=True):
            if keys and part.recheck and not await part.recheck(list(keys)):
                return False
        self.revision, self._policy_revision = revision, policy_revision
        return True

    def _changes(
        self, store: Store, parts: list[_Part], budget: Budget
    ) -> Sliced[list[dict[bytes, None]] | None]:
        """Return the changed keys of each part, or None if a new attempt is needed."""
        if self._policy_revision != store.policies.revision:
            policies = changed_since(store.policies, self._policy_revision)
            if self.footprint.overlaps(policies) or any(
                part.footprint.overlaps(policies) for part in parts
            ):
                return None
        changes: list[dict[bytes, None]] = [{} for _ in parts]
        position, end = store.log_position(self.revision + 1), store.log_end
        # A compaction may happen between two slices.
        while reaches(store, self.revision):
            if position >= end:
                return changes
            versions, position = store.log_slice(position, _STEP, end)
            for version in versions:
                if self.footprint.is_changed_by(store, version):
                    self._busy_key = version.key
                    return None
                for part, keys in zip(parts, changes, strict=True):
                    if self._affects(store, version, part):
                        self._busy_key = version.key
                        if part.recheck is None:
                            return None
                        keys[version.key] = None
            if budget.spent():
                yield
        return None

    def _affects(self, store: Store, version: KeyValue, part: _Part) -> bool:
        is_changed = part.footprint.is_changed_by(store, version)
        return is_changed and not (part.is_by_name and self.names.exclude(version.key))


def bounded(ranges: list[tuple[int, bytes, bytes]]) -> Ranges:
    """Return at most ``RANGES_MAX`` ranges of each detail that cover the given ones."""
    if len(ranges) <= RANGES_MAX:
        return tuple(ranges)
    result: list[tuple[int, bytes, bytes]] = []
    for detail in sorted({each[0] for each in ranges}):
        own = sorted({(key, end) for each, key, end in ranges if each == detail})
        result += [(detail, *each) for each in _joined(own)]
    return tuple(result)


def _joined(ranges: list[tuple[bytes, bytes]]) -> Iterable[tuple[bytes, bytes]]:
    """Join sorted ranges, except across the widest gaps, where keys have least in common."""
    if len(ranges) <= RANGES_MAX:
        return ranges
    shared = [len(common_prefix([one[0], other[0]])) for one, other in pairwise(ranges)]
    gaps = sorted(range(len(shared)), key=shared.__getitem__)[: RANGES_MAX - 1]
    cuts = [0, *sorted(gap + 1 for gap in gaps), len(ranges)]
    groups = (ranges[start:end] for start, end in pairwise(cuts))
    return [_covering(group) for group in groups]


def _covering(ranges: list[tuple[bytes, bytes]]) -> tuple[bytes, bytes]:
    if len(ranges) == 1:
        return ranges[0]
    # The ranges of a footprint are never open.
    return ranges[0][0], max(upper_bound(*each) or b"" for each in ranges)
