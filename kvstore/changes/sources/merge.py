"""Merges an edit of a document, key by key, with the changes made since its text was read.

The edit is planned against the keys that its author saw, so a secret whose mask was left alone is
no change. Each change then moves onto the current keys.
"""

from kvstore import types as t
from kvstore.changes.errors import conflict
from kvstore.changes.host import Host
from kvstore.changes.reads import read_state
from kvstore.documents.editing.stored import document_keys, stored_tree
from kvstore.documents.hints import Hint
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import Listing
from kvstore.documents.planning.planner import ChangeSet
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.util.quoting import escape_bytes


async def read_base(host: Host, prefix: bytes, revision: int) -> Listing:
    """Read the keys that an edit started from."""
    try:
        return Listing.of(
            await read_state(host, t.PrefixStateRequest(prefix, revision, reveal=True))
        )
    except KvError as error:
        if error.code is not Code.OUT_OF_RANGE or ErrorKind.FUTURE_REVISION.matches(error):
            raise
    raise conflict(
        ErrorKind.CANNOT_MERGE,
        f"the document has changed, and cannot be merged because revision {revision} was "
        "compacted; read it again, and repeat the edit",
    )


def merged(prefix: bytes, edit: ChangeSet, base: Listing, current: Listing) -> ChangeSet:
    """Return an edit's changes to the current keys, with a notice for each conflict.

    Raises:
        ShapeError: Together, the two sides are no document, as with ``db`` and ``db/host``.
    """
    changes, notices = [], list(edit.notices)
    for mine in edit.changes:
        key = mine.key
        change = mine._replace(before=current.items.get(key), old_hint=current.hints.get(key, ""))
        theirs = _content(current, key)
        if theirs != _content(base, key):
            is_same = theirs == (None if mine.value is None else (mine.value, mine.new_type))
            # A position is not worth a conflict.
            if is_same or mine.kind == "moved":
                continue
            if mine.hint is None and mine.value is not None:
                change = change._replace(hint=mine.old_hint)
            text = f"another client has also changed {escape_bytes(key)}"
            notices.append(t.Notice("warning", t.NoticeKind.CONFLICT, text, key))
        changes.append(change)
    after = document_keys(prefix, _after(current, changes))
    stored_tree(prefix, after)
    is_emptying = edit.is_emptying and not after.items
    return edit._replace(changes=changes, notices=notices, is_emptying=is_emptying)


def _content(listing: Listing, key: bytes) -> tuple[bytes, str] | None:
    """Return a key's value and type, without its position."""
    item = listing.items.get(key)
    return None if item is None else (item.value, Hint.decode(listing.hints.get(key, "")).kind)


def _after(listing: Listing, changes: list[PlannedChange]) -> Listing:
    items, hints = dict(listing.items), dict(listing.hints)
    for change in changes:
        if change.value is None:
            items.pop(change.key, None)
        else:
            items[change.key] = t.KeyVersion(value=change.value)
            hints[change.key] = change.old_hint if change.hint is None else change.hint
    return listing._replace(items=items, hints=hints)
