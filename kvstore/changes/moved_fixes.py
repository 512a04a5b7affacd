"""Follows emergency fixes into the folders that a plan renames.

A plan has no renames, only deleted and added keys. A folder's successor is the one whose added keys
most resemble its deleted ones. For example, a fix has changed ``mail/port`` from 25 to 2525, and a
plan deletes that key and adds ``email/port``. With 2525, the fix is *carried* to the new name. With
25, it is *lost*. Any other value is a deliberate replacement.

A lost fix cannot be kept, because no plan writes what its source lacks. It rejects the plan.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.changes.emergency_fixes import (
    Replaced,
    describe_fix,
    is_emergency,
    possible_deletions,
    value_of,
)
from kvstore.changes.reads import read_versions
from kvstore.changes.send import Send
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.values import DEPTH_MAX
from kvstore.util.quoting import counted, escape_bytes

_HOLDERS_MAX: Final = 16
"""A name or value that more folders share does not tell them apart."""

type _Files = dict[bytes, bytes]
"""The values of the keys that are directly in one folder, by the last part of their names."""


class MovedFix(NamedTuple):
    """An emergency fix whose key gets another name.

    Attributes:
        change: The deletion of the old key. If the fix has deleted that, it has no ``before``.
        is_carried: Whether the new key gets the fix's value. Otherwise, the fix is lost.
    """

    change: PlannedChange
    new_key: bytes
    fix: t.KeyVersion
    replaced: Replaced
    is_carried: bool


class _Renames:
    """The folders that a plan's deleted keys move to. All names are full keys."""

    def __init__(self, changes: Sequence[PlannedChange], desired: Collection[bytes]) -> None:
        old = _by_folder(
            {it.key: it.before.value for it in changes if it.before and it.value is None}
        )
        new = _by_folder(
            {it.key: it.value for it in changes if not it.before and it.value is not None}
        )
        self._likely = _successors(old, new)
        remaining = {*_folders_of(key) for key in desired} if self._likely else set()
        self._certain = {
            folder: successor
            for folder, successor in self._likely.items()
            if folder not in remaining and _is_same_folder(old[folder], new[successor])
        }
        self._origins = {successor: folder for folder, successor in self._certain.items()}

    def likely_name(self, key: bytes) -> bytes | None:
        """Return a key's new name, even if only that key may have moved."""
        folder, name = _split(key)
        return self._likely[folder] + name if folder in self._likely else self.new_name(key)

    def new_name(self, key: bytes) -> bytes | None:
        """Return a key's new name, if its whole folder has moved."""
        return _translated(key, self._certain)

    def old_name(self, key: bytes) -> bytes | None:
        """Return a key's former name, if its whole folder has moved."""
        return _translated(key, self._origins)


async def find_moved_fixes(
    send: Send, prefix: bytes, changes: Sequence[PlannedChange], names: Collection[bytes]
) -> list[MovedFix]:
    """Find the fixes that a plan carries or loses, given the names that its source has."""
    changes = [each for each in changes if each.changes_value]
    deleted = {each.key: each for each in changes if each.value is None}
    added = {each.key: each.value for each in changes if each.before is None}
    if not (deleted and added):
        return []
    desired = {prefix + name for name in names}
    renames = _Renames(changes, desired)
    new_keys = {
        key: new
        for key, change in deleted.items()
        if isinstance(change.before, t.KeyVersion) and is_emergency(change.before)
        if (new := renames.likely_name(key)) and (new in added or new not in desired)
    }
    absent = {old: key for key in added if (old := renames.old_name(key)) and old not in deleted}
    suspects, _ = await possible_deletions(send, prefix, list(absent))
    new_keys |= {key: absent[key] for key in suspects}

    moved = []
    for key, new_key in new_keys.items():
        versions = await read_versions(send, key)
        if not versions or not is_emergency(fix := versions[-1]):
            continue
        replaced, value = Replaced.by(fix, versions[:-1]), added.get(new_key)
        is_carried = value == value_of(fix)
        is_lost = value in replaced.values
        # Without a value that matches, only the rest of the folder shows that the key has moved.
        if value is None or (replaced.is_compacted and not is_lost):
            is_lost = (is_lost or replaced.is_compacted) and renames.new_name(key) is not None
        if is_carried or is_lost:
            change = deleted.get(key, PlannedChange(key, None, value))
            moved.append(MovedFix(change, new_key, fix, replaced, is_carried))
    return moved


def describe_lost(lost: Sequence[MovedFix], source: str) -> str:
    """Name the first of some lost fixes, and say how to keep them."""
    first = lost[0]
    text = (
        f"{describe_fix(first.change, first.fix)}, and its move to "
        f"{escape_bytes(first.new_key)} would undo that"
    )
    if others := len(lost) - 1:
        text += f" and {counted(others, 'other emergency change')}"
    return f"{text}. Repeat the fix under the new name in {source}"


def _successors(old: Mapping[bytes, _Files], new: Mapping[bytes, _Files]) -> dict[bytes, bytes]:
    """Return for each old folder the new one that shares the most traits with it, if any does."""
    holders = defaultdict(list)
    for folder, files in new.items():
        for trait in _traits(folder, files):
            holders[trait].append(folder)
    successors = {}
    for folder, files in old.items():
        votes: Counter[bytes] = Counter()
        for name, value in _traits(folder, files):
            if len(sharing := holders.get((name, value), ())) <= _HOLDERS_MAX:
                # A longer common path is better evidence than a value that happens to be equal.
                votes.update(dict.fromkeys(sharing, 1 + name.count(b"/")))
        if votes:
            successors[folder] = max(votes, key=votes.__getitem__)
    return successors


def _traits(folder: bytes, files: _Files) -> Iterator[tuple[bytes, bytes | None]]:
    """Yield what a rename preserves: each key's last part with its value, and its name's ends."""
    for name, value in files.items():
        yield name, value
        for outer in _folders_of(folder + name):
            yield folder.removeprefix(outer) + name, None


def _is_same_folder(old: _Files, new: _Files) -> bool:
    """Check whether the keys have the same names, or at least half keep their name and value."""
    return old.keys() == new.keys() or 2 * len(old.items() & new.items()) >= min(len(old), len(new))


def _by_folder(values: Mapping[bytes, bytes]) -> dict[bytes, _Files]:
    folders: defaultdict[bytes, _Files] = defaultdict(dict)
    for key, value in values.items():
        folder, name = _split(key)
        folders[folder][name] = value
    return folders


def _translated(key: bytes, folders: Mapping[bytes, bytes]) -> bytes | None:
    for folder in _folders_of(key):
        if folder in folders:
            return folders[folder] + key.removeprefix(folder)
    return None


def _folders_of(key: bytes) -> Iterator[bytes]:
    """Yield the folders that contain a key, innermost first, and at most ``DEPTH_MAX``."""
    folder = key
    for _ in range(min(key.count(b"/") + 1, DEPTH_MAX)):
        folder, _name = _split(folder)
        yield folder
        folder = folder[:-1]


def _split(key: bytes) -> tuple[bytes, bytes]:
    folder, slash, name = key.rpartition(b"/")
    return folder + slash, name
