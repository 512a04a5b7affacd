"""``POST /ui/change``: the console's adapter to the engine.

The body and the response are a ``ChangeRequest`` and a ``ChangeResponse``. Like a command, and
unlike the RPC, this accepts a change that exceeds one request or one transaction.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.changes.client import ClientHost, change
from kvstore.changes.consequences import KeyChanges, Reader, summary_of
from kvstore.changes.plan import Plan
from kvstore.changes.send import Send
from kvstore.changes.sources.stamps import check_stamp
from kvstore.documents.planning.baseline import Stamp, is_origin
from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.member.api.json.decode import decode
from kvstore.member.api.json.encode import encode
from kvstore.member.console.listings import KEYS_MAX
from kvstore.member.console.queries import detach
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext
from kvstore.types import calls
from kvstore.types.prefixes import check_all_keys

BYTES_MAX: Final = 128 * 1024 * 1024
"""The most stored bytes that a plan reads."""
VALUES_MAX: Final = 8 * KEYS_MAX
"""The most JSON values in a request. A key of an import has up to seven."""


class _Request(t.ChangeRequest):
    """The ``stamp`` is the comment that ends an imported export."""

    stamp: str = ""


class _Host(ClientHost):
    def __init__(self, send: Send, caller: CallContext, backend: Backend) -> None:
        super().__init__(
            send, None, has_message=bool(caller.message), is_emergency=caller.emergency
        )
        self.done = self.total = 0
        self.kept_routes = backend.kept_routes
        self._view = backend.view

    async def releases(self) -> tuple[bool, dict[bytes, bytes]]:
        return self._view.may_have_previous_release, (await super().releases())[1]

    def progress(self, done: int, total: int) -> None:
        self.done, self.total = done, total

    def check_read(self, keys: Sequence[t.PastKey], /) -> None:
        size = sum(len(it.value) for each in keys for it in (each.past, each.current) if it)
        if len(keys) > KEYS_MAX or size > BYTES_MAX:
            limits = f"{KEYS_MAX:,} keys or {BYTES_MAX >> 20} MiB"
            raise ConfigError(f"this involves over {limits}: choose a longer prefix")


async def make_change(
    body: bytes, caller: CallContext, send: Send, backend: Backend
) -> msgspec.Raw:
    """Plan, check and commit a change. A dry run also reports who gains or loses a route.

    Raises:
        KvError: The change is malformed or rejected.
    """
    fields = msgspec.structs.asdict(decode(_Request, body, VALUES_MAX))
    stamp = Stamp.find(fields.pop("stamp"))
    request = t.ChangeRequest(**fields)
    request.for_console = True
    for operation in request.batch.success if request.batch and request.all_keys else ():
        if deletion := operation.request_delete_range:
            check_all_keys(deletion.key.removeprefix(b"\0"), all_keys=True, spelling="'all_keys'")
    host = _Host(send, caller, backend)
    if not request.dry_run:
        await detach()
    try:
        response = await change(host, request)
    except KvError as error:
        if host.total > 1 and not ErrorKind.KEYS_CHANGED.matches(error):
            applied = f"{host.done} of {host.total} transactions were applied"
            message = f"{error.cause or error.message}; {applied}"
            raise KvError(error.code, message, hint=error.hint, kind=error.kind) from None
        raise
    if request.dry_run:
        response = await _offer_force(_Host(send, caller, backend), request, response)
        # As in a command, the commit is safe because it names the revisions of this plan.
        if stamp is not None:
            await _check_stamp(send, request, stamp, response)
        # The warnings say why the routes cannot be read.
        with suppress(KvError):
            summary = await summary_of(
                Reader(send, kept_routes=host.kept_routes), _writes(request, response)
            )
            response.notices[:0] = [t.Notice.note(t.NoticeKind.ACCESS, line) for line in summary]
    return msgspec.Raw(encode(response))


async def _offer_force(
    host: _Host, request: t.ChangeRequest, response: t.ChangeResponse
) -> t.ChangeResponse:
    """Let the user force a deletion that covers a neighbor, once they see all that it would do.

    That rejection ends the checks, so only a forced dry run has the findings of the others.
    """
    rejection = response.rejection
    if request.batch is None or rejection is None:
        return response
    if rejection.kind != ErrorKind.COVERS_NEIGHBOR.label:
        return response
    forced = await change(host, msgspec.structs.replace(request, force=True))
    if forced.rejection is not None:
        return response
    forced.rejection = msgspec.structs.replace(rejection, is_forceable=True)
    return forced


async def _check_stamp(
    send: Send, request: t.ChangeRequest, stamp: Stamp, response: t.ChangeResponse
) -> None:
    """Reject the plan of an import that would undo the changes after its export."""
    if not response.changes:
        return
    # The response has no header if the change was too large for the member's engine.
    header = (
        await send(calls.RANGE, t.RangeRequest(response.prefix or b"\0", count_only=True))
    ).header
    if header is None or not is_origin(stamp, response.prefix, header.cluster_id):
        return
    notices, error = await check_stamp(send, request, stamp, Plan.of_response(response))
    response.notices += notices
    if error is not None:
        # Forcing the change also overrides its other rejection, so both are shown.
        rejection = response.rejection = response.rejection or t.Rejection(error.code)
        other = rejection.message and f". Its other problem: {rejection.message}"
        rejection.message, rejection.is_forceable = (error.cause or error.message) + other, True
        rejection.kind = error.kind


def _writes(request: t.ChangeRequest, response: t.ChangeResponse) -> KeyChanges:
    if request.batch is not None:
        return KeyChanges.of_operations(request.batch.success)
    return KeyChanges.of(
        (each.key, None if each.change == "deleted" else each.value) for each in response.changes
    )
