"""The queues of requests whose instances are all at their ``max_requests``.

Each service has a queue, which is served in order of arrival. Under lasting overload, that order
would send only requests whose clients are about to give up. So the newest go first while a slow
queue loses clients, or holds more than it can serve in time. A queue that is merely long, as with a
batch job's 32 threads and four slots, keeps its order, so that no request starves.

Workers cannot wake each other, so a worker polls while it has waiting requests. It reuses a slot
that it has released immediately only if no other worker is waiting, which would otherwise starve.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Final

from kvstore.gateway.errors import GatewayError
from kvstore.gateway.proxy.request_limit import RequestCounts, RequestLimit, Slot

WAIT_SECONDS: Final = 10.0
SLOW_QUEUE_SECONDS: Final = 0.5
"""A queue is slow if its oldest request has waited this long."""
OVERLOAD_SECONDS: Final = 4.0
"""How long a queue counts as overloaded after the last sign of it."""
WAITING_MAX: Final = 256
"""The limit on a worker's waiting requests for one service."""
POLL_SECONDS: Final = 0.002


@dataclass(slots=True, eq=False)
class Waiter:
    """A waiting request. Its owner removes it from the queue when it is sent or has ended.

    Attributes:
        since: When it began to wait, on the loop's clock.
        wants: Equal for requests that can use the same instances.
        resume: Sends the request if an instance has room.
        shed: Rejects the request.
    """

    service: str
    since: float
    wants: Hashable
    resume: Callable[[], None]
    shed: Callable[[], None]


@dataclass(slots=True)
class _Queue:
    """One service's waiting requests.

    Attributes:
        waiters: The requests, oldest first, each with the value of ``sent`` when it arrived.
        sent: How many requests have left the queue for an instance.
    """

    waiters: dict[Waiter, int] = field(default_factory=dict)
    sent: int = 0
    overloaded_until: float = 0.0

    def in_serving_order(self, now: float) -> list[Waiter]:
        waiters = list(self.waiters)
        if waiters[0].since + SLOW_QUEUE_SECONDS <= now < self.overloaded_until:
            waiters.reverse()
        return waiters

    def remove(self, waiter: Waiter, now: float, *, is_sent: bool) -> None:
        sent_since = self.sent - self.waiters.pop(waiter)
        if is_sent:
            self.sent += 1
            return
        has_given_up = now < waiter.since + WAIT_SECONDS
        # Newest-first order itself sheds requests, so shedding alone must not sustain that order.
        if has_given_up or len(self.waiters) > sent_since:
            self.overloaded_until = now + OVERLOAD_SECONDS


class RequestQueues:
    """One worker's waiting requests.

    Attributes:
        counts: The requests in flight, which the gateway's workers share.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, counts: RequestCounts) -> None:
        self.counts = counts
        self._loop = loop
        self._queues: dict[str, _Queue] = {}
        """The queues that are not empty, by service."""
        self._is_polling = self._is_woken = False

    def __len__(self) -> int:
        return sum(len(queue.waiters) for queue in self._queues.values())

    def take_slot(self, limit: RequestLimit) -> Slot:
        """Count a request to an instance that has room."""
        return Slot(self.counts, limit, self._on_released)

    def add(self, waiter: Waiter) -> None:
        """Queue a request, or shed it if its service's queue is full."""
        queue = self._queues.setdefault(waiter.service, _Queue())
        if len(queue.waiters) >= WAITING_MAX:
            queue.overloaded_until = waiter.since + OVERLOAD_SECONDS
            waiter.shed()
            return
        queue.waiters[waiter] = queue.sent
        self.counts.set_waiting(is_waiting=True)
        if not self._is_polling:
            self._is_polling = True
            self._loop.call_later(POLL_SECONDS, self._poll)

    def remove(self, waiter: Waiter, *, is_sent: bool) -> None:
        """Remove a request, if it is in a queue."""
        if self._has(waiter):
            queue = self._queues[waiter.service]
            queue.remove(waiter, self._loop.time(), is_sent=is_sent)
            if not queue.waiters:
                del self._queues[waiter.service]
                self.counts.set_waiting(is_waiting=bool(self._queues))

    def on_sent_too_late(self, service: str) -> None:
        """Note that a client gave up after its request had waited in the queue and been sent."""
        if queue := self._queues.get(service):
            queue.overloaded_until = self._loop.time() + OVERLOAD_SECONDS

    def _has(self, waiter: Waiter) -> bool:
        queue = self._queues.get(waiter.service)
        return queue is not None and waiter in queue.waiters

    def _on_released(self) -> None:
        if self._queues and not self._is_woken and not self.counts.are_others_waiting:
            # Not within this call, because the slot's connection is not back in its pool yet.
            self._is_woken = True
            self._loop.call_soon(self._serve)

    def _poll(self) -> None:
        self._is_polling = bool(self._queues)
        if self._is_polling:
            self._loop.call_later(POLL_SECONDS, self._poll)
            self._serve()

    def _serve(self) -> None:
        self._is_woken, now = False, self._loop.time()
        for waiters in [queue.in_serving_order(now) for queue in self._queues.values()]:
            unavailable: set[Hashable] = set()
            for each in filter(self._has, waiters):
                if now >= each.since + WAIT_SECONDS:
                    each.shed()
                elif each.wants not in unavailable:
                    each.resume()
                    if self._has(each):
                        unavailable.add(each.wants)


def overload_error(service: str) -> GatewayError:
    """Return the response to a request that is shed."""
    return GatewayError(
        503,
        f"Service {service} is overloaded",
        "Its instances are at their max_requests. Try again, or add instances.",
        b"Retry-After: 1\r\n",
    )
