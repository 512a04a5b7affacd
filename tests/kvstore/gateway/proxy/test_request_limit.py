"""``max_requests`` limits an instance's concurrent requests; others wait or are shed."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.gateway.proxy import request_queue, retries
from kvstore.gateway.proxy.request_limit import RequestCounts
from kvstore.gateway.proxy.request_queue import WAIT_SECONDS, WAITING_MAX
from kvstore.gateway.proxy.retries import Attempts
from kvstore.gateway.shared_memory import SharedBuffers
from kvstore.routes.errors import GatewayError
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.policy import Decision, Policy
from kvstore.routes.table.table import RoutingTable
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Responder, Writer, gateway
from tests.kvstore.gateway.workers import running_gateways
from tests.sim.fleet.gateways import Process, Timers
from tests.support.waiting import until


class Request:
    """A request in virtual time, which its instance completes after some seconds, or never."""

    def __init__(self, service: Service, worker: int, seconds: float | None, **fields: Any) -> None:
        self.attempts = Attempts(service.workers[worker])
        self.status, self.began, self.seconds = 0, service.timers.now, 0.0
        self.on_finished: Callable[[], object] = lambda: None
        self._service, self._duration = service, seconds
        self._send(Decision("", "web", service.instances, b"/", Policy(), **fields))

    def _send(self, decision: Decision) -> None:
        if self.attempts.begin(decision) is None:
            self.attempts.wait_for_room(decision, partial(self._send, decision), self._reject)
        elif self._duration is not None:
            self._service.timers.call_later(self._duration, self.finish)

    def _reject(self, error: GatewayError) -> None:
        self.attempts.end()
        self.finish(error.status)

    def leave_if_queued(self) -> None:
        if self.attempts.is_queued:
            self.finish(0)

    def finish(self, status: int = 200) -> None:
        self.status, self.seconds = status, self._service.timers.now - self.began
        self.attempts.complete(status)
        self.on_finished()


class Service:
    """Instances with one-letter names and these limits, behind the workers of a gateway."""

    def __init__(self, workers: int = 1, **limits: str) -> None:
        self.timers, self.memory = Timers(), SharedBuffers(workers).requests
        self.workers = [
            Process(f"gateway/{number}", self.timers, random.Random(number)).dispatcher
            for number in range(workers)
        ]
        for number, each in enumerate(self.workers):
            each.queues.counts = RequestCounts(self.memory, number)
        self.instances = tuple(
            ServiceInstance("web", name, "host:80", metadata={"max_requests": limit})
            for name, limit in limits.items()
        )

    def send(
        self, count: int = 1, worker: int = 0, seconds: float | None = None, **fields: Any
    ) -> list[Request]:
        return [Request(self, worker, seconds, **fields) for _ in range(count)]

    def wait(self, seconds: float) -> None:
        self.timers.run_until(self.timers.now + seconds)


def sent(requests: list[Request]) -> Counter[str]:
    return Counter(each.attempts.instance for each in requests if each.attempts.instance)


async def test_requests_fill_all_instances_and_then_wait_in_order() -> None:
    service = Service(a="1", b="3")
    first, waiting = service.send(4), service.send(3)
    assert (sent(first), sent(waiting)) == ({"a": 1, "b": 3}, {})
    first[0].finish()
    service.wait(0)
    assert [each.attempts.instance for each in waiting] == [first[0].attempts.instance, "", ""]


async def test_request_is_shed_after_its_wait_or_if_the_queue_is_full() -> None:
    service = Service(a="1")
    _, *waiting, last = service.send(WAITING_MAX + 2)
    service.wait(WAIT_SECONDS - 0.01)
    assert ({each.status for each in waiting}, last.status) == ({0}, 503)
    service.wait(0.02)
    assert ({each.status for each in waiting}, len(service.workers[0].queues)) == ({503}, 0)


async def test_lasting_overload_serves_at_capacity_and_without_long_waits() -> None:
    service, requests = Service(a="2"), []
    for _ in range(280):
        requests += service.send(seconds=0.2)
        service.timers.call_later(0.7, requests[-1].leave_if_queued)
        service.wait(1 / 14)
    served = [each.seconds for each in requests if each.status == 200]
    assert len(served) >= 195
    assert sum(seconds > 0.8 for seconds in served) < 10


@pytest.mark.parametrize("was_queued", [False, True])
async def test_client_that_leaves_after_its_turn_shows_overload_if_it_had_waited(
    was_queued: bool,
) -> None:
    service = Service(a="1")
    requests = service.send(4)
    service.wait(1)
    if was_queued:
        requests.pop(0).finish()
        service.wait(0)
    requests[0].attempts.abandon(0.1)
    requests[0].finish(0)
    service.wait(0)
    assert sent([requests[-1 if was_queued else 1]]) == {"a": 1}


@pytest.mark.parametrize("rate", [25, 60])
async def test_overload_by_clients_without_timeouts_ends_in_short_waits(rate: int) -> None:
    service, requests = Service(a="2"), []
    for _ in range(30 * rate):
        requests += service.send(seconds=0.2)
        service.wait(1 / rate)
    served = [each.seconds for each in requests if each.status == 200 and each.began > 20]
    assert len(served) >= 95
    assert max(served) < 0.8


@pytest.mark.parametrize("is_disturbed", [False, True])
async def test_long_queue_of_a_batch_job_keeps_or_regains_its_order(
    is_disturbed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_queue, "POLL_SECONDS", 0.05)
    service = Service(a="4")
    requests: list[Request] = []
    for step in range(600):
        threads = min(step, 64)
        requests += service.send(threads - sum(not each.status for each in requests), seconds=0.5)
        if is_disturbed and step == 100:
            service.send()[0].leave_if_queued()
        service.wait(0.1)
    shed = [each.began for each in requests if each.status == 503]
    assert max(shed) < 20 if is_disturbed else not shed


async def test_requests_wait_behind_slow_ones() -> None:
    service = Service(a="4")
    requests = service.send(4, seconds=8) + service.send(4, seconds=0.1)
    service.wait(WAIT_SECONDS)
    assert {each.status for each in requests} == {200}


async def test_no_thread_of_a_batch_job_starves() -> None:
    service = Service(a="2")
    requests = service.send(8, seconds=0.7)
    for _ in range(150):
        service.wait(0.1)
        requests += service.send(8 - sum(not each.status for each in requests), seconds=0.7)
    assert {each.status for each in requests} == {0, 200}


async def test_sticky_client_waits_for_its_instance_and_delays_no_other() -> None:
    service = Service(a="1", b="1")
    first, second = service.send(2, affinity=7)
    [other], [behind] = service.send(), service.send()
    other.finish()
    service.wait(0)
    assert (second.attempts.instance, behind.attempts.instance) == ("", other.attempts.instance)
    first.finish()
    service.wait(0)
    assert second.attempts.instance == first.attempts.instance


async def test_resting_instance_does_not_get_the_overflow() -> None:
    service = Service(a="9", b="1")
    for _ in range(50):
        [request] = service.send()
        request.finish(500 if request.attempts.instance == "a" else 200)
    assert sent(service.send(5)) == {"b": 1}


async def test_workers_share_the_limit_and_none_starves() -> None:
    service = Service(3, a="2")
    busy = service.send(100, worker=0, seconds=0.0503)
    service.wait(0.001)
    other = service.send(3, worker=1, seconds=0.0503)
    assert sent(busy + other) == {"a": 2}
    service.wait(WAIT_SECONDS)
    assert [each.status for each in other] == [200] * 3


@pytest.mark.parametrize("affinity", [None, 7])
@pytest.mark.parametrize("threads", [(16, 16), (28, 4), (4, 28)])
async def test_batch_job_keeps_its_order_across_workers(
    threads: tuple[int, int], affinity: int | None
) -> None:
    """Each thread keeps its connection, and sends its next request before any worker polls."""
    service = Service(2, a="4")
    requests: list[Request] = []

    def send(worker: int) -> None:
        [request] = service.send(worker=worker, seconds=0.5001, affinity=affinity)
        request.on_finished = partial(service.timers.call_later, 0.0001, partial(send, worker))
        requests.append(request)

    for worker, count in enumerate(threads):
        for _ in range(count):
            send(worker)
            service.wait(0.0007)
    service.wait(15)
    assert {each.status for each in requests} == {0, 200}
    # In exact order, each takes 32 / 4 * 0.5 s.
    assert max(each.seconds for each in requests) < 5.5


async def test_slow_queue_of_a_sticky_client_delays_no_other_on_any_worker() -> None:
    service = Service(2, a="2", b="2")
    service.send(3, affinity=7)
    service.wait(1)
    assert sent(service.send(worker=0) + service.send(worker=1)).total() == 2


async def test_frozen_worker_does_not_block_the_others() -> None:
    service = Service(2, a="1")
    [holder], _ = service.send(worker=0), service.send(worker=1)
    service.wait(1)
    # Its polls no longer reach the shared memory, which keeps their last result.
    frozen = service.workers[1].queues.counts = RequestCounts()
    assert holder.attempts.state is not None
    assert holder.attempts.state.limit is not None
    frozen.add(holder.attempts.state.limit, 1)
    holder.finish()
    later = service.send(worker=0)
    assert not sent(later)
    service.wait(0.1)
    assert sent(later) == {"a": 1}


async def test_replacing_a_crashed_worker_frees_its_slots() -> None:
    service = Service(2, a="1")
    service.send(worker=0)
    waiting = service.send(worker=1)
    RequestCounts(service.memory, 0)
    service.wait(0.01)
    assert sent(waiting) == {"a": 1}


@pytest.mark.parametrize(("gateways", "share"), [(1, 4), (2, 2), (3, 2), (9, 1)])
async def test_each_gateway_uses_its_share(gateways: int, share: int) -> None:
    service = Service(a="4")
    service.workers[0].queues.counts.gateways = gateways
    assert sent(service.send(9)) == {"a": share}


@pytest.mark.parametrize("text", ["0", "-1", "2.5", "many", "", "1000000"])
async def test_invalid_limit_is_logged_and_ignored(
    text: str, caplog: pytest.LogCaptureFixture
) -> None:
    service = Service(a=text)
    changes = {b"services/web/a": service.instances[0]}
    service.workers[0].balancer.follow(RoutingTable().with_instances(changes).services, changes, 0)
    assert sent(service.send(9)) == {"a": 9}
    assert caplog.text.count("instance web/a: gateways ignore the metadata max_requests") == 1


async def test_changed_limit_applies_to_the_requests_in_flight() -> None:
    service = Service(a="1")
    requests = service.send(5)
    [old] = service.instances
    service.workers[0].balancer.of(replace(old, metadata={"max_requests": "3"}))
    service.wait(0.01)
    assert sent(requests) == {"a": 3}


async def test_shed_requests_count_for_rollouts_but_not_against_an_instance() -> None:
    service = Service(a="1", b="1")
    _, _, early, late, *_ = service.send(24)
    early.finish(0)
    service.wait(0.6)
    late.finish(0)
    service.wait(WAIT_SECONDS)
    [worker], now = service.workers, service.timers.now
    assert (worker.balancer.faults(), worker.errors.measure(now)) == ({}, {})
    worker.traffic.update([t.RolloutService("web", canaries=["a"])], now)
    failures = [during.failures for during, _ in worker.traffic.published.values()]
    assert (len(failures), sum(failures)) == (2, 21)


# --- With sockets ---------------------------------------------------------------------------------

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


def get(path: str, lines: bytes = b"Connection: close\r\n") -> bytes:
    return b"GET /%b HTTP/1.1\r\nHost: web\r\n%b\r\n" % (path.encode(), lines)


def holding(start: bytes) -> Callable[[bytes, Reader, Writer], Any]:
    """Return a responder that sends only this much for ``/hold``, until the gateway closes."""

    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        writer.write(start if b"/hold" in head else OK)
        if b"/hold" in head:
            await reader.read()

    return respond


@asynccontextmanager
async def occupied(
    start: bytes = b"", request: bytes = get("hold"), respond: Responder | None = None
) -> AsyncIterator[tuple[Gateway, FakeInstance, Writer]]:
    """Provide a proxy whose only instance has a limit of 1, and a request in flight."""
    fake = await FakeInstance(respond or holding(start)).start()
    async with gateway(fake) as proxy:
        [instance] = proxy.proxy.table.services.instances("web")
        limited = replace(instance, metadata={"max_requests": "1"})
        proxy.proxy.table = proxy.proxy.table.with_instances({b"services/web/0": limited})
        _, writer = await proxy.open()
        writer.write(request)
        await until(lambda: fake.heads)
        try:
            yield proxy, fake, writer
        finally:
            writer.close()


async def test_request_whose_client_left_is_never_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_queue, "WAIT_SECONDS", 600)
    async with occupied() as (proxy, fake, holder):
        _, leaving = await proxy.open()
        leaving.write(get("left"))
        staying = asyncio.create_task(proxy.send(get("stayed")))
        await until(lambda: len(proxy.dispatcher.queues) == 2)
        leaving.close()
        await until(lambda: len(proxy.dispatcher.queues) == 1)
        holder.close()
        assert (await staying).startswith(b"HTTP/1.1 200")
        assert [head.split()[1] for head in fake.heads] == [b"/hold", b"/stayed"]


@pytest.mark.parametrize("cause", ["client left", "timeout"])
@pytest.mark.parametrize("is_hung", [False, True])
async def test_abandoned_request_counts_while_the_instance_works(
    cause: str, monkeypatch: pytest.MonkeyPatch, *, is_hung: bool
) -> None:
    monkeypatch.setattr(request_queue, "WAIT_SECONDS", 600)
    monkeypatch.setattr(retries, "ABANDONED_SECONDS", 0.01 if is_hung else 600)
    notified, finished = asyncio.Event(), asyncio.Event()

    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        if b"/hold" in head:
            await reader.read()
            notified.set()
            await finished.wait()
        writer.write(OK)

    async with occupied(respond=respond) as (proxy, fake, holder), asyncio.timeout(30):
        if cause == "timeout":
            [relay] = proxy.dispatcher._in_flight
            relay.expire()
        else:
            holder.close()
        await notified.wait()
        following = asyncio.create_task(proxy.send(get("next")))
        if not is_hung:
            await until(lambda: len(proxy.dispatcher.queues) or following.done())
            assert len(fake.heads) == 1
            finished.set()
        assert (await following).startswith(b"HTTP/1.1 200")
        finished.set()


@pytest.mark.parametrize(
    ("start", "lines", "seconds"),
    [
        (b"101 OK\r\nUpgrade: websocket", b"Connection: Upgrade\r\nUpgrade: websocket\r\n", 600),
        (b"200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked", b"", 600),
        (b"200 OK\r\nTransfer-Encoding: chunked", b"", 0.01),
    ],
    ids=["websocket", "events", "lasting response"],
)
async def test_stream_does_not_use_up_the_limit(
    start: bytes, lines: bytes, seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_queue, "WAIT_SECONDS", 600)
    monkeypatch.setattr(retries, "LONG_LIVED_SECONDS", seconds)
    async with occupied(b"HTTP/1.1 %b\r\n\r\n" % start, get("hold", lines)) as (proxy, _, _):
        assert (await proxy.send(get("next"))).startswith(b"HTTP/1.1 200")


async def test_unfinished_response_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_queue, "WAIT_SECONDS", 0.05)
    async with occupied(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf") as (proxy, _, _):
        response = await proxy.send(get("next"))
    assert response.startswith(b"HTTP/1.1 503")
    assert b"\r\nRetry-After: 1\r\n" in response
    assert b"max_requests" in response


async def test_waiting_request_goes_to_an_instance_that_was_deployed_later() -> None:
    async with occupied() as (proxy, _, _):
        waiting = asyncio.create_task(proxy.send(get("next")))
        await until(lambda: len(proxy.dispatcher.queues))
        [old] = proxy.proxy.table.services.instances("web")
        proxy.proxy.table = RoutingTable().with_instances(
            {b"services/web/1": replace(old, name="1")}
        )
        assert (await waiting).startswith(b"HTTP/1.1 200")


async def test_timeout_in_the_queue_reports_the_overload() -> None:
    async with occupied() as (proxy, _, _):
        before = set(proxy.dispatcher._in_flight)
        waiting = asyncio.create_task(proxy.send(get("next")))
        await until(lambda: len(proxy.dispatcher.queues))
        [relay] = proxy.dispatcher._in_flight - before
        assert not relay.is_overdue(proxy.dispatcher.now() + Policy().timeouts.response + 1)
        relay.expire()
        assert b"is overloaded" in await waiting


async def test_workers_count_together_and_export_shed_requests(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(request_queue, "WAIT_SECONDS", 0.01)
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    fake, buffers = await FakeInstance(holding(b"")).start(), SharedBuffers(2)
    async with running_gateways(monkeypatch) as gateways:
        value = '{"address": "127.0.0.1:%d", "metadata": {"max_requests": 1}}'
        await gateways.put("services/web/1", value % fake.port)
        first, second = [await gateways.start(buffers=buffers, process=it) for it in range(2)]
        _, holder = await asyncio.open_connection("127.0.0.1", first._port)
        holder.write(get("hold"))
        await until(lambda: fake.heads)
        status, metrics = await second.status("http://web/"), await second.metrics()
        holder.close()
    await fake.stop()
    assert (status, metrics['kvstore_gateway_requests_shed_total{service="web"}']) == (503, 1)
