"""Keeps an uploaded or imported export from undoing the changes that were made after its stamp.

The stamp is ignored if the caller names a Git commit, or shows with an entity tag that it has read
the current keys. ``kvstore apply`` has more evidence, and judges it in ``tools/gitops/drift.py``.
"""

from collections.abc import AsyncIterator

from kvstore import types as t
from kvstore.changes.draft import Draft
from kvstore.changes.errors import HOW_TO_FORCE, conflict, some_keys
from kvstore.changes.host import Host
from kvstore.changes.plan import Plan
from kvstore.changes.reads import LOOKUPS_MAX, read_versions
from kvstore.changes.send import Send
from kvstore.changes.tags import has_read
from kvstore.documents.planning.baseline import Stamp, can_undo
from kvstore.errors import ErrorKind, KvError
from kvstore.util.quoting import counted


async def with_stamp_check(
    host: Host, request: t.ChangeRequest, source: t.DocumentSource, draft: Draft
) -> Draft:
    """Add the notices and the objection of a document's stamp to its plan."""
    plan = draft.plan
    stamp = None if source.patch or source.stored else Stamp.find(source.document)
    if stamp is None or not host.adopt_stamp(stamp, plan.prefix):
        return draft
    notices, objection = await check_stamp(host.send, request, stamp, plan)
    plan = plan._replace(notices=[*plan.notices, *notices])
    return draft._replace(plan=plan, objection=objection or draft.objection)


async def check_stamp(
    send: Send, request: t.ChangeRequest, stamp: Stamp, plan: Plan
) -> tuple[list[t.Notice], KvError | None]:
    """Object to undoing a version that an export has not seen. With ``force``, only warn."""
    # Filling an empty prefix is a restore.
    if has_read(request) or plan.is_filling:
        return [], None
    notices = []
    if (rest := sum(each.before is None for each in plan.changes) - LOOKUPS_MAX) > 0:
        notices.append(unchecked_deletions(rest))
    stale = [key async for key in _stale_keys(send, plan, stamp)]
    if not stale:
        return notices, None
    problem = f"{some_keys(sorted(stale))} changed after this file was exported"
    if request.force:
        notices.append(t.Notice.warning(t.NoticeKind.PLAN, f"{problem}, and this undoes that"))
        return notices, None
    return notices, conflict(
        ErrorKind.KEYS_CHANGED,
        f"{problem}. Nothing was written; export it again and repeat any edits",
    ).advise(
        f", or, to overwrite the changes, {HOW_TO_FORCE}. If the file is the desired state, "
        "remove its '# stamp' lines"
    )


def unchecked_deletions(count: int) -> t.Notice:
    """Return the notice for the added keys whose history was not read, because of the limit."""
    text = f"not checking whether someone deleted {counted(count, 'more added key')}"
    return t.Notice.info(t.NoticeKind.UNCHECKED, text)


async def _stale_keys(send: Send, plan: Plan, stamp: Stamp) -> AsyncIterator[bytes]:
    """Yield the keys whose changes undo an unseen version. For an added key, that is a deletion."""
    for each in plan.changes:
        before = each.before
        if isinstance(before, t.KeyVersion) and can_undo(each) and not stamp.has_seen(before):
            yield each.key
    for position, key in enumerate(each.key for each in plan.changes if each.before is None):
        versions = await read_versions(send, key, stamp.revision) if position < LOOKUPS_MAX else []
        is_stale = not stamp.has_seen(versions[-1]) if versions else stamp.had_key(key)
        if is_stale:
            yield key
