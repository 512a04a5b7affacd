"""The agent's ``/v1/config``, ``/v1/instances/`` and ``/v1/services``, which respond as members do.

Responses are relayed as bytes, because only members have the schemas that shape a document. The
members are always tried first, so a copy only gives a caller what it has already received.
"""

import asyncio
import re
from contextlib import aclosing
from typing import Final

from aiohttp import web

from kvstore.agent.cluster import ANONYMOUS
from kvstore.agent.config_url.copies import Copy
from kvstore.agent.config_url.document import WARNING, Document
from kvstore.agent.config_url.errors import error_body, message_of
from kvstore.agent.config_url.keeper import ROLLOUT, CopyKeeper
from kvstore.agent.config_url.members import (
    AUTH_STATUS,
    Members,
    RejectedStreamError,
    Reply,
    Request,
    UnavailableError,
    Wait,
    revision_of,
)
from kvstore.agent.config_url.read import CONFIG_PATH, READ_PARAMETERS, Read
from kvstore.agent.config_url.service import definition_request
from kvstore.agent.default_token import DefaultToken
from kvstore.client.lowlevel import jittered
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types.definitions import denied_hint
from kvstore.types.event_stream import position_event
from kvstore.util.durations import nanoseconds
from kvstore.waiting import wait_done

REPORTS_PATH: Final = "/v1/instances/"
SERVICES_PATH: Final = "/v1/services"
FALLBACK_SECONDS: Final = 2.5
"""How long a read that has a copy waits for the members."""
SLICE_SECONDS: Final = 10.0
"""A long poll is sent in slices of this length, so that a hung member cannot hold all of it."""
WAIT_SECONDS_MAX: Final = 600.0
POLL_PAUSE_SECONDS: Final = 0.25

_READS: Final = ("GET", "HEAD")
_WRITES: Final = ("PUT", "DELETE")
_EVENTS: Final = "text/event-stream"


