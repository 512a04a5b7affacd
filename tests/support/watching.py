"""A watch client that pulls responses from the service and sleeps until woken."""

import asyncio
from typing import TYPE_CHECKING

from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.types import (
    Event,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from kvstore.util.time_slicing import CountedBudget

if TYPE_CHECKING:
    from kvstore.member.rpc.watch import ServiceWatch
    from tests.support.host import Host

TAKE_BYTES_MAX = 64 * 1024
TAKE_STEPS = 8


class Watching:
    """One stream with one watch on one member."""

    def __init__(self, host: Host, create: WatchCreateRequest) -> None:
        self._host = host
        self._ready = asyncio.Event()
        self.responses: list[WatchResponse] = []
        self.events: list[Event] = []
        self._stream: ServiceWatch = host.run(
            host.service.open_watch, ANONYMOUS_CALLER, self._ready.set
        )
        host.run(self._stream.request, WatchRequest(create_request=create))
        assert host.process is not None, "the member is down"
        self._reading = host.process.spawn(self._read())

    def stop(self) -> None:
        """Stop reading the stream."""
        self._reading.cancel()

    async def _read(self) -> None:
        budget = CountedBudget(TAKE_STEPS)
        while True:
            await self._ready.wait()
            self._ready.clear()
            budget.renew()
            for response in self._stream.take(budget, TAKE_BYTES_MAX):
                self.responses.append(response)
                self.events += response.events
            await asyncio.sleep(0)

    @property
    def revisions(self) -> list[int]:
        """Return the revisions of the events, in arrival order."""
        return [event.kv.mod_revision for event in self.events if event.kv is not None]

    def ask_progress(self) -> None:
        """Request a progress notification, which is added to ``responses``."""
        self._host.run(self._stream.request, WatchRequest(progress_request=WatchProgressRequest()))

    def check(self, first: int, last: int) -> None:
        """Check that every revision from ``first`` to ``last`` arrived once, in order.

        This holds when every write changes exactly one watched key.
        """
        assert self.revisions == list(range(first, last + 1)), (
            f"member {self._host.number}: events {self.revisions[:5]}...{self.revisions[-5:]} "
            f"({len(self.revisions)}) are not {first}..{last}"
        )
