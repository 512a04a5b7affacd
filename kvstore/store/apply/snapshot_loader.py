"""The snapshot loader, which builds a new state machine and leaves the current one untouched."""

from itertools import accumulate, compress
from operator import is_
from typing import Any, Final

import msgspec
from msgpack import Unpacker
from msgpack.exceptions import UnpackException

from kvstore.errors import StateError, UnsupportedStateError
from kvstore.store.apply.dedup import OriginRow
from kvstore.store.apply.publisher import Publisher
from kvstore.store.apply.snapshot_counter import VersionCounter
from kvstore.store.apply.snapshot_excerpt import Excerpt
from kvstore.store.apply.snapshot_format import FORMAT, FORMAT_WITHOUT_TIMES, TAG_ORDER, Tag
from kvstore.store.apply.snapshot_sections import SECTIONS
from kvstore.store.apply.state_machine import StateLimits, StateMachine
from kvstore.store.auth.store import RoleRow, UserRow
from kvstore.store.auth.tokens import TokenSink
from kvstore.store.commands import Downgrade
from kvstore.store.lease.lessor import Lessor
from kvstore.store.mvcc.restore import Restoration
from kvstore.store.mvcc.revision_log import Attribution, version_bytes
from kvstore.store.mvcc.store import Store
from kvstore.types import AlarmMember, KeyValue, LeaseId, Member, MemberId
from kvstore.util.time_slicing import Budget, Sliced


