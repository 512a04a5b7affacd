"""The snapshot writer, which serializes the state while writes continue."""

from collections.abc import Generator, Iterable, Iterator
from itertools import islice
from operator import sub
from typing import TYPE_CHECKING, Final

import msgspec
from msgpack import Packer

from kvstore.store.apply.snapshot_format import FORMAT_WITHOUT_TIMES, Tag
from kvstore.store.apply.snapshot_sections import SECTIONS, Row
from kvstore.store.command_formats import oldest_form
from kvstore.store.mvcc.revision_log import Attribution
from kvstore.types import KeyValue

if TYPE_CHECKING:
    from kvstore.store.apply.state import ReplicatedState

CHUNK_BYTES_MAX: Final = 1 << 18
_GROUP_BYTES: Final = 1 << 16
_GROUP_ROWS: Final = 128
_GROUP_ROLES: Final = 32
_GROUP_SECTION_ROWS: Final = 32
_SLOTS: Final = 256

_encode: Final = msgspec.msgpack.Encoder().encode


class Capture:
    """A point-in-time view of the state at one applied index.

    Small tables are copied immediately. Versions are read lazily from the revision log, which is
    pinned so that compaction cannot sweep unread ones.

    Attributes:
        index: The index of the last included entry.
        term: The term of that entry.
        is_abandoned: Whether ``abandon`` was called.
    """

    __slots__ = (
        "_closed",
        "_compacted",
        "_has_times",
        "_leases",
        "_log_end",
        "_pin",
        "_roles",
        "_rows",
        "_sections",
        "_store",
        "_times",
        "_users",
        "index",
        "is_abandoned",
        "term",
    )

    def __init__(self, state: ReplicatedState) -> None:
        store = state.store
        self.index = state.applied_index
        self.term = state.applied_term
        self._store = store
        self._times = store.times_view()
        self._log_end = store.log_end
        self._compacted = store.compacted_revision
        self._leases = state.lessor.export()
        self._users = state.auth.export_users()
        self._roles = (oldest_form(row)[0] for row in state.auth.export_roles())
        self._sections = {name: section.export(state) for name, section in SECTIONS.items()}
        roster = state.roster
        self._rows: list[tuple[object, ...]] = [
            (
                int(Tag.HEAD),
                state.state_format,
                self.index,
                self.term,
                store.revision,
                store.compacted_revision,
                state.effects_hash,
                state.cluster_version,
                state.downgrade.enabled,
                state.downgrade.target_version,
                roster.version,
                state.auth.enabled,
                state.auth.revision,
            )
        ]
        self._has_times = state.state_format > FORMAT_WITHOUT_TIMES
        if self._has_times:
            self._rows[0] = (*self._rows[0], store.time)
        for key, member in sorted(roster.members.items()):
            fields = (member.ID, member.name, member.peerURLs, member.clientURLs, member.isLearner)
            row = (int(Tag.MEMBER), fields, roster.log_ids.get(key, 0))
            replaced = roster.successors.get(key)
            self._rows.append(row if replaced is None else (*row, replaced))
        for key, urls in sorted(roster.removed.items()):
            removed = (int(Tag.REMOVED), key, urls)
            log_id = roster.log_ids.get(key, 0)
            self._rows.append((*removed, log_id) if log_id else removed)
        for alarm in state.alarms:
            self._rows.append((int(Tag.ALARM), (alarm.memberID, int(alarm.alarm))))
        for origin in state.origins.rows():
            self._rows.append((int(Tag.ORIGIN), origin))
        self._closed = self.is_abandoned = False
        self._pin = store.pin()

    def chunks(self) -> Iterator[bytes]:
        """Yield the stream in chunks of at most 256 KiB, each cheap to produce.

        An empty chunk is a chance to pause while skipping compacted versions that have not been
        swept yet.
        """
        for group in self._groups():
            if not group:
                yield group
            for start in range(0, len(group), CHUNK_BYTES_MAX):
                yield group[start : start + CHUNK_BYTES_MAX]

    def close(self) -> None:
        """Unpin the log so that sweeping can resume. Idempotent, and implied by a full read."""
        if not self._closed:
            self._closed = True
            self._sections = {}
            self._store.unpin(self._pin)

    def abandon(self) -> None:
        """Close the capture on behalf of its reader, which must then stop reading."""
        self.is_abandoned = True
        self.close()

    def _groups(self) -> Iterator[bytes]:
        pack = Packer().pack
        for start in range(0, len(self._rows), _GROUP_ROWS):
            yield b"".join([pack(row) for row in self._rows[start : start + _GROUP_ROWS]])
        counts = []
        for tag, rows, size in (
            (Tag.USERS, self._users, _GROUP_ROWS),
            (Tag.ROLES, self._roles, _GROUP_ROLES),
            (Tag.LEASES, self._leases, _GROUP_ROWS),
        ):
            count = 0
            while group := list(islice(rows, size)):
                count += len(group)
                yield pack((int(tag), group))
            counts.append(count)
        section_counts: dict[str, int] = {}
        for name, section in self._sections.items():
            if count := (yield from _section_groups(name, section)):
                section_counts[name] = count
        versions = 0
        for records, times, attributions in self._version_groups():
            versions += len(records)
            if not records:
                yield b""
            elif self._has_times:
                steps = list(map(sub, times, (0, *times), strict=False))
                row = (int(Tag.VERSIONS), records, steps)
                yield _encode((*row, list(attributions.items())) if attributions else row)
            else:
                yield pack((int(Tag.VERSIONS), records))
        yield pack((int(Tag.END), *counts, versions, *([section_counts] if section_counts else [])))

    def _version_groups(self) -> Iterator[tuple[list[Row], list[int], dict[int, Attribution]]]:
        """Yield groups of versions, timestamps and attributions, small enough for one step.

        Empty groups let the caller pause while a group is slow to fill.
        """
        store = self._store
        ordinal = 0
        group: list[tuple[object, ...]] = []
        times: list[int] = []
        attributed: dict[int, Attribution] = {}
        size = 0
        while ordinal < self._log_end:
            assert not self._closed, "capture read after close"
            start = ordinal
            records, ordinal = store.log_slice(start, _SLOTS, self._log_end)
            survivors = store.survivors(records, self._compacted)
            # Read the timestamps now: these versions may be swept at the next yield.
            timestamps = self._times.of(survivors) if self._has_times else [0] * len(survivors)
            attributions = store.attributions(start, ordinal)
            self._pin.read_upto = ordinal
            taken = 0
            for position, r in enumerate(survivors, 1):
                group.append(
                    (r.key, r.create_revision, r.mod_revision, r.version, r.value, r.lease)
                )
                size += len(r.key) + len(r.value)
                if size >= _GROUP_BYTES or len(group) == _GROUP_ROWS:
                    attributed |= _attributions_of(survivors[taken:position], attributions)
                    yield group, times + timestamps[taken:position], attributed
                    group, times, attributed = [], [], {}
                    size = 0
                    taken = position
            times += timestamps[taken:]
            attributed |= _attributions_of(survivors[taken:], attributions)
            if not taken and ordinal < self._log_end:
                yield [], [], {}
        self.close()
        if group:
            yield group, times, attributed


def _attributions_of(
    records: list[KeyValue], known: dict[int, Attribution]
) -> dict[int, Attribution]:
    """Return the known attributions of some versions, by revision."""
    if not known:
        return {}
    return {r.mod_revision: known[r.mod_revision] for r in records if r.mod_revision in known}


def _section_groups(name: str, rows: Iterable[Row | None]) -> Generator[bytes, None, int]:
    """Yield the SECTION rows of one table, and return the number of rows in the table."""
    packer = Packer()
    head = packer.pack_array_header(3) + packer.pack(int(Tag.SECTION)) + packer.pack(name)
    group: list[bytes] = []
    count = size = 0
    for row in rows:
        if row is None:
            yield b""
            continue
        group.append(packer.pack(row))
        count += 1
        size += len(group[-1])
        if size >= _GROUP_BYTES or len(group) == _GROUP_SECTION_ROWS:
            yield b"".join([head, packer.pack_array_header(len(group)), *group])
            group, size = [], 0
    if group:
        yield b"".join([head, packer.pack_array_header(len(group)), *group])
    return count
