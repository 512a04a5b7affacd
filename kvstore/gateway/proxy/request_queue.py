"""The queues of requests whose instances are all at their ``max_requests``.

Each service has a queue, which is served in order of arrival. Under lasting overload, that order
would send only requests whose clients are about to give up. So the newest go first while a slow
queue loses clients, or holds more than it can serve in time. A queue that is merely long, as with a
batch job's 32 threads and four slots, keeps its order, so that no request starves.

Workers cannot wake each other, so a worker polls while it has waiting requests. It reuses a slot
that it has released immediately only if no other worker is waiting, which would otherwise starve.

A free slot goes to whoever looks first, which is usually the next request of the client that has
just released it. To keep the order across workers, each publishes its longest wait per *lane*: the
requests that want the same instances. A request yields to one that has waited much longer.
"""

import asyncio
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Final

from kvstore.gateway.proxy.request_limit import RequestCounts, RequestLimit, Slot
from kvstore.routes.errors import GatewayError

WAIT_SECONDS: Final = 10.0
SLOW_QUEUE_SECONDS: Final = 0.5
"""A queue is slow if its oldest request has waited this long."""
OVERLOAD_SECONDS: Final = 4.0
"""How long a queue counts as overloaded after the last sign of it."""
WAITING_MAX: Final = 256
"""The limit on a worker's waiting requests for one service."""
POLL_SECONDS: Final = 0.002
YIELD_POLLS: Final = 10
"""One in this many polls does not yield, because a worker may hang, and two lanes may collide."""


@dataclass(slots=True, eq=False)
class Waiter:
    """A waiting request. Its owner removes it from the queue when it is sent or has ended.

    Attributes:
        since: When it began to wait, on the loop's clock.
        wants: Equal for requests that can use the same instances.
        lane: Like ``wants``, but equal in all workers.
        resume: Sends the request if an instance has room.
        shed: Rejects the request.
    """

    service: str
    since: float
    wants: Hashable
    lane: int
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

    def serves_newest_first(self, now: float) -> bool:
        return next(iter(self.waiters)).since + SLOW_QUEUE_SECONDS <= now < self.overloaded_until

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
        self._polls = 0

    def __len__(self) -> int:
        return sum(len(queue.waiters) for queue in self._queues.values())

    def take_slot(self, limit: RequestLimit) -> Slot:
        """Count a request to an instance that has room."""
        return Slot(self.counts, limit, self._on_released)

    def must_yield(self, lane: int, waited_seconds: float = 0.0) -> bool:
        """Return whether a request must leave the free slots to a much older one."""
        return self.counts.longest_wait(lane) >= waited_seconds + SLOW_QUEUE_SECONDS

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
        self._polls += 1
        if self._is_polling:
            self._loop.call_later(POLL_SECONDS, self._poll)
        self._serve()

    def _serve(self) -> None:
        self._is_woken, now = False, self._loop.time()
        waits: dict[int, float] = {}
        for queue in list(self._queues.values()):
            if not queue.waiters:
                continue
            if queue.serves_newest_first(now):
                self._send(list(reversed(queue.waiters)), now, may_yield=False)
            else:
                may_yield = self._polls % YIELD_POLLS != 0
                for each in self._send(list(queue.waiters), now, may_yield=may_yield):
                    waits.setdefault(each.lane, now - each.since)
        self.counts.set_waits(waits)

    def _send(self, waiters: list[Waiter], now: float, *, may_yield: bool) -> list[Waiter]:
        """Send or shed requests in order, and return the first that remains of each kind."""
        blocked: dict[Hashable, Waiter] = {}
        for each in filter(self._has, waiters):
            if now >= each.since + WAIT_SECONDS:
                each.shed()
            elif each.wants not in blocked:
                if not (may_yield and self.must_yield(each.lane, now - each.since)):
                    each.resume()
                if self._has(each):
                    blocked[each.wants] = each
        return list(blocked.values())


def overload_error(service: str) -> GatewayError:
    """Return the response to a request that is shed."""
    return GatewayError(
        503,
        f"Service {service} is overloaded",
        "Its instances are at their max_requests. Try again, or add instances.",
        b"Retry-After: 1\r\n",
    )
