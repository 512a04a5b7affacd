"""``POST /ui/consequences/…``: what an action would do, for the console's confirmation dialogs.

The path and body are those of the ``/v3`` call that the page is about to make. The checks are
those of the CLI, and read with the caller's permissions.
"""

from typing import Final

from kvstore.changes.grants import check_grant
from kvstore.changes.send import Send
from kvstore.errors import Code, KvError
from kvstore.member.api.json.decode import decode
from kvstore.member.api.response import HttpStatusError
from kvstore.routes.kept_routes import KeptRoutes
from kvstore.types import AuthRoleGrantPermissionRequest
from kvstore.types.calls import CALLS

CHECK_SECONDS_MAX: Final = 10.0
"""A check makes no read after this long, including its time in the queue."""

_METHODS: Final = (
    "auth_disable",
    "lease_revoke",
    "role_delete",
    "role_grant_permission",
    "role_revoke_permission",
    "token_revoke",
    "user_delete",
    "user_revoke_role",
)
_REQUESTS: Final = {row.path[1:]: row.request for row in CALLS if row.method in _METHODS}


async def describe(
    path: str, body: bytes, kept_routes: KeptRoutes, send: Send
) -> dict[str, object]:
    """Return an action's ``summary`` and ``warnings``, and a ``rejection`` if it must not be sent.

    Raises:
        KvError: The action is malformed or would fail.
    """
    # This runs on the thread, where the import does not stall the event loop.
    from kvstore.changes.consequences import Reader, notices_for, summary_of  # noqa: PLC0415

    if path not in _REQUESTS:
        message = f"unknown action; expected one of {', '.join(_REQUESTS)}"
        raise HttpStatusError(404, Code.NOT_FOUND, message)
    action = decode(_REQUESTS[path], body)
    if rejection := await _rejection(action, send):
        return {"summary": [], "warnings": [], "rejection": rejection}
    reader = Reader(send, kept_routes=kept_routes)
    return {
        "summary": await summary_of(reader, action),
        "warnings": [each.text for each in await notices_for(reader, action)],
    }


async def _rejection(action: object, send: Send) -> str:
    """Check a grant here, because the page sends it through etcd's API, which is literal."""
    if isinstance(action, AuthRoleGrantPermissionRequest) and action.perm is not None:
        try:
            await check_grant(send, action.perm, force="--force")
        except KvError as error:
            if error.code is not Code.FAILED_PRECONDITION:
                raise
            return error.cause or error.message
    return ""