class _Head(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    tag: int
    format: int
    index: int
    term: int
    revision: int
    compacted_revision: int
    effects_hash: int
    cluster_version: str
    downgrade_enabled: bool
    downgrade_target: str
    roster_version: int
    auth_enabled: bool
    auth_revision: int
    time: int = 0


class _VersionsRow(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    tag: int
    records: list[KeyValue]
    time_steps: list[int] = []
    attributions: list[tuple[int, Attribution]] = []


class _End(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    tag: int
    users: int
    roles: int
    leases: int
    versions: int
    sections: dict[str, int] = {}


# Bounds a partially received row. A row exceeds 64 KiB by at most one version, whose size is
# bounded by the request size limit.
_BUFFER_BYTES_MAX: Final = 1 << 30


_VERSIONS_STARTS: Final = tuple([bytes((0x90 + size, Tag.VERSIONS)) for size in (2, 3, 4)])
"""The prefix of a VERSIONS row: an array of two to four elements, and the tag."""
_decode_versions = msgspec.msgpack.Decoder(_VersionsRow).decode


_ROW_LENGTHS: Final[dict[int, int]] = {
    **dict.fromkeys((Tag.ALARM, Tag.ORIGIN, Tag.USERS, Tag.ROLES, Tag.LEASES), 2),
    Tag.SECTION: 3,
}
"""The lengths of the rows that are decoded element by element."""


def _unsupported(part: str) -> UnsupportedStateError:
    return UnsupportedStateError(f"snapshot has {part}; use the version that wrote it, or newer")


class SnapshotLoader:
    """An incremental snapshot parser that produces a state machine.

    Args:
        hub: Passed to the new machine; not notified during loading.
        lessor: An empty lessor, distinct from the current machine's.
        limits: Passed to the new machine.
        budget: Passed to the new machine, and used to slice ``finish``.
        tokens: Passed to the new machine; not notified during loading.

    Attributes:
        unshared_bytes: After ``share_with``, the size of the versions that were not shared.
    """

    __slots__ = (
        "_consumed_bytes",
        "_counter",
        "_counts",
        "_dangling",
        "_end",
        "_excerpt",
        "_fed_bytes",
        "_head",
        "_machine",
        "_position",
        "_section_counts",
        "_shared",
        "_unpacker",
        "_versions",
        "budget",
        "unshared_bytes",
    )

    def __init__(
        self,
        hub: Publisher,
        lessor: Lessor,
        limits: StateLimits,
        budget: Budget,
        tokens: TokenSink,
    ) -> None:
        self._machine = StateMachine([], hub, lessor, limits, budget, tokens)
        self.budget = budget
        # Bytes fed to the unpacker, and bytes consumed as complete rows.
        self._fed_bytes = self._consumed_bytes = 0
        self._unpacker = Unpacker(use_list=False, max_buffer_size=_BUFFER_BYTES_MAX)
        self._head: _Head | None = None
        self._end: _End | None = None
        self._position = 0
        self._section_counts: dict[str, int] = {}
        self._versions = Restoration()
        self._shared: Store | None = None
        self.unshared_bytes = 0
        self._counter: VersionCounter | None = None
        self._excerpt: Excerpt | None = None
        self._counts = dict.fromkeys((Tag.USERS, Tag.ROLES, Tag.LEASES, Tag.VERSIONS), 0)
        # Keys whose latest version so far refers to a missing lease and must be superseded.
        self._dangling: set[bytes] = set()

    def share_with(self, store: Store) -> None:
        """Reuse the versions that a live store already has, so that memory does not double."""
        self._shared = store

    def count_only(self, excerpt: Excerpt | None = None) -> VersionCounter:
        """Discard versions, hints, leases and retained history, so that memory use stays constant.

        ``finish`` then checks the stream, and returns a state without them. An ``excerpt``
        receives the versions and hints before they are discarded.
        """
        self._excerpt = excerpt
        self._counter = VersionCounter()
        return self._counter

    def feed(self, chunk: bytes) -> None:
        """Parse the next chunk.

        Raises:
            UnsupportedStateError: A newer version wrote the stream.
            StateError: The stream is malformed.
        """
        try:
            versions = self._decode_single_row(chunk)
            if versions is not None:
                self._check_order(Tag.VERSIONS)
                self._load_versions(versions)
                return
            self._unpacker.feed(chunk)
            self._fed_bytes += len(chunk)
            for row in self._unpacker:
                self._consumed_bytes = self._unpacker.tell()
                self._load_row(row)
        except msgspec.ValidationError as error:
            raise _unsupported(f"a field that this version cannot decode ({error})") from error
        except (UnpackException, ValueError, TypeError, LookupError, OverflowError) as error:
            raise StateError(f"cannot decode snapshot: {error}") from error

    def _decode_single_row(self, chunk: bytes) -> _VersionsRow | None:
        """Decode a chunk that is exactly one VERSIONS row. This common case is 3x faster."""
        # In the middle of a row, the chunk could be client data that only looks like a row.
        # ``tell`` alone cannot detect this, because it also counts partial rows.
        if not chunk.startswith(_VERSIONS_STARTS) or self._consumed_bytes != self._fed_bytes:
            return None
        try:
            return _decode_versions(chunk)
        except msgspec.DecodeError:
            return None

    def finish(self) -> Sliced[StateMachine]:
        """Return the state machine as of the snapshot's index.

        Raises:
            StateError: The stream is truncated or inconsistent.
        """
        head = self._head
        end = self._end
        if head is None or end is None:
            raise StateError("snapshot is truncated")
        expected_counts = (end.users, end.roles, end.leases, end.versions)
        for (tag, count), expected in zip(self._counts.items(), expected_counts, strict=True):
            if count != expected:
                raise StateError(f"snapshot has {count} {tag.name.lower()}; expected {expected}")
        if self._section_counts != end.sections:
            raise StateError(
                f"snapshot has the sections {self._section_counts}; expected {end.sections}"
            )
        if self._dangling:
            raise StateError(f"snapshot has {len(self._dangling)} keys attached to missing leases")
        yield from self._versions.sort_keys(self.budget)
        machine = self._machine
        machine.store.restore(self._versions, head.revision, head.compacted_revision, head.time)
        machine.state_format = head.format
        machine.applied_index = head.index
        machine.applied_term = head.term
        machine.effects_hash = head.effects_hash
        machine.cluster_version = head.cluster_version
        machine.downgrade = Downgrade(head.downgrade_enabled, head.downgrade_target)
        machine.roster.version = head.roster_version
        machine.auth.restored(head.auth_revision, enabled=head.auth_enabled)
        machine.expiries.since = machine.store.revision
        machine.failures.clearing_index = head.index
        if machine.policies.revision:
            # A snapshot does not say at which revisions its policies changed.
            machine.policies.timeline.add(b"", head.revision)
        return machine

    def _load_row(self, row: tuple[Any, ...]) -> None:
        tag = row[0]
        self._check_order(tag)
        if len(row) > _ROW_LENGTHS.get(tag, len(row)):
            raise _unsupported(f"an unknown field in a row of kind {tag}")
        machine = self._machine
        match tag:
            case Tag.VERSIONS:
                self._load_versions(msgspec.convert(row, _VersionsRow))
            case Tag.LEASES if self._counter is None:
                machine.lessor.import_(msgspec.convert(row[1], list[tuple[int, int, int, int]]))
            case Tag.USERS:
                for user in msgspec.convert(row[1], list[UserRow]):
                    machine.auth.restore_user(user)
            case Tag.ROLES:
                for role in msgspec.convert(row[1], list[RoleRow]):
                    machine.auth.restore_role(role)
            case Tag.ORIGIN:
                machine.origins.restore(msgspec.convert(row[1], OriginRow))
            case Tag.MEMBER:
                padded = row if len(row) > 3 else (*row, 0)
                self._load_member(msgspec.convert(padded, tuple[int, Member, int, int]))
            case Tag.REMOVED:
                padded = row if len(row) > 3 else (*row, 0)
                self._load_removed(msgspec.convert(padded, tuple[int, int, tuple[str, ...], int]))
            case Tag.ALARM:
                machine.set_alarms((*machine.alarms, msgspec.convert(row[1], AlarmMember)))
            case Tag.SECTION:
                self._load_section(row[1], row[2])
            case Tag.HEAD:
                self._load_head(row)
            case Tag.END:
                self._end = msgspec.convert(row, _End)
        if tag in self._counts and tag != Tag.VERSIONS:
            self._counts[tag] += len(row[1])

    def _check_order(self, tag: int) -> None:
        position = TAG_ORDER.get(tag)
        if position is None:
            raise _unsupported(f"a row of unknown kind {tag}")
        is_misplaced = position < self._position or (self._head is None) != (tag == Tag.HEAD)
        if self._end is not None or is_misplaced:
            raise StateError(f"snapshot has an out-of-order row of kind {tag}")
        self._position = position

    def _load_section(self, name: str, rows: tuple[Any, ...]) -> None:
        section = SECTIONS.get(name)
        if section is None:
            raise _unsupported(f"an unknown section {name!r}")
        if self._counter is None or section.is_summarized:
            section.load(self._machine, rows)
        elif name == "hints" and self._excerpt is not None:
            self._excerpt.take_hints(msgspec.convert(rows, list[tuple[bytes, int, str]]))
        self._section_counts[name] = self._section_counts.get(name, 0) + len(rows)

    def _load_head(self, row: tuple[Any, ...]) -> None:
        # Check the format first, because other formats have different fields.
        if not FORMAT_WITHOUT_TIMES <= row[1] <= FORMAT:
            raise UnsupportedStateError(
                f"unsupported snapshot format {row[1]} (this version reads "
                f"{FORMAT_WITHOUT_TIMES} to {FORMAT}); use the version that wrote it, or newer"
            )
        self._head = msgspec.convert(row, _Head)

    def _load_member(self, row: tuple[int, Member, int, int]) -> None:
        _, member, log_id, replaced = row
        roster = self._machine.roster
        roster.members[MemberId(member.ID)] = member
        if log_id:
            roster.log_ids[MemberId(member.ID)] = log_id
        if replaced:
            roster.successors[MemberId(member.ID)] = MemberId(replaced)

    def _load_removed(self, row: tuple[int, int, tuple[str, ...], int]) -> None:
        _, member_id, urls, log_id = row
        roster = self._machine.roster
        roster.removed[MemberId(member_id)] = urls
        if log_id:
            roster.log_ids[MemberId(member_id)] = log_id

    def _load_versions(self, row: _VersionsRow) -> None:
        assert self._head is not None, "versions come after the head"
        self._counts[Tag.VERSIONS] += len(row.records)
        times = list(accumulate(row.time_steps))
        if len(times) != (len(row.records) if self._head.format > FORMAT_WITHOUT_TIMES else 0):
            raise StateError("snapshot does not have exactly one timestamp per version")
        if self._counter is None:
            self._keep_versions(row, times)
        else:
            self._counter.take(row.records, self._head.compacted_revision)
            if self._excerpt is not None:
                self._excerpt.take_versions(row.records)
        revision = (self._counter or self._versions).revision
        if revision > self._head.revision:
            raise StateError(f"snapshot has an out-of-order version at revision {revision}")

    def _keep_versions(self, row: _VersionsRow, times: list[int]) -> None:
        if self._shared is not None:
            loaded, row.records = row.records, self._shared.reuse(row.records)
            unshared = compress(loaded, map(is_, loaded, row.records, strict=False))
            self.unshared_bytes += sum(map(version_bytes, unshared))
        moved = self._versions.take(row.records, times, row.attributions)
        if self._machine.policies:
            self._machine.policies.charge(row.records)
        if self._versions.index.versions(b"") is not None:
            raise StateError("snapshot has a version without a key")
        lessor = self._machine.lessor
        for previous_lease, record in moved:
            key = record.key
            if previous_lease:
                lessor.detach(LeaseId(previous_lease), key)
                self._dangling.discard(key)
            if record.lease:
                # Only superseded versions may refer to a revoked lease.
                if lessor.exists(LeaseId(record.lease)):
                    lessor.attach(LeaseId(record.lease), key)
                else:
                    self._dangling.add(key)
