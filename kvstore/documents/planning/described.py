"""The changes of a plan as a document's writer sees them: with types, and without markers."""

from collections.abc import Iterable, Iterator

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.type_markers import is_marker


def document_changes(planned: Iterable[t.PlannedKey]) -> Iterator[t.DocumentChange]:
    """Yield the change of each key that holds a value."""
    for each in planned:
        before = each.before or t.KeyVersion()
        if not is_marker(each.key, each.value or before.value):
            old_type = Hint.decode(before.hint).kind
            new_type = Hint.decode(each.hint).kind if each.sets_hint else old_type
            change = t.DocumentChange(each.change, each.key, before.value, each.value, old_type)
            change.type, change.masked = "" if each.change == "deleted" else new_type, each.masked
            yield change
