"""The check that keeps a change to the gateway's documents from admitting the wrong callers."""

from kvstore import types as t
from kvstore.changes.errors import conflict, how_to_force
from kvstore.errors import ErrorKind
from kvstore.types import NoticeKind


def check_gateway(request: t.ChangeRequest, response: t.ChangeResponse) -> None:
    """Turn the objections to gateway documents (``gateway_objections.py``) into a rejection."""
    # A past state must be restorable as it was, even if its documents could not be written today.
    is_restore = request.revert is not None
    if not is_restore and (problems := _take(response, NoticeKind.INVALID_DOCUMENT)):
        raise ErrorKind.INVALID_GATEWAY_DOCUMENT.detailed(problems)
    kinds = NoticeKind.INVALID_DOCUMENT, NoticeKind.UNINTENDED_ACCESS
    if not request.force and (problems := _take(response, *kinds)):
        raise conflict(
            ErrorKind.UNINTENDED_ACCESS, f"{problems}; to write it anyway, {how_to_force(request)}"
        )


def _take(response: t.ChangeResponse, *kinds: str) -> str:
    """Remove the first notice of some kinds, and state it as an error. The others stay."""
    notices = [each for each in response.notices if each.kind in kinds]
    if not notices:
        return ""
    response.notices.remove(notices[0])
    more = f", and there are {len(notices)} such problems in all" if notices[1:] else ""
    return f"{notices[0].text}. Nothing was written{more}"
