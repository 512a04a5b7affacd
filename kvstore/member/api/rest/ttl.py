"""``PUT …?ttl=``: keys that expire unless they are written again.

A request first reads the key and renews its lease. Most are heartbeats, which end there, so that
part uses callbacks, which cost less than a coroutine. Only a request that must write starts one.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Final

from kvstore.errors import ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.api.await_reply import await_response, response_to
from kvstore.member.api.eager import EagerRun
from kvstore.member.api.response import HttpResponse, Leave, Outcome, Reply
from kvstore.member.api.rest.keys import check_body, precondition_failed, put, renewed
from kvstore.member.api.rest.preconditions import Tags, conditions_of
from kvstore.member.api.rest.request import RestRequest, required_key
from kvstore.member.api.rest.serialize import revision_of
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.discovery.heartbeats import Heartbeat, Repetition
from kvstore.member.rpc.service import Service
from kvstore.shared.ttl import is_lease_of, new_lease
from kvstore.types import LeaseGrantRequest, LeaseId, LeaseRevokeRequest, RangeResponse

NEW_LEASES_MAX: Final = 3
"""How many leases a request grants, if each expires before its write commits."""

_NO_LEASE: Final = ErrorKind.LEASE_NOT_FOUND.error()


class TtlWrite:
    """The ``PreparedCall`` that writes a key with a TTL.

    Repeating the same value and TTL only renews the lease, with no disk write and no watch event.

    Args:
        service: The service to call.
        request: The request, whose path is the key. Its body is ignored.
        ttl_seconds: The TTL.
        merge: Computes the value to write from the stored and submitted values, also for a caller
            that may not read the key. It also applies to a value that expired recently.
        force: Write even if that breaks a reader.

    Raises:
        KvError: The request is invalid.
    """

    __slots__ = (
        "force",
        "if_none_match",
        "key",
        "merge",
        "passes",
        "request",
        "seconds",
        "service",
    )

    def __init__(
        self,
        service: Service,
        request: RestRequest,
        ttl_seconds: float,
        merge: Callable[[bytes, bytes], bytes] | None = None,
        *,
        force: bool = False,
    ) -> None:
        self.service = service
        self.request = request
        self.merge = merge
        self.force = force
        self.seconds = math.ceil(ttl_seconds)
        self.key = required_key(request.path)
        check_body(request)
        if_match, self.if_none_match = conditions_of(request)
        is_conditional = if_match or self.if_none_match
        self.passes = partial(_passes, if_match, self.if_none_match) if is_conditional else None

    def begin(self, body: bytes, caller: CallContext, reply: Reply) -> Leave:
        """Start a request that submits this value."""
        attempt = _Attempt(self, body, caller, reply)
        if self.merge is not None and self.passes is None:
            self.service.heartbeats.gather(self.key, body, caller, attempt.read)
        else:
            attempt.read(None)
        return attempt.leave

    def finish(self, outcome: HttpResponse | BaseException) -> HttpResponse:
        """Return the response, or raise the unexpected exception that prevented it."""
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome


class _Attempt:
    """One request of a ``TtlWrite``. It drops ``_reply`` when it ends, or its client leaves."""

    __slots__ = ("_body", "_call", "_caller", "_heartbeat", "_repetition", "_reply", "_writing")

    def __init__(self, call: TtlWrite, body: bytes, caller: CallContext, reply: Reply) -> None:
        self._call = call
        self._body = body
        self._caller = caller
        self._reply: Reply | None = reply
        self._heartbeat: Heartbeat | None = None
        self._writing: EagerRun | None = None

    def read(self, repetition: Repetition | None) -> None:
        """Read the key, and renew its lease."""
        if self._reply is None:
            return
        call, self._repetition = self._call, repetition
        self._heartbeat = heartbeat = call.service.heartbeats.open(
            call.key, call.seconds, self._caller, call.passes, needs_value=call.merge is not None
        )
        heartbeat.read_and_renew(self._on_read, is_repeated=repetition is not None)

    def leave(self) -> None:
        """Stop without a reply."""
        writing, self._reply = self._writing, None
        self._end(None)
        if writing is not None:
            writing.cancel()

    def _on_read(self, current: RangeResponse | KvError) -> None:
        heartbeat = self._heartbeat
        if heartbeat is None:
            return
        if isinstance(current, KvError):
            self._end(current)
            return
        try:
            step = self._response_or_value(heartbeat, current)
        except Exception as error:  # noqa: BLE001 - it is the outcome
            self._end(error)
            return
        if isinstance(step, HttpResponse):
            self._end(step)
            return
        call = self._call
        request = call.request.with_body(step)
        # The current context may be another request's.
        self._writing = writing = EagerRun(Context(), self._end, self._end)
        writing.start(_write(call, request, heartbeat.lease, self._caller))

    def _response_or_value(
        self, heartbeat: Heartbeat, current: RangeResponse
    ) -> HttpResponse | bytes:
        """Return the response if nothing must be written, and otherwise the value to write."""
        call, value = self._call, self._body
        service, passes, merge = call.service, call.passes, call.merge
        item = current.kvs[0] if current.kvs else None
        if passes and heartbeat.is_readable and not passes(item.mod_revision if item else 0):
            return precondition_failed(revision_of(current), current.kvs, call.if_none_match)
        if item is None and merge is not None and current.header is not None:
            last = service.heartbeats.ended(call.key, current.header.revision)
            # If the lease still exists, the key was deleted.
            if last and is_lease_of(last.lease, call.key, call.seconds):
                item = None if service.machine.lessor.exists(LeaseId(last.lease)) else last
        if item is not None:
            value = value if merge is None else merge(item.value, value)
            if heartbeat.lease and item.value == value:
                return renewed(current)
        repetition = self._repetition
        if repetition and service.heartbeats.is_overtaken(repetition, call.seconds, self._caller):
            return renewed(RangeResponse(current.header, [repetition.stored]))
        return value

    def _end(self, outcome: Outcome) -> None:
        """Stop renewing, and reply. Each dropped field would otherwise form a cycle."""
        reply, heartbeat = self._reply, self._heartbeat
        self._reply = self._heartbeat = self._writing = None
        if heartbeat is not None:
            self._call.service.heartbeats.close(heartbeat)
        if reply is not None:
            reply(outcome)


async def _write(
    call: TtlWrite, request: RestRequest, lease: int, caller: CallContext
) -> HttpResponse:
    """Write the key under a lease that was just renewed, or under a new one if that is 0."""
    service, seconds = call.service, call.seconds
    if lease:
        try:
            return await await_response(put(service, request, lease, caller, force=call.force))
        except KvError as error:
            # The lease expired because the write took longer than the TTL.
            if error != _NO_LEASE:
                raise
    for _ in range(NEW_LEASES_MAX):
        try:
            return await _write_with_new_lease(call, request, caller)
        except KvError as error:
            if error != _NO_LEASE:
                raise
    raise ErrorKind.CONTENDED.detailed(
        f"nothing was written: the write kept taking longer than its TTL of {seconds} s; retry, or "
        "use a longer TTL"
    )


async def _write_with_new_lease(
    call: TtlWrite, request: RestRequest, caller: CallContext
) -> HttpResponse:
    service, seconds = call.service, call.seconds
    grant = LeaseGrantRequest(seconds, new_lease(required_key(request.path), seconds))
    lease = (await response_to(service.lease_grant, grant, caller)).ID
    try:
        response = await await_response(put(service, request, lease, caller, force=call.force))
    except UnknownOutcomeError:
        # The write may have been applied, or may still be, so keep the lease.
        raise
    except KvError:
        await _revoke(service, lease, caller)
        raise
    if response.status >= 400:
        await _revoke(service, lease, caller)
    return response


async def _revoke(service: Service, lease: int, caller: CallContext) -> None:
    """Revoke a lease that no other client knows about. On failure, it simply expires."""
    with suppress(KvError):
        await response_to(service.lease_revoke, LeaseRevokeRequest(lease), caller)


def _passes(if_match: Tags | None, if_none_match: Tags | None, mod_revision: int) -> bool:
    """Return whether the preconditions hold at a revision (0 for a missing key)."""
    return (if_match is None or if_match.matches(mod_revision)) and not (
        if_none_match is not None and if_none_match.matches(mod_revision)
    )
