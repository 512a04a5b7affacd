"""Keeps the copies current, and deletes those whose access has been revoked."""

import asyncio
import logging
import random
import time
from collections.abc import Callable, Coroutine, Hashable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from kvstore.agent.cluster import ANONYMOUS
from kvstore.agent.config_url.copies import COPIES_MAX, Copies, Copy, Source, Subject
from kvstore.agent.config_url.document import Document
from kvstore.agent.config_url.errors import message_of
from kvstore.agent.config_url.members import (
    AUTH_STATUS,
    Members,
    Reply,
    Request,
    UnavailableError,
    Wait,
)
from kvstore.agent.config_url.position import read_position
from kvstore.agent.config_url.read import Read, refresh_request
from kvstore.agent.default_token import DefaultToken
from kvstore.agent.last_known import LastKnown
from kvstore.waiting import wait_done

log: Final = logging.getLogger("kvstore.agent")

REFRESH_SECONDS: Final = 30.0
"""The longest pause between rounds of refreshes. Jitter takes up to a third off."""
FAILURES_MAX: Final = 3
"""A round ends after this many consecutive refreshes that no member served."""
POSITION_SECONDS: Final = 1.5
"""How long a document or a rejection waits for the position of its cluster."""
REJECTION_SECONDS: Final = 2.5
"""How long a rejected caller waits for its copies to be deleted."""
DISK_WARNING_SECONDS: Final = 60.0

ROLLOUT: Final = "X-Kvstore-Rollout"


class Status(NamedTuple):
    """The state of the copies.

    Attributes:
        ages: Each copy's age in seconds, and whether the agent keeps it current.
        unreadable: The number of copies in use whose document the members cannot build.
        idle: The number of copies that no caller has read since the start.
        is_outage: Whether no member served the last request.
    """

    ages: list[tuple[int, bool]]
    unreadable: int
    idle: int
    is_outage: bool


