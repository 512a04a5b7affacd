"""The agent's ``/v1/config`` and ``/v1/instances/``, which respond as a member does.

Responses are relayed as bytes, because only members have the schemas that shape a document. The
members are always tried first, so a copy only gives a caller what it has already received.
"""

from __future__ import annotations

import asyncio
import logging
import math
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from typing import Final, TypeVar
from urllib.parse import parse_qs

import msgspec
from aiohttp import web

from kvstore.agent.cluster import ANONYMOUS
from kvstore.agent.config_url.copies import Copies, Copy, Document, Subject
from kvstore.agent.config_url.credential import credential_of
from kvstore.agent.config_url.members import Members, Reply, Request, UnavailableError, Wait
from kvstore.errors import Code
from kvstore.util.durations import nanoseconds

log: Final = logging.getLogger("kvstore.agent")

CONFIG_PATH: Final = "/v1/config"
REPORTS_PATH: Final = "/v1/instances/"
FALLBACK_SECONDS: Final = 2.5
"""How long a read that has a copy waits for the members."""
SLICE_SECONDS: Final = 10.0
"""A long poll is sent in slices of this length, so that a hung member cannot hold all of it."""
WAIT_SECONDS_MAX: Final = 600.0
POLL_PAUSE_SECONDS: Final = 0.25
DISK_WARNING_SECONDS: Final = 60.0

_FORWARDED_HEADERS: Final = ("Accept", "Content-Type", "If-None-Match")
_READ_PARAMETERS: Final = frozenset({"prefix", "format", "instance", "session"})
_POLL_PARAMETERS: Final = frozenset({"wait", "revision"})
_EVENTS: Final = "text/event-stream"
_T = TypeVar("_T")


class _Read:
    """A caller's request.

    Attributes:
        upstream: The request that members get.
        token: The caller's token, or None for a password.
        subject: The token's copy of these prefixes in this format, or None for a password.
        is_kept: Whether a successful response may become that copy.
        is_conditional: Whether the caller may have a newer document than the copy.
    """

    def __init__(self, request: web.BaseRequest) -> None:
        query = request.query
        credential = credential_of(request.headers)
        headers = {
            name: ", ".join(request.headers.getall(name))
            for name in _FORWARDED_HEADERS
            if name in request.headers
        }
        headers["Authorization"] = credential.authorization
        self.upstream = Request("GET", request.rel_url.raw_path_qs, headers)
        self.token = credential.token
        self.subject = None
        if self.token is not None and self.is_valid():
            # Latin-1 keeps prefixes distinct that are not UTF-8.
            exact = parse_qs(
                request.rel_url.raw_query_string, keep_blank_values=True, encoding="latin-1"
            )
            self.subject = Subject(self.token, exact.get("prefix", []), query.get("format", ""))
        # Without a format, no header marks a canary's candidates.
        may_hide_candidates = "instance" in query and "format" not in query
        is_document = set(query) <= _READ_PARAMETERS | _POLL_PARAMETERS
        self.is_kept = is_document and not may_hide_candidates
        self.is_conditional = "If-None-Match" in headers or not _POLL_PARAMETERS.isdisjoint(query)

    def is_valid(self) -> bool:
        """Return whether the request can be forwarded."""
        strings = (self.upstream.target, *self.upstream.headers.values())
        return all(text.isascii() and text.replace("\t", " ").isprintable() for text in strings)

    def waiting(self, seconds: float) -> Request:
        """Return the request with another duration in ``wait``."""
        wait = f"wait={max(1, math.ceil(seconds * 1000))}ms"
        target = re.sub(r"(?<=[?&])wait=[^&]*", wait, self.upstream.target)
        return self.upstream._replace(target=target)