class ConfigEndpoints:
    """Relays reads of configuration, reports and service discovery, and falls back to copies."""

    def __init__(
        self, members: Members, keeper: CopyKeeper, default_token: DefaultToken, node: str = ""
    ) -> None:
        self._node = node
        self._members = members
        self._keeper = keeper
        self._default_token = default_token

    async def disconnect(self) -> None:
        """End all polls and streams."""
        await self._members.close()

    @staticmethod
    def serves(path: str) -> bool:
        """Return whether a path is one of these endpoints."""
        return bool(_methods_of(path))

    async def handle(self, request: web.Request) -> web.StreamResponse:
        """Respond to a request for a path that ``serves`` accepts."""
        try:
            read = Read(request, self._default_token, self._node)
        except KvError as error:
            return _error(400, error.code, error.message, "Check the URL.")
        methods = _methods_of(request.rel_url.raw_path)
        if request.method not in methods:
            message = f"the agent supports only {' and '.join(methods)} on this path"
            response = _error(405, Code.UNIMPLEMENTED, message, "Send the request to a member.")
            response.headers["Allow"] = ", ".join(methods)
            return response
        if not read.is_valid():
            message = "the URL or a header is not printable ASCII"
            return _error(400, Code.INVALID_ARGUMENT, message, "Check the URL and the token.")
        if read.is_config and "-" in request.query.get("format", ""):
            # Spring Boot also tries the URL with -PROFILE appended, and skips only a 404.
            message = "profiles have no documents of their own"
            return _error(404, Code.NOT_FOUND, message, "Add a prefix for the profile's values.")
        try:
            if request.method in _WRITES:
                return await self._write(request, read)
            if request.query.get("watch", "0") not in ("0", "false"):
                return await self._watch(request, read)
            if seconds := _wait_seconds(request.query.get("wait", "")):
                poll = self._poll if read.service is None else self._poll_service
                return _relayed(await poll(read, seconds), read)
            return await self._get(read)
        except UnavailableError as error:
            awaited = "the agent" if self._members.is_closed else "a majority of the members"
            return _unavailable(error, f"Retry when {awaited} is up.")

    async def _write(self, request: web.Request, read: Read) -> web.Response:
        is_conditional = "If-Match" in request.headers or "If-None-Match" in request.headers
        if is_conditional and request.path.startswith(SERVICES_PATH):
            # After a failover, the condition could fail because of the write's own first attempt.
            message = "the agent does not relay conditional writes, because it may repeat them"
            return _error(400, Code.INVALID_ARGUMENT, message, "Send the request to a member.")
        write = read.upstream._replace(method=request.method, body=await request.read() or None)
        return _relayed(await self._keeper.send(read, write), read)

    async def _resolve(self, read: Read) -> int | Reply:
        """Give a request its service's layers. Return their revision, or else the error."""
        if (service := read.service) is None:
            return 0
        read.unresolve()
        request = definition_request(service.key, read.upstream.headers["Authorization"])
        reply = await self._keeper.send(read, request)
        try:
            if reply.status == 403:
                return _failed(
                    reply, 403, ErrorKind.PERMISSION_DENIED.error(), denied_hint(service.name)
                )
            if reply.status not in (200, 404):
                return reply
            definition, revision = service.definition_in(reply)
            read.resolve(definition)
        except KvError as error:
            status = 409 if ErrorKind.UNDEFINED_SERVICE.matches(error) else 400
            return _failed(reply, status, error, error.message)
        return revision

    async def _fetch(self, read: Read) -> Reply:
        resolved = await self._resolve(read)
        if isinstance(resolved, Reply):
            return resolved
        return await self._keeper.fetch(read, read.upstream)

    async def _poll_service(self, read: Read, seconds: float) -> Reply:
        """Poll a service's layers. As on a member, newer layers end a poll on a revision."""
        defined_at = await self._resolve(read)
        if isinstance(defined_at, Reply):
            return defined_at
        if not read.revision:
            return await self._poll(read, seconds)
        if defined_at <= read.revision:
            reply = await self._poll(read, seconds)
            if (current := await self._resolve(read)) == defined_at:
                return reply
            if isinstance(current, Reply):
                return current
        return await self._keeper.fetch(read, read.without_position())

    async def _get(self, read: Read) -> web.Response:
        fetch = asyncio.create_task(self._fetch(read))
        try:
            await wait_done([fetch], seconds=FALLBACK_SECONDS)
            # A stopping agent cannot reach the members, which may well have a newer document.
            if not _has_reply(fetch) and not self._members.is_closed:
                copy = await self._keeper.load(read)
                if copy is not None and not _has_reply(fetch):
                    self._keeper.note_outage(f"no response within {FALLBACK_SECONDS} s")
                    return _stale(copy, "no member can serve the request")
            reply = await fetch
        except UnavailableError as error:
            if read.is_conditional or not read.is_kept or self._members.is_closed:
                raise
            return _unavailable(error, self._why_no_copy(read))
        finally:
            fetch.cancel()
        # A revocation has deleted the copy by now. A canary must learn that its candidates fail.
        if reply.status in (401, 403, 409) and not Document(reply.headers, b"").header(ROLLOUT):
            copy = await self._keeper.load(read)
            if copy is not None:
                return _stale(copy, f"status {reply.status}: {message_of(reply.body)}")
        return _relayed(reply, read)

    async def _poll(self, read: Read, seconds: float) -> Reply:
        """Repeat a long poll until it has news or its time is over."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + seconds
        if not read.is_resumable:
            # Without a position, the poll would miss a change during a failover.
            reply = await self._keeper.fetch(read, read.waiting(0))
            if reply.status != 304:
                return reply
            if revision := revision_of(reply):
                read.start_after(revision)
        while True:
            start = clock()
            seconds = min(
                deadline - start, SLICE_SECONDS if read.is_resumable else WAIT_SECONDS_MAX
            )
            wait = Wait(read.waiting(seconds), seconds)
            reply = await self._keeper.fetch(read, read.waiting(0), wait)
            # Timers have a resolution of a millisecond.
            has_timed_out = clock() - start >= seconds - 0.01
            is_early = reply.has_waited and not has_timed_out
            # A poll on 'revision' times out with 409 while the document is invalid.
            if reply.status not in (304, 409) or is_early or clock() >= deadline - 0.01:
                return reply
            if not has_timed_out:
                await asyncio.sleep(min(jittered(POLL_PAUSE_SECONDS), deadline - clock()))

    async def _watch(self, request: web.Request, read: Read) -> web.StreamResponse:
        """Relay server-sent events from one member, until it fails."""
        response = web.StreamResponse(
            headers={"Content-Type": _EVENTS, "Cache-Control": "no-store"}
        )
        try:
            if isinstance(resolved := await self._resolve(read), Reply):
                return _relayed(resolved, read)
            # A member opens a stream even without a quorum, so find one that can serve a read.
            reply = await self._keeper.send(read, _read_before_stream(request, read))
            if request.method == "HEAD" and reply.status == 200:
                reply.headers.append((WARNING, "parameter 'watch' had no effect: it requires GET."))
            if request.method == "HEAD" or reply.status not in (200, 409):
                return _relayed(reply, read)
            async with aclosing(self._members.stream(reply.url, read.upstream)) as chunks:
                async for chunk in chunks:
                    await response.prepare(request)
                    await response.write(chunk)
        except RejectedStreamError as error:
            return _relayed(error.reply, read)
        except UnavailableError as error:
            if response.prepared:
                # The last event may be incomplete, so nothing can follow it.
                response.force_close()
                if request.transport is not None:
                    request.transport.close()
            elif _EVENTS in request.headers.get("Accept", ""):
                # Any status other than 200 closes an EventSource permanently (HTML §9.2.3).
                fields = error_body(Code.UNAVAILABLE, _no_member(error), "Reconnect.")
                body = b"event: end\ndata: %b\n\n" % fields
                if not (read.is_config or read.has_position):
                    # The reconnect would otherwise skip the changes made in the meantime.
                    body = position_event(self._members.last_revision) + body
                return web.Response(body=body, headers=response.headers)
            else:
                raise
        return response

    def _why_no_copy(self, read: Read) -> str:
        if not self._keeper.keeps_copies:
            return "The agent keeps no copies, because of --no-config-copies."
        if read.token is None:
            return (
                "The agent keeps no copies for a user name with a password. Send a service token "
                "as a Bearer token, or as the password of an empty user."
            )
        return (
            "The agent has no copy: this token has not read these prefixes in this format "
            "through it, has been rejected, or has expired."
        )


def _methods_of(path: str) -> tuple[str, ...]:
    """Return the methods that are relayed on a path."""
    if path == CONFIG_PATH:
        return _READS
    if path.startswith(REPORTS_PATH):
        return _WRITES
    return _READS + _WRITES if f"{path}/".startswith(f"{SERVICES_PATH}/") else ()


def _read_before_stream(request: web.Request, read: Read) -> Request:
    """Return a request that needs a quorum, with the credential of a ``watch``."""
    target = read.upstream.target
    headers = {"Authorization": read.upstream.headers["Authorization"]}
    if not read.is_config:
        is_head = request.method == "HEAD"
        return (
            Request("HEAD", target, headers) if is_head else AUTH_STATUS._replace(headers=headers)
        )
    # An invalid request stays as it is, and gets the member's error.
    if "format" in request.query and read.names <= {"watch", "token", *READ_PARAMETERS}:
        target = re.sub(r"(?<=[?&])watch(=|=1|=true)?(?=&|$)", "", target, count=1)
    return Request("GET", target, headers)


def _wait_seconds(text: str) -> float:
    """Parse ``wait``. An invalid value is 0, and is left for a member to reject."""
    is_number = re.fullmatch(r"[0-9]{1,18}", text)
    seconds = int(text) if is_number else (nanoseconds(text) or 0) / 1e9
    return seconds if 0 < seconds <= WAIT_SECONDS_MAX else 0


def _failed(reply: Reply, status: int, error: KvError, advice: str) -> Reply:
    """Replace the response to a definition's read with the error that a member would return."""
    body = error_body(error.code, error.message, advice, kind=error.kind)
    return reply._replace(status=status, headers=[("Content-Type", "application/json")], body=body)


