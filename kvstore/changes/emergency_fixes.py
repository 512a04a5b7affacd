"""Recognizes emergency fixes, which ``apply`` and ``promote`` keep until their source has them.

A fix is a version whose message has the emergency mark. It is pending while the source still has
the value that the fix replaced. Each source adds its own evidence to that rule.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.planning.changes import PlannedChange
from kvstore.util.quoting import counted, escape_bytes, escape_text

IN_EMERGENCY: Final = "in an emergency"

_EMERGENCY_MARK: Final = "[emergency] "
"""Members put this before the message of an emergency change."""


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


def kept_notice(
    change: PlannedChange, fix: t.KeyVersion, source: str, *, for_console: bool = False
) -> t.Notice:
    """Return the notice that a plan omits a change, because it would undo a fix."""
    advice = (
        f"copy it to {source}"
        if for_console
        else f"copy it to {source}, or pass --force to undo it"
    )
    text = f"keeping an emergency fix: {_describe(change, IN_EMERGENCY, fix)}; {advice}"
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