class ConfigEndpoints:
    """Relays reads of configuration and instances' reports, and falls back to copies.

    Args:
        members: The members, which ``close`` disconnects from.
        copies: The copies, or None to keep none.
    """

    def __init__(self, members: Members, copies: Copies | None) -> None:
        self._members = members
        self._copies = copies
        self._disk = ThreadPoolExecutor(1, "copies")
        self._next_disk_warning = 0.0
        self._is_unavailable = False

    async def disconnect(self) -> None:
        """End all polls and streams."""
        await self._members.close()

    async def close(self) -> None:
        """Disconnect, and finish writing the copies."""
        await self.disconnect()
        await asyncio.to_thread(self._disk.shutdown)

    @staticmethod
    def serves(path: str) -> bool:
        """Return whether a path is one of these endpoints."""
        return path == CONFIG_PATH or path.startswith(REPORTS_PATH)

    async def reject_token(self, token: str) -> None:
        """Delete the copies of a token that the cluster has rejected."""
        await self._with_copies(lambda copies: copies.reject_token(token))

    async def handle(self, request: web.Request) -> web.StreamResponse:
        """Respond to a request for a path that ``serves`` accepts."""
        read = _Read(request)
        is_report = request.rel_url.raw_path != CONFIG_PATH
        methods = ("PUT", "DELETE") if is_report else ("GET", "HEAD")
        if request.method not in methods:
            message = f"the agent supports only {' and '.join(methods)} on this path"
            response = _error(405, Code.UNIMPLEMENTED, message, "Send the request to a member.")
            response.headers["Allow"] = ", ".join(methods)
            return response
        if not read.is_valid():
            message = "the URL or a header is not printable ASCII"
            return _error(400, Code.INVALID_ARGUMENT, message, "Check the URL and the token.")
        if "-" in request.query.get("format", ""):
            # Spring Boot also tries the URL with -PROFILE appended, and skips only a 404.
            message = "profiles have no documents of their own"
            return _error(404, Code.NOT_FOUND, message, "Add a prefix for the profile's values.")
        try:
            if is_report:
                body = await request.read()
                report = read.upstream._replace(method=request.method, body=body or None)
                return _relayed(await self._send(read, report), read)
            if request.query.get("watch", "0") not in ("0", "false"):
                return await self._watch(request, read)
            if seconds := _wait_seconds(request.query.get("wait", "")):
                return _relayed(await self._poll(read, seconds), read)
            return await self._get(read)
        except UnavailableError as error:
            return _unavailable(error, "Retry when a majority of the members is up.")

    async def _get(self, read: _Read) -> web.Response:
        fetch = asyncio.create_task(self._fetch(read, read.upstream))
        try:
            await asyncio.wait([fetch], timeout=FALLBACK_SECONDS)
            copy = None if _has_succeeded(fetch) else await self._load(read)
            if copy is None or _has_succeeded(fetch):
                return _relayed(await fetch, read)
            self._note_outage(f"no response within {FALLBACK_SECONDS} s")
            return _stale(copy)
        except UnavailableError as error:
            if read.is_conditional or not read.is_kept:
                raise
            return _unavailable(error, self._why_no_copy(read))
        finally:
            fetch.cancel()

    async def _poll(self, read: _Read, seconds: float) -> Reply:
        """Repeat a long poll until it has news or its time is over."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + seconds
        while True:
            start = clock()
            seconds = min(deadline - start, SLICE_SECONDS)
            wait = Wait(read.waiting(seconds), seconds)
            reply = await self._fetch(read, read.waiting(0), wait)
            # Timers have a resolution of a millisecond.
            has_timed_out = clock() - start >= seconds - 0.01
            is_early = reply.has_waited and not has_timed_out
            # A poll on 'revision' times out with 409 while the document is invalid.
            if reply.status not in (304, 409) or is_early or clock() >= deadline - 0.01:
                return reply
            if not has_timed_out:
                await asyncio.sleep(min(POLL_PAUSE_SECONDS, deadline - clock()))

    async def _watch(self, request: web.Request, read: _Read) -> web.StreamResponse:
        """Relay server-sent events from one member, until it fails."""
        response = web.StreamResponse(
            headers={"Content-Type": _EVENTS, "Cache-Control": "no-store"}
        )
        try:
            # A member opens a stream even without a quorum, so find one that can serve a read.
            # An invalid request stays as it is, and gets the member's error.
            target = read.upstream.target
            if "format" in request.query and set(request.query) <= {"watch", *_READ_PARAMETERS}:
                target = re.sub(r"(?<=[?&])watch(=|=1|=true)?(?=&|$)", "", target, count=1)
            headers = {"Authorization": read.upstream.headers["Authorization"]}
            reply = await self._send(read, Request("GET", target, headers))
            if request.method == "HEAD" or reply.status not in (200, 409):
                return _relayed(reply, read)
            await response.prepare(request)
            async with aclosing(self._members.stream(reply.url, read.upstream)) as chunks:
                async for chunk in chunks:
                    await response.write(chunk)
        except UnavailableError as error:
            if response.prepared:
                # The last event may be incomplete, so nothing can follow it.
                response.force_close()
                if request.transport is not None:
                    request.transport.close()
            elif _EVENTS in request.headers.get("Accept", ""):
                # Any status other than 200 closes an EventSource permanently (HTML §9.2.3).
                fields = _error_body(Code.UNAVAILABLE, _no_member(error), "Reconnect.")
                body = b"event: end\ndata: %b\n\n" % fields
                return web.Response(body=body, headers=response.headers)
            else:
                raise
        return response

    async def _fetch(self, read: _Read, request: Request, wait: Wait | None = None) -> Reply:
        """Read from the members, and update the caller's copy before it gets the response."""
        sent_at = time.monotonic()
        reply = await self._send(read, request, wait)
        subject, document = read.subject, Document(reply.headers, reply.body)
        if subject is not None and read.is_kept and not document.header("X-Kvstore-Rollout"):
            if reply.status == 200:
                await self._with_copies(lambda copies: copies.save(subject, document, sent_at))
            elif reply.status == 304:
                etag = document.header("ETag")
                await self._with_copies(lambda copies: copies.confirm(subject, etag))
        return reply

    async def _send(self, read: _Read, request: Request, wait: Wait | None = None) -> Reply:
        """Send a request, and delete the copies that the caller may no longer have."""
        try:
            reply = await self._members.send(request, wait)
        except UnavailableError as error:
            self._note_outage(str(error))
            raise
        if self._is_unavailable:
            self._is_unavailable = False
            log.info("the members serve configuration again")
        subject = read.subject
        if subject is not None and reply.status == 401:
            await self.reject_token(subject.token)
        elif subject is not None and reply.status == 403:
            await self._with_copies(lambda copies: copies.reject_prefixes(subject))
        return reply

    async def _load(self, read: _Read) -> Copy | None:
        subject = read.subject
        if subject is None or read.is_conditional or not read.is_kept:
            return None
        return await self._with_copies(lambda copies: copies.load(subject))

    async def _with_copies(self, work: Callable[[Copies], _T]) -> _T | None:
        """Run work on the disk thread, even if the caller leaves. A failure is only logged."""
        if self._copies is None:
            return None
        return await asyncio.shield(asyncio.wrap_future(self._disk.submit(self._run, work)))

    def _run(self, work: Callable[[Copies], _T]) -> _T | None:
        assert self._copies is not None, "the caller has checked"
        try:
            return work(self._copies)
        except OSError as error:
            if time.monotonic() >= self._next_disk_warning:
                self._next_disk_warning = time.monotonic() + DISK_WARNING_SECONDS
                log.warning("cannot update the copies of configuration: %s", error)
            return None

    def _note_outage(self, reason: str) -> None:
        if not self._is_unavailable and not self._members.is_closed:
            self._is_unavailable = True
            log.warning("no member serves configuration; readers get copies or 503: %s", reason)

    def _why_no_copy(self, read: _Read) -> str:
        if self._copies is None:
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


