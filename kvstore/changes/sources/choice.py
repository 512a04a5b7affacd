"""Chooses the planner for a request's source."""

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.draft import Draft
from kvstore.changes.host import Host
from kvstore.changes.sources import undo
from kvstore.changes.sources.copy import plan_copy
from kvstore.changes.sources.document import plan_document
from kvstore.changes.sources.keys import plan_keys
from kvstore.changes.sources.last_change import find_last_change
from kvstore.changes.sources.promote import plan_promotion
from kvstore.changes.sources.revert import plan_restore, plan_revert


async def resolved(
    host: Host, request: t.ChangeRequest, response: t.ChangeResponse
) -> tuple[t.ChangeRequest, list[t.Notice]]:
    """Replace "the last change" in a request with its revision, and return a notice about that."""
    if request.revert is None or not request.revert.last:
        return request, []
    response.undone_revision, notice = await find_last_change(host, request.prefix)
    return replace(request, revert=t.RevertSource(undo=response.undone_revision)), [notice]


async def plan_source(host: Host, request: t.ChangeRequest) -> Draft:
    """Plan a request that is not a batch."""
    if request.document is not None:
        return await plan_document(host, request, request.document)
    if request.keys is not None:
        return await plan_keys(host, request, request.keys)
    if request.copy is not None:
        return await plan_copy(host, request, request.copy)
    if request.promote is not None:
        return await plan_promotion(host, request, request.promote)
    assert request.revert is not None, "the request has a source"
    if request.revert.undo:
        return await undo.plan_undo(host, request.revert.undo)
    return await (plan_restore if request.revert.backup else plan_revert)(
        host, request, request.revert
    )