def _has_reply(fetch: asyncio.Task[Reply]) -> bool:
    return fetch.done() and fetch.exception() is None


def _relayed(reply: Reply, read: Read) -> web.Response:
    body = reply.body
    if reply.status == 401 and read.token == ANONYMOUS:
        advice = "Send a service token as 'Authorization: Bearer TOKEN'."
        body = error_body(Code.UNAUTHENTICATED, "the request has no token", advice)
    return web.Response(status=reply.status, headers=reply.headers, body=body or None)


def _stale(copy: Copy, reason: str) -> web.Response:
    marks = {
        "Age": str(copy.age_seconds),
        "X-Kvstore-Stale": "true",
        "X-Kvstore-Stale-Reason": reason,
    }
    return web.Response(headers=[*copy.document.headers, *marks.items()], body=copy.document.body)


def _no_member(error: UnavailableError) -> str:
    return f"no member can serve the request: {error}"


def _unavailable(error: UnavailableError, advice: str) -> web.Response:
    response = _error(503, Code.UNAVAILABLE, _no_member(error), advice)
    response.headers["Retry-After"] = "1"
    return response


def _error(status: int, code: Code, message: str, advice: str) -> web.Response:
    body = error_body(code, message, advice)
    return web.Response(status=status, body=body, content_type="application/json")
