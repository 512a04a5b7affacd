"""Keeps the deletion of a prefix from covering more keys than it names."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.errors import KvError
from kvstore.types.batch import nested_operations
from kvstore.types.prefixes import check_all_keys, prefix_end
lazy from kvstore.client.neighbors import check_neighbors
lazy from kvstore.documents.keys import completed_prefix


async def _too_wide(change: Change) -> AsyncIterator[t.Notice]:
    request, batch = change.request, change.whole
    operations = nested_operations([*batch.success, *batch.failure])
    deletes = list(filter(None, (each.request_delete_range for each in operations)))
    prefix, folder = request.prefix, completed_prefix(request.prefix)
    # Keys that were selected from a prefix are checked like it, unless all are in its folder.
    if any(each.key != prefix and not each.key.startswith(folder) for each in deletes):
        deletes.append(t.DeleteRangeRequest(prefix, prefix_end(prefix)))
    for delete in deletes:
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
