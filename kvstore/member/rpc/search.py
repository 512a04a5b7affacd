"""The Children and Search RPCs. Results include only keys that the caller may read."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from functools import partial
from typing import Final

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.node.sliced_task import run_sliced
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.visibility import Visibility
from kvstore.member.rpc.waiter import call_async
from kvstore.store.auth.authorize import Identity, readable_below
from kvstore.store.mvcc.compaction import Pin
from kvstore.store.mvcc.keyrange import Area, prefix_end
from kvstore.store.mvcc.search import Search
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import RoundRobin, Sliced

TEXT_BYTES_MAX: Final = 1024
"""Maximum length of a search string or a separator."""

SEARCHES_MAX: Final = 4
"""Maximum concurrent searches, since each may scan the whole store."""

SLICE_SECONDS: Final = 0.001
"""The length of one time slice of a search or a listing."""

PAUSE_SECONDS: Final = 0.004
"""The pause before each slice, during which other calls run.

Shorter slices and pauses would use the same share of time but slow down more calls, because each
slice also evicts the CPU caches.
"""

PROGRESS_SECONDS: Final = 1.0
"""How often a search without new hits reports its progress."""

SEARCH_SECONDS_MAX: Final = 60.0
"""Maximum duration of a search, which keeps its revision from being swept."""


class Searches:
    """The searches in progress on a member, and their schedulers.

    Args:
        loop: The event loop, whose own clock has only millisecond resolution.
        clock: Returns monotonic seconds.

    Attributes:
        level_round_robin: Schedules listings, with a pause after each slice.
        round_robin: Schedules searches, which share the CPU time of one listing.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, clock: Callable[[], float]) -> None:
        pause = partial(loop.call_later, PAUSE_SECONDS)
        self.level_round_robin = RoundRobin(pause, clock, 1, SLICE_SECONDS)
        self.round_robin = RoundRobin(self.level_round_robin.call_soon, clock, 1, SLICE_SECONDS)
        self._open: dict[Pin, Store] = {}

    def begin(self, store: Store) -> Pin:
        """Register a search, and pin the revision that it reads.

        Raises:
            KvError: Too many searches are running.
        """
        if len(self._open) >= SEARCHES_MAX:
            raise KvError(
                Code.RESOURCE_EXHAUSTED,
                f"kvstore: {SEARCHES_MAX} searches are already running on this member",
                hint="retry when one has finished, or use another member",
            )
        pin = store.pin()
        self._open[pin] = store
        return pin

    def end(self, pin: Pin) -> None:
        """Unregister a search if it is still registered."""
        store = self._open.pop(pin, None)
        if store is not None:
            store.unpin(pin)

    def check(self, pin: Pin) -> None:
        """Check that a search may continue.

        Raises:
            KvError: The search has timed out.
        """
        if pin not in self._open:
            raise KvError(
                Code.DEADLINE_EXCEEDED,
                f"kvstore: the search took longer than {SEARCH_SECONDS_MAX:.0f} s",
                hint="use a longer prefix, and read the results as they arrive",
            )


