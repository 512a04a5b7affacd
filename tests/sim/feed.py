"""Client-side helpers for streaming calls, mainly watch streams."""

import asyncio
from collections import deque
from typing import TYPE_CHECKING

import msgspec

from kvstore.errors import KvError
from kvstore.types import (
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from kvstore.util.time_slicing import CountedBudget
from tests.checking.history import Watch

if TYPE_CHECKING:
    from typing import Any

    from kvstore.member.rpc.watch import ServiceWatch
    from tests.sim.client import Client
    from tests.support.host import Host

TAKE_BYTES_MAX = 16 * 1024
TAKE_STEPS = 4
WHOLE_STREAM = -1
"""The watch ID of a response addressed to all watches on a stream."""
LOOK_SECONDS = 0.05


async def collect(
    client: Client, host: Host, method: str, request: Any, into: list[Any], seconds: float
) -> bool:
    """Collect a stream's responses for some time, and return whether it finished."""

    async def read() -> bool:
        try:
            async for response in getattr(host.service, method)(request, client.caller):
                into.append(response)  # noqa: PERF401 - the list is read concurrently
        except KvError:
            return False
        return True

    process, loop = host.process, host.cluster.loop
    assert process is not None, "the member is down"
    task = process.spawn(read())
    give_up = loop.now + seconds
    while process.alive and not task.done() and loop.now < give_up:  # noqa: ASYNC110
        await asyncio.sleep(LOOK_SECONDS)
    if task.done():
        return task.result()
    if process.alive:
        process.call_soon(task.cancel)
    return False


class Feed:
    """A watch stream, read inside the serving process so that unsent responses die with it.

    Args:
        client: The reading client, whose token opens the stream.
        host: The serving member.
        lag_seconds: The maximum pause between reads, to simulate a slow reader.
    """

    def __init__(self, client: Client, host: Host, lag_seconds: float = 0.0) -> None:
        assert host.process is not None, f"member {host.number} is down"
        self.host = host
        self.ended = ""
        self.progress_revision = 0
        """The highest revision in a progress notification for the whole stream."""
        self._world = client.world
        self._rng = client.rng
        self._caller = client.caller
        self._user = client.user
        self._lag_seconds = lag_seconds
        self._ready = asyncio.Event()
        self.going = asyncio.Event()
        """While this is clear, the client reads nothing and responses back up on the member."""
        self.going.set()
        self._stream: ServiceWatch | None = None
        self._asked: deque[Watch] = deque()
        self._open: dict[int, Watch] = {}
        self._process = host.process
        self._task = self._process.spawn(self._read())

    @property
    def lost(self) -> bool:
        """Whether the stream has ended."""
        return bool(self.ended) or not self._process.alive

    def watch(self, client: int, create: WatchCreateRequest) -> Watch:
        """Create a watch for the given client number."""
        request = msgspec.structs.replace(create)
        now = self._world.now
        watch = Watch(client, self.host.number, request, now, user=self._user)
        self._world.history.watches.append(watch)
        self._asked.append(watch)
        self._request(WatchRequest(create_request=create))
        return watch

    def cancel(self, watch: Watch) -> None:
        """Cancel an open watch."""
        for watch_id, each in self._open.items():
            if each is watch:
                watch.cancelled_at = min(watch.cancelled_at, self._world.now)
                self._request(WatchRequest(cancel_request=WatchCancelRequest(watch_id)))

    def ask_progress(self) -> None:
        """Request a progress notification."""
        self._request(WatchRequest(progress_request=WatchProgressRequest()))

    def close(self, reason: str = "closed") -> None:
        """Close the stream, at the client's request or because the member is gone."""
        for watch in (*self._open.values(), *self._asked):
            self._end(watch, reason)
        self._open.clear()
        self._asked.clear()
        self.ended = self.ended or reason
        if self._process.alive:
            self._process.call_soon(self._leave)

    # --- in the member's process ------------------------------------------------------------------

    def _request(self, request: WatchRequest) -> None:
        self._process.call_soon(self._deliver_request, request)

    def _deliver_request(self, request: WatchRequest) -> None:
        if self._stream is None or self.ended:
            return
        try:
            self._stream.request(request)
        except KvError as error:
            self.ended = str(error)

    def _leave(self) -> None:
        self._task.cancel()
        if self._stream is not None:
            self._stream.close()

    async def _read(self) -> None:
        try:
            service = self.host.service
            self._stream = stream = service.open_watch(self._caller, self._ready.set)
            budget = CountedBudget(TAKE_STEPS)
            while True:
                await self._ready.wait()
                if self._lag_seconds:
                    await asyncio.sleep(self._rng.uniform(0.0, self._lag_seconds))
                await self.going.wait()
                if self.ended:
                    return
                self._ready.clear()
                budget.renew()
                for response in stream.take(budget, TAKE_BYTES_MAX):
                    self._receive(response)
                await asyncio.sleep(0)
        except KvError as error:
            self.ended = str(error)
            if self._stream is not None:
                self._stream.close()

    def _receive(self, response: WatchResponse) -> None:
        if response.created:
            self._open[response.watch_id] = self._asked.popleft()
        if response.watch_id in self._open:
            recipients = [self._open[response.watch_id]]
        else:
            assert response.watch_id == WHOLE_STREAM, "unknown watch ID"
            assert response.header is not None, "the response has no header"
            self.progress_revision = response.header.revision
            recipients = list(self._open.values())
        for watch in recipients:
            watch.responses.append((self._world.now, response))
        if response.canceled:
            reason = (
                f"compacted at {response.compact_revision}" if response.compact_revision else ""
            )
            ended = self._open.pop(response.watch_id)
            self._end(ended, response.cancel_reason or reason or "cancelled")

    def _end(self, watch: Watch, reason: str) -> None:
        watch.ended = reason
        watch.ended_at = self._world.now


def seen_revision(watch: Watch) -> int:
    """Return the revision up to which a watch has seen every event, or 0 if unknown."""
    seen = max(0, watch.request.start_revision - 1)
    for _, response in watch.responses:
        header = response.header
        assert header is not None, "the response has no header"
        if response.canceled:
            break
        if response.events:
            last = response.events[-1].kv
            assert last is not None, "the event has no key"
            # A fragmented revision may be incomplete.
            seen = last.mod_revision - response.fragment
        elif not response.created or not watch.request.start_revision:
            seen = max(seen, header.revision)
    return seen
