"""Finds the keys that the caller may not write, before anything is written."""

from collections.abc import AsyncIterator, Collection
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.changes.errors import some_keys
from kvstore.errors import ErrorKind, KvError


def precedes_store(change: Change) -> bool:
    """Return whether the store's own errors must be found without writing.

    The store checks a batch itself. If another finding rejects one, these errors come first,
    because forcing it would not get past them.
    """
    return change.has_plan() or (change.draft is None and change.is_objected)


def denial(keys: Collection[bytes]) -> KvError:
    """Return the error that names the keys which the caller may not write."""
    error = ErrorKind.PERMISSION_DENIED.error()
    error.hint = f"this change needs write permission on {some_keys(sorted(keys))}"
    return error


async def _forbidden(change: Change) -> AsyncIterator[t.Notice]:
    written = change.draft.plan.changes if change.draft else change.writes.puts
    if forbidden := await change.host.forbidden([each.key for each in written]):
        error = denial(forbidden) if change.draft else ErrorKind.PERMISSION_DENIED.error()
        if change.draft and not change.request.for_console:
            error.hint += "; root can allow it with 'kvstore role grant-permission'"
        yield ErrorFinding.of(t.NoticeKind.FORBIDDEN, error)


CHECK: Final = Check(_forbidden, precedes_store)
