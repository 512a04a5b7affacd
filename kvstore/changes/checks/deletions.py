"""Keeps the deletion of a prefix from covering more keys than it names."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.errors import KvError
from kvstore.types.batch import nested_operations
from kvstore.types.prefixes import check_all_keys
lazy from kvstore.client.neighbors import check_neighbors


async def _too_wide(change: Change) -> AsyncIterator[t.Notice]:
    request, batch = change.request, change.whole
    operations = nested_operations([*batch.success, *batch.failure])
    for delete in filter(None, (each.request_delete_range for each in operations)):
        try:
            if (delete.key, delete.range_end) == (b"\0", t.OPEN_END):
                check_all_keys(b"", all_keys=request.all_keys, spelling="'all_keys'")
            if not request.force:
                await check_neighbors(
                    change.host.send, delete, force="--force ('force' in the API)"
                )
        except KvError as error:
            yield ErrorFinding.of(t.NoticeKind.NEIGHBOR, error)
            return


CHECK: Final = Check(_too_wide, lambda change: change.draft is None)