class SearchHandlers:
    """Handlers for Children and Search, extensions that spare clients from reading all keys."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._searches = Searches(backend.loop, backend.round_robin.clock)

    def children(
        self, request: t.ChildrenRequest, caller: CallContext, reply: Reply[t.ChildrenResponse]
    ) -> None:
        """List one level of keys under a prefix."""
        if len(request.separator) > TEXT_BYTES_MAX:
            reply(_too_long("separator"))
            return

        def here() -> None:
            store = self._backend.machine.store
            try:
                identity = self._backend.authorizer.authorize(request, caller)
                areas = self._areas(request, identity)
            except KvError as error:
                reply(error)
                return
            round_robin = self._searches.level_round_robin
            budget = round_robin.new_budget()
            work = store.children(request, areas, budget, self._backend.config.max_request_bytes)
            listing = _with_skipped(work, self._forbidden(request.prefix, identity))
            self._backend.run_sliced(listing, budget, reply, identity, round_robin)

        self._backend.read_for(request, caller, reply, here)

    async def search(
        self, request: t.SearchRequest, caller: CallContext
    ) -> AsyncGenerator[t.SearchResponse]:
        """Stream matches as they are found. The first response has only the number of keys.

        Raises:
            KvError: The request is invalid, or the search failed.
        """
        _check(request)
        await call_async(self._backend.when_readable, request, caller)
        identity = self._backend.authorizer.authorize(request, caller)
        areas = self._areas(request, identity)
        store = self._backend.machine.store
        skipped = self._forbidden(request.prefix, identity)
        if _skips_secrets(store, request, areas):
            skipped.append(t.SKIPPED_SECRET)
        pin = self._searches.begin(store)
        try:
            async with aclosing(self._search(store, pin, request, areas)) as responses:
                async for response in responses:
                    if response.done:
                        response.skipped = list(dict.fromkeys(skipped + response.skipped))
                    yield response
                    self._backend.check_stream(identity, caller)
        except KvError as error:
            raise self._backend.with_compaction_hint(error) from None
        finally:
            self._searches.end(pin)

    def _forbidden(self, prefix: bytes, identity: Identity) -> list[str]:
        """Return the ``skipped`` field that follows from the caller's permissions."""
        return Visibility(self._backend.machine.auth, identity).skipped(prefix)

    def _areas(
        self, request: t.ChildrenRequest | t.SearchRequest, identity: Identity
    ) -> list[Area]:
        """Return the sorted ranges that the caller asks for and may read."""
        areas = readable_below(self._backend.machine.auth, identity, request.prefix)
        if not request.skip_reserved:
            return areas
        start, end = t.SYSTEM_PREFIX, prefix_end(t.SYSTEM_PREFIX)
        before = [(low, min(high or start, start)) for low, high in areas if low < start]
        after = [(max(low, end), high) for low, high in areas if high is None or high > end]
        return [*before, *after]

    async def _search(
        self, store: Store, pin: Pin, request: t.SearchRequest, areas: list[Area]
    ) -> AsyncGenerator[t.SearchResponse]:
        header = self._backend.header()
        round_robin, now = self._searches.round_robin, self._backend.loop.time
        budget = round_robin.new_budget()
        search = await run_sliced(round_robin, store.search(request, areas, budget), budget)
        revision, total = search.revision, search.total
        # A client that stops reading suspends this generator, but must not block sweeping.
        limit = self._backend.loop.call_later(SEARCH_SECONDS_MAX, self._searches.end, pin)
        try:
            yield t.SearchResponse(header, revision, total=total)
            run = search.run(budget)
            report_at = now() + PROGRESS_SECONDS
            is_done = False
            while not is_done:
                is_done = await run_sliced(
                    round_robin, self._advance(pin, search, run, report_at), budget
                )
                searched = 0
                if is_done or now() >= report_at:
                    searched, report_at = search.searched, now() + PROGRESS_SECONDS
                response = t.SearchResponse(
                    None, revision, search.take(), searched, total, done=is_done, more=search.more
                )
                if is_done and search.has_private_keys:
                    response.skipped = [t.SKIPPED_SECRET]
                yield response
        finally:
            limit.cancel()

    def _advance(
        self, pin: Pin, search: Search, run: Sliced[None], report_at: float
    ) -> Sliced[bool]:
        """Search until there are hits or progress is due, and return whether the search is done."""
        # The first slice is queued too.
        yield
        self._searches.check(pin)
        for _ in run:
            if search.hits or self._backend.loop.time() >= report_at:
                return False
            yield
            self._searches.check(pin)
        return True


def _with_skipped(
    work: Sliced[t.ChildrenResponse], skipped: list[str]
) -> Sliced[t.ChildrenResponse]:
    response = yield from work
    response.skipped = skipped
    return response


def _skips_secrets(store: Store, request: t.SearchRequest, areas: list[Area]) -> bool:
    """Return whether secret values are in scope. Whether they match must not affect the result."""
    if request.reveal or request.place == t.SearchPlace.KEYS:
        return False
    return any(
        policy.secret
        for low, high in areas
        for policy in store.policies.with_enclosing(low, high or t.OPEN_END)
    )


def _check(request: t.SearchRequest) -> None:
    if not request.text:
        raise KvError(Code.INVALID_ARGUMENT, "kvstore: the search string is empty")
    if len(request.text) > TEXT_BYTES_MAX:
        raise _too_long("text")
    if request.place not in list(t.SearchPlace):
        raise KvError(Code.INVALID_ARGUMENT, "kvstore: place must be keys, values or both")


def _too_long(what: str) -> KvError:
    return KvError(
        Code.INVALID_ARGUMENT, f"kvstore: the {what} is limited to {TEXT_BYTES_MAX} bytes"
    )