def _wait_seconds(text: str) -> float:
    """Parse ``wait``. An invalid value is 0, and is left for a member to reject."""
    is_number = re.fullmatch(r"[0-9]{1,18}", text)
    seconds = int(text) if is_number else (nanoseconds(text) or 0) / 1e9
    return seconds if 0 < seconds <= WAIT_SECONDS_MAX else 0


def _has_succeeded(fetch: asyncio.Task[Reply]) -> bool:
    return fetch.done() and fetch.exception() is None


def _relayed(reply: Reply, read: _Read) -> web.Response:
    body = reply.body
    if reply.status == 401 and read.token == ANONYMOUS:
        advice = "Send a service token as 'Authorization: Bearer TOKEN'."
        body = _error_body(Code.UNAUTHENTICATED, "the request has no token", advice)
    return web.Response(status=reply.status, headers=reply.headers, body=body or None)


def _stale(copy: Copy) -> web.Response:
    headers = [*copy.document.headers, ("Age", str(copy.age_seconds)), ("X-Kvstore-Stale", "true")]
    return web.Response(headers=headers, body=copy.document.body)


def _no_member(error: UnavailableError) -> str:
    return f"no member can serve the request: {error}"


def _unavailable(error: UnavailableError, advice: str) -> web.Response:
    response = _error(503, Code.UNAVAILABLE, _no_member(error), advice)
    response.headers["Retry-After"] = "1"
    return response


def _error(status: int, code: Code, message: str, advice: str) -> web.Response:
    body = _error_body(code, message, advice)
    return web.Response(status=status, body=body, content_type="application/json")


def _error_body(code: Code, message: str, advice: str) -> bytes:
    """Encode an error with the fields of a member's REST errors."""
    title = code.name.replace("_", " ").capitalize()
    fields = {"error": message, "message": message, "code": int(code)}
    return msgspec.json.encode(fields | {"title": title, "detail": advice})
