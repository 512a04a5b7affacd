"""Recognizes emergency fixes, which ``apply`` and ``promote`` keep until their source has them.

A fix is a version whose message has the emergency mark. It is pending while the source still has
the value that the fix replaced. Each source adds its own evidence to that rule.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.reads import LOOKUPS_MAX
from kvstore.changes.send import Send
from kvstore.client.lowlevel import is_unknown_call
from kvstore.documents.planning.changes import PlannedChange
from kvstore.errors import KvError
from kvstore.types import calls
from kvstore.util.quoting import counted, escape_bytes, escape_text

IN_EMERGENCY: Final = "in an emergency"

_EMERGENCY_MARK: Final = "[emergency] "
"""Members put this before the message of an emergency change."""
_HISTORY_PAGES_MAX: Final = 10


class Replaced(NamedTuple):
    """The state before an emergency fix, or before a series of them.

    Attributes:
        values: The values that the fixes replaced. None is a missing key.
        oldest: The version before the first fix, or else the oldest fix that is still stored.
    """

    values: Sequence[bytes | None]
    oldest: t.KeyVersion

    @classmethod
    def by(cls, fix: t.KeyVersion, earlier: Sequence[t.KeyVersion]) -> Replaced:
        """Look back from a fix through its key's earlier versions, which are oldest first."""
        values: list[bytes | None] = []
        version, older = fix, list(earlier)
        while is_emergency(version):
            if version.version == 1:
                values.append(None)
            if not older:
                break
            version = older.pop()
            values.append(value_of(version))
        return cls(values, version)

    @property
    def is_compacted(self) -> bool:
        """Whether the value before the first fix is unknown."""
        return is_emergency(self.oldest) and self.oldest.version != 1


def is_emergency(version: t.KeyVersion) -> bool:
    """Check whether a version was written in an emergency."""
    return version.message.startswith(_EMERGENCY_MARK)


def value_of(version: t.KeyVersion) -> bytes | None:
    """Return a version's value, or None for a deletion."""
    return None if version.deleted else version.value


async def possible_deletions(
    send: Send, prefix: bytes, keys: Sequence[bytes]
) -> tuple[Sequence[bytes], int]:
    """Select the missing keys that a fix may have deleted, and count those that stay unchecked.

    Any key can be deleted in an emergency, whatever its policy. If there are too many to look each
    one up, the prefix's history shows which are worth it.
    """
    if len(keys) <= LOOKUPS_MAX:
        return keys, 0
    deleted, is_complete = await _recent_deletions(send, prefix)
    selected = [key for key in keys if key in deleted]
    others = [] if is_complete else [key for key in keys if key not in deleted]
    return selected + others[:LOOKUPS_MAX], len(others[LOOKUPS_MAX:])


async def _recent_deletions(send: Send, prefix: bytes) -> tuple[set[bytes], bool]:
    """Return the keys that fixes have deleted, and whether that covers the whole history."""
    deleted: set[bytes] = set()
    request = t.PrefixHistoryRequest(prefix)
    for _ in range(_HISTORY_PAGES_MAX):
        try:
            page = await send(calls.PREFIX_HISTORY, request)
        except KvError as error:
            if not is_unknown_call(error):
                raise
            return deleted, True  # etcd has no emergencies.
        for change in page.changes:
            if change.written and change.written.deleted and is_emergency(change.written):
                deleted.add(change.key)
        if not page.next_key:
            return deleted, True
        request = replace(request, revision=page.next_revision, from_key=page.next_key)
    return deleted, False


def describe_fix(change: PlannedChange, fix: t.KeyVersion) -> str:
    """Say who made the fix that a change would undo, and why."""
    return _describe(change, IN_EMERGENCY, fix)


def kept_notice(
    change: PlannedChange, fix: t.KeyVersion, source: str, *, for_console: bool = False
) -> t.Notice:
    """Return the notice that a plan omits a change, because it would undo a fix."""
    advice = (
        f"copy it to {source}"
        if for_console
        else f"copy it to {source}, or pass --force to undo it"
    )
    text = f"keeping an emergency fix: {describe_fix(change, fix)}; {advice}"
    return t.Notice("info", t.NoticeKind.KEPT_FIX, text, change.subject)


def undone_notice(change: PlannedChange, when: str, version: t.KeyVersion | None) -> t.Notice:
    """Return the warning that a change replaces someone else's version."""
    text = f"{_describe(change, when, version)}, and this plan undoes that"
    return t.Notice.warning(t.NoticeKind.PLAN, text)


def unchecked_notice(count: int) -> t.Notice:
    """Return the notice about the added keys whose history was not read."""
    text = f"not checking whether someone deleted {counted(count, 'more added key')}"
    return t.Notice.info(t.NoticeKind.UNCHECKED, text)


def _describe(change: PlannedChange, when: str, version: t.KeyVersion | None) -> str:
    action = "retyped" if change.is_marker else change.kind
    if change.changes_value:
        action = "changed" if change.before else "deleted"
    text = f"{escape_bytes(change.subject)} was {action} {when}"
    if version is not None:
        text += f" by {escape_text(version.user)}" if version.user else ""
        text += f" at revision {version.revision}"
        text += f' ("{escape_text(version.message)}")' if version.message else ""
    return text