class CopyKeeper:
    """Sends requests to the members, and applies the responses to the copies.

    Args:
        members: The members, which ``close`` disconnects from.
        copies: The copies, or None to keep none.
        default_token: Its copies follow it when it is rotated.
        last_known: Remembers an outage across a restart.
    """

    def __init__(
        self,
        members: Members,
        copies: Copies | None,
        default_token: DefaultToken,
        last_known: LastKnown | None = None,
    ) -> None:
        self._members = members
        self._copies = copies
        self._default_token = default_token
        self._disk = ThreadPoolExecutor(1, "copies")
        self._next_disk_warning = 0.0
        self._last_known = last_known or LastKnown()
        self._random = random.Random()
        self._in_use: dict[str, Subject] = {}
        """The copies that callers have read since the start, by file name. The others are *idle*:
        their URL may be retired, so they raise no alert. These tokens are never saved."""
        self._unreadable: dict[str, str] = {}
        """The members' error for each copy whose document they cannot build, by file name.
        It is empty for an idle copy, whose error is not logged."""
        self._revoked_defaults: dict[str, Source] = {}
        """The copies that the default token had when it was rejected, for its successor."""
        self._tasks: dict[Hashable, asyncio.Task[None]] = {}
        token = default_token.current()
        self._adopt(token)
        default_token.on_rotation.append(self._on_rotation)
        self._start("rounds", self._refresh_forever)

    @property
    def keeps_copies(self) -> bool:
        """Whether copies are enabled."""
        return self._copies is not None

    def status(self) -> Status:
        """Return the state of the copies, without waiting for the disk."""
        if self._copies is None:
            return Status([], 0, 0, self._last_known.is_outage)
        ages = self._copies.ages()
        defaults = set(self._copies.names_of(self._default_token.current()))
        refreshed = self._in_use.keys() | (defaults - self._unreadable.keys())
        unreadable = ages.keys() & self._in_use.keys() & self._unreadable.keys()
        labeled = [(age, name in refreshed) for name, age in ages.items()]
        idle = ages.keys() - self._in_use.keys()
        return Status(labeled, len(unreadable), len(idle), self._last_known.is_outage)

    async def close(self) -> None:
        """Disconnect, and finish writing the copies."""
        self._default_token.on_rotation.remove(self._on_rotation)
        await self._members.close()
        tasks = list(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.to_thread(self._disk.shutdown)

    def note_outage(self, reason: str) -> None:
        """Log the start of an outage."""
        if not self._last_known.is_outage and not self._members.is_closed:
            self._last_known.note_outage(is_outage=True)
            log.warning("no member serves configuration or Consul's API: %s", reason)

    def check_outage(self) -> None:
        """Find out in the background whether an outage has ended."""
        if self._last_known.is_outage:
            self._start("outage", self._probe)

    async def _probe(self) -> None:
        with suppress(UnavailableError):
            await self._send(AUTH_STATUS, None)

    # --- callers' requests ------------------------------------------------------------------------

    async def send(self, read: Read, request: Request, wait: Wait | None = None) -> Reply:
        """Relay a request, and update the caller's copies before it gets the response.

        Raises:
            UnavailableError: No member can serve the request.
        """
        reply = await self._send(request, wait)
        subject = read.subject
        if subject is not None and reply.status == 401:
            await self.on_invalid_token(subject.token)
        elif subject is not None and reply.status == 403 and subject.prefixes:
            await self._wait_for(self._check_rejection(subject.token, subject))
            await self.on_denial(subject.token, subject.prefixes)
        return reply

    async def fetch(self, read: Read, request: Request, wait: Wait | None = None) -> Reply:
        """Like ``send``, but also save the document."""
        sent_at = time.monotonic()
        reply = await self.send(read, request, wait)
        if read.subject is not None and read.is_kept:
            await self._keep(Source(read.subject), reply, sent_at, is_refresh=False)
            self._note_read(read.subject)
        return reply

    async def load(self, read: Read) -> Copy | None:
        """Return the copy that can replace a member's response, if any."""
        subject = read.subject
        if subject is None or read.is_conditional or not read.is_kept:
            return None
        copy = await self._with_copies(partial(Copies.load, subject=subject))
        if copy is None:
            return None
        self._note_read(subject)
        return copy

    async def on_invalid_token(self, token: str) -> None:
        """Delete the copies of a token that a member has rejected, if it has been revoked."""
        await self._wait_for(self._check_rejection(token, None))

    async def on_denial(self, token: str, keys: Sequence[str]) -> None:
        """Refresh the copies that overlap some denied keys, which deletes the forbidden ones."""
        if self._copies is None or not self._copies.has_token(token):
            return
        sources = [
            source
            for source in await self._sources(token)
            if any(_overlap(key, prefix) for key in keys for prefix in source.subject.prefixes)
        ]
        if sources:
            name = "denial", token, *keys
            await self._wait_for(self._start(name, partial(self._refresh_all, sources)))

    async def _send(self, request: Request, wait: Wait | None) -> Reply:
        try:
            reply = await self._members.send(request, wait)
        except UnavailableError as error:
            self.note_outage(str(error))
            raise
        if self._last_known.is_outage:
            self._last_known.note_outage(is_outage=False)
            log.info("the members serve requests again")
        return reply

    async def _keep(
        self, source: Source, reply: Reply, sent_at: float, *, is_refresh: bool
    ) -> None:
        """Apply the response to a read to its copy."""
        subject, document = source.subject, Document(reply.headers, reply.body)
        if self._copies is None or document.header(ROLLOUT) or reply.status not in (200, 304, 409):
            return
        name = subject.file_name()
        if reply.status == 409:
            if is_refresh and name not in self._in_use:
                self._unreadable[name] = ""
            elif self._copies.has(name):
                self._note_unreadable(subject, message_of(reply.body))
            return
        if self._unreadable.pop(name, None):
            log.info("the members can build the document of %s again", subject)
        is_new = reply.status == 200 and not self._copies.was_just_saved(subject, document)
        position = None
        if is_refresh or is_new:
            position = await read_position(self._members, reply.url, POSITION_SECONDS)
        if reply.status == 304:
            etag = document.header("ETag")
            await self._with_copies(lambda copies: copies.confirm(subject, etag, position))
        else:
            await self._with_copies(
                lambda copies: copies.save(
                    subject, document, sent_at, position, is_refresh=is_refresh
                )
            )

    def _note_unreadable(self, subject: Subject, reason: str) -> None:
        name = subject.file_name()
        if self._unreadable.get(name) != reason:
            self._unreadable[name] = reason
            log.error(
                "the document of %s is unreadable, so its service starts from the last good copy; "
                "correct the keys: %s",
                subject,
                reason,
            )

    # --- revocations ------------------------------------------------------------------------------

    def _check_rejection(self, token: str, denied: Subject | None) -> asyncio.Task[None]:
        """Start to check a 403 for a subject, or a 401 for a token."""
        name = "rejection", token, denied and denied.file_name()
        return self._start(name, partial(self._confirm_rejection, token, denied))

    async def _confirm_rejection(self, token: str, denied: Subject | None) -> None:
        """Repeat a rejection with a linearizable read, and learn which cluster it comes from."""
        if self._copies is None:
            return
        position = None
        if self._copies.has_token(token):
            if denied is None:
                probe, status = AUTH_STATUS._replace(headers=_bearer(token)), 401
            else:
                probe, status = refresh_request(Source(denied), is_idle=True), 403
            with suppress(UnavailableError):
                reply = await self._members.send(probe)
                if reply.status == status:
                    position = await read_position(self._members, reply.url, POSITION_SECONDS)
        if position is not None and token == self._default_token.current() != ANONYMOUS:
            for source in await self._sources(token):
                if len(self._revoked_defaults) < COPIES_MAX:
                    self._revoked_defaults[source.subject.file_name()] = source
        prefixes = () if denied is None else denied.prefixes
        await self._with_copies(lambda copies: copies.reject(token, prefixes, position))

    # --- refreshes --------------------------------------------------------------------------------

    def _note_read(self, subject: Subject) -> None:
        name = subject.file_name()
        if self._copies is not None and self._copies.has(name):
            self._in_use[name] = subject
            if len(self._in_use) > 2 * COPIES_MAX:
                self._forget_deleted()

    def _forget_deleted(self, *, except_token: str | None = None) -> None:
        """Forget the reads and errors whose copies are gone."""
        if (copies := self._copies) is not None:
            self._in_use = {
                name: subject
                for name, subject in self._in_use.items()
                if copies.has(name) or subject.token == except_token
            }
            self._unreadable = {k: v for k, v in self._unreadable.items() if copies.has(k)}

    def _adopt(self, token: str) -> None:
        """Give a default token the copies of the previous one, before any later disk work."""
        default = None if token == ANONYMOUS else token
        self._submit(lambda copies: copies.set_default_token(default))

    def _on_rotation(self, previous: str, token: str) -> None:
        self._adopt(token)
        moved = [it._replace(token=token) for it in self._in_use.values() if it.token == previous]
        self._in_use |= {subject.file_name(): subject for subject in moved}
        sources = [
            Source(source.subject._replace(token=token))
            for source in self._revoked_defaults.values()
        ]
        self._revoked_defaults = {}
        self._start(("rotation", token), partial(self._refresh_all, sources))

    async def _refresh_forever(self) -> None:
        while True:
            await asyncio.sleep(REFRESH_SECONDS * self._random.uniform(2 / 3, 1))
            await self.refresh()

    async def refresh(self) -> None:
        """Refresh the copies that are in use, and all those of the default token."""
        default = self._default_token.current()
        # A rotation may still be moving the default token's copies, or may bring them back.
        self._forget_deleted(except_token=default)
        tokens = dict.fromkeys([default, *(subject.token for subject in self._in_use.values())])
        sources = [
            source
            for token in tokens
            for source in await self._sources(token)
            if token == default or source.subject.file_name() in self._in_use
        ]
        # A round that ends early must not always skip the same copies.
        self._random.shuffle(sources)
        await self._refresh_all(sources)
        if self._last_known.is_outage and not sources:
            # After a restart, no copy may be in use whose refresh would notice the outage's end.
            await self._probe()

    async def _refresh_all(self, sources: Sequence[Source]) -> None:
        """Refresh copies one at a time, so that an agent never causes a burst of requests."""
        failures = 0
        for source in sources:
            try:
                await self._refresh(source)
            except UnavailableError:
                failures += 1
                if failures == FAILURES_MAX:
                    return
            else:
                failures = 0

    async def _refresh(self, source: Source) -> None:
        subject, sent_at = source.subject, time.monotonic()
        request = refresh_request(source, is_idle=subject.file_name() not in self._in_use)
        reply = await self._send(request, None)
        if reply.status in (401, 403):
            denied = subject if reply.status == 403 else None
            await wait_done([self._check_rejection(subject.token, denied)])
        await self._keep(source, reply, sent_at, is_refresh=True)

    async def _sources(self, token: str) -> list[Source]:
        return await self._with_copies(lambda copies: copies.sources(token)) or []

    # --- tasks and the disk -----------------------------------------------------------------------

    def _start(
        self, name: Hashable, work: Callable[[], Coroutine[Any, Any, None]]
    ) -> asyncio.Task[None]:
        """Return the running task with a name, or start it. It outlives the caller's request."""
        if name not in self._tasks or self._tasks[name].done():
            self._tasks[name] = asyncio.create_task(work())
            self._tasks[name].add_done_callback(partial(self._on_done, name))
        return self._tasks[name]

    def _on_done(self, name: Hashable, task: asyncio.Task[None]) -> None:
        if self._tasks.get(name) is task:
            del self._tasks[name]
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("internal error while updating the copies", exc_info=error)

    @staticmethod
    async def _wait_for(task: asyncio.Task[None]) -> None:
        await wait_done([task], seconds=REJECTION_SECONDS)

    async def _with_copies[T](self, work: Callable[[Copies], T]) -> T | None:
        """Run work on the disk thread, even if the caller leaves. A failure is only logged."""
        future = self._submit(work)
        return None if future is None else await asyncio.shield(asyncio.wrap_future(future))

    def _submit[T](self, work: Callable[[Copies], T]) -> Future[T | None] | None:
        return None if self._copies is None else self._disk.submit(self._run, work, self._copies)

    def _run[T](self, work: Callable[[Copies], T], copies: Copies) -> T | None:
        try:
            return work(copies)
        except OSError as error:
            if time.monotonic() >= self._next_disk_warning:
                self._next_disk_warning = time.monotonic() + DISK_WARNING_SECONDS
                log.warning("cannot update the copies of configuration: %s", error)
            return None


def _bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def _overlap(first: str, second: str) -> bool:
    return first.startswith(second) or second.startswith(first)
