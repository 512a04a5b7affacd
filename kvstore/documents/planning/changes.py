"""Computes the changes that bring a store to a desired state, and splits them into transactions."""

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from kvstore.documents.hints import Hint
from kvstore.documents.type_markers import is_marker, subject_of
from kvstore.errors import ConfigError
from kvstore.types import (
    BatchRequest,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    KeyHint,
    PolicyValidateRequest,
    PutRequest,
    RequestOp,
    RolloutChange,
)

if TYPE_CHECKING:
    from kvstore.documents.parsing.key_file import Document
    from kvstore.documents.planning.listing import StoredValue

OPERATION_BYTES: Final = 64
"""An upper bound on the encoding overhead of one operation and its condition."""


class PlannedChange(NamedTuple):
    """A change to one key.

    Attributes:
        key: The full key.
        before: The stored item, or None if the key does not exist.
        value: The new value, or None to delete the key.
        hint: The new hint, or None to keep the stored one.
        old_hint: The stored hint.
    """

    key: bytes
    before: StoredValue | None
    value: bytes | None
    hint: str | None = None
    old_hint: str = ""

    @property
    def kind(self) -> str:
        """The kind of change: ``added``, ``changed``, ``deleted``, ``retyped`` or ``moved``."""
        if self.value is None:
            return "deleted"
        if self.before is None:
            return "added"
        if self.value != self.before.value or not (self.hint or self.old_hint) or self.hint is None:
            return "changed"
        old, new = Hint.decode(self.old_hint), Hint.decode(self.hint)
        return "moved" if old.kind == new.kind and old != new else "retyped"

    @property
    def base_revision(self) -> int:
        """The key's mod revision when the plan was made, or 0 if it did not exist."""
        return _revision(self.before)

    @property
    def changes_value(self) -> bool:
        """Whether it changes more than a type or a position."""
        return not self.is_marker and self.kind not in ("retyped", "moved")

    @property
    def new_type(self) -> str:
        """The type that the key has afterward, or an empty string if it has none."""
        hint = self.old_hint if self.hint is None else self.hint
        return "" if self.value is None else Hint.decode(hint).kind

    @property
    def is_marker(self) -> bool:
        """Whether the change adds or deletes a type marker."""
        return self.key.endswith(b"/") and is_marker(self.key, self._content)

    @property
    def subject(self) -> bytes:
        """The key whose value or type changes."""
        return subject_of(self.key, self._content)

    @property
    def _content(self) -> bytes:
        return self.value or (self.before.value if self.before else b"")

    def is_done(self, item: StoredValue | None, hint: str = "") -> bool:
        """Check whether the key has the desired value and hint, regardless of who wrote them."""
        if item is None:
            return self.value is None
        return self.value == item.value and self.hint in (None, hint)

    def is_current(self, item: StoredValue | None) -> bool:
        """Check whether the key is unchanged since the plan was made."""
        return _revision(item) == _revision(self.before)

    def condition(self) -> Compare:
        """Return the condition that the key is unchanged since the plan was made."""
        revision = _revision(self.before)
        return Compare(target=CompareTarget.MOD, key=self.key, mod_revision=revision)

    def operation(self) -> RequestOp:
        """Return the operation that makes the change. An existing key keeps its lease."""
        if self.value is None:
            return RequestOp(request_delete_range=DeleteRangeRequest(self.key))
        keeps_lease = self.before is not None
        return RequestOp(request_put=PutRequest(self.key, self.value, ignore_lease=keeps_lease))

    def for_rollout(self) -> RolloutChange:
        """Return the change as a part of a rollout."""
        return RolloutChange(
            self.key,
            _revision(self.before),
            deleted=self.value is None,
            value=self.value or b"",
            hint=self.hint or "",
            sets_hint=self.hint is not None,
        )


def batch_of(changes: Sequence[PlannedChange], conditions: list[Compare]) -> BatchRequest:
    """Return the request that makes some changes in one revision, if all conditions hold."""
    return BatchRequest(conditions, [each.operation() for each in changes], hints=_hints(changes))


def validation_of(changes: Sequence[PlannedChange], *, whole: bool) -> PolicyValidateRequest:
    """Return the request that checks changes, and if ``whole``, the rules that span keys."""
    puts = [PutRequest(key, value) for key, _, value, *_ in changes if value is not None]
    deletes = [DeleteRangeRequest(key) for key, _, value, *_ in changes if value is None]
    return PolicyValidateRequest(puts, deletes, whole, _hints(changes))


def _hints(changes: Sequence[PlannedChange]) -> list[KeyHint]:
    return [KeyHint(c.key, c.hint) for c in changes if c.hint is not None and c.value is not None]


def values_by_key(document: Document) -> dict[bytes, bytes]:
    """Return a document's values by full key.

    Raises:
        ConfigError: A key is empty.
    """
    values = {document.prefix + key: value for key, value in document.values.items()}
    if b"" in values:
        raise ConfigError("cannot store an empty key: set a prefix or give the key a name")
    return values


def changes_of(
    wanted: Mapping[bytes, bytes], stored: Mapping[bytes, StoredValue]
) -> list[PlannedChange]:
    """Return the changes that turn ``stored`` into ``wanted``, sorted by key."""
    changes = []
    for key in sorted(wanted.keys() | stored.keys()):
        change = PlannedChange(key, stored.get(key), wanted.get(key))
        if not change.is_done(change.before):
            changes.append(change)
    return changes


def in_batches(
    changes: Iterable[PlannedChange], operations_max: int, bytes_max: int
) -> list[Sequence[PlannedChange]]:
    """Split changes into transactions, with deletions last. A key's markers stay with it.

    Args:
        changes: At least one change.
        operations_max: The maximum number of keys per transaction.
        bytes_max: The maximum request size. A larger change gets its own transaction.
    """
    groups: dict[bytes, list[PlannedChange]] = {}
    for change in sorted(changes, key=lambda change: change.value is None):
        groups.setdefault(change.subject, []).append(change)
    batches: list[list[PlannedChange]] = [[]]
    size = count = 0
    for group in groups.values():
        group_size = size_of(group)
        if count and (count == operations_max or size + group_size > bytes_max):
            batches.append([])
            size = count = 0
        batches[-1] += group
        size, count = size + group_size, count + 1
    return list(batches)


def size_of(changes: Iterable[PlannedChange]) -> int:
    """Return an upper bound on the size of some changes in a request."""
    return sum(
        (2 if hint is None else 3) * len(key) + len(value or b"") + OPERATION_BYTES
        for key, _, value, hint, _ in changes
    )


def always_false(key: bytes) -> Compare:
    """Return a condition that is always false."""
    return Compare(CompareResult.LESS, CompareTarget.VERSION, key, version=0)


def _revision(item: StoredValue | None) -> int:
    """Return the key's mod revision, or 0 if it does not exist."""
    return 0 if item is None else item.revision
