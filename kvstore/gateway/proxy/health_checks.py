"""Active health checks for instances that are registered with ``health``.

One worker runs the checks and shares the results with the others. An instance that has never been
healthy is ejected after one failure, so it can register before it is ready. After that, changing
state in either direction takes several consecutive results.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterable
from heapq import heappop, heappush
from itertools import count
from typing import Final

import msgspec

from kvstore.client.discovery.probe import Probe, ProbeResult, probe_of, run_probe, send_async
from kvstore.gateway.proxy.load_balancer import InstanceState, LoadBalancer
from kvstore.gateway.shared_memory import SharedBuffer
from kvstore.routes.services.health import HealthResults
from kvstore.routes.services.instances import (
    InstanceId,
    ServiceInstance,
    instance_id,
    is_available,
)
from kvstore.shared.http.exchange import exchange
from kvstore.types.health_check import INTERVAL_SECONDS, HealthState

log = logging.getLogger("kvstore.gateway")

CONCURRENT_CHECKS_MAX: Final = 4096
"""Enough to keep the interval while 10,000 instances time out."""
POLL_SECONDS: Final = 0.5
"""The interval at which new instances are noticed and results are shared."""
BATCHES_PER_POLL: Final = 10
"""Checks start in small batches, so that they do not delay requests."""
BATCH_MIN: Final = 16


class HealthChecks:
    """Checks instances and publishes the results to all workers.

    Args:
        buffer: The shared buffer for results. Its contents are the initial state.
        balancer: Provides connections to the instances.
        instances: Returns the current instances.
        on_ejected: Called for each newly ejected instance.
        connections_max: The number of file descriptors that are reserved for checks in flight.
        expired_failing: Returns the failing instances that have expired. If one registers again, it
            stays unhealthy until it passes a check.
    """

    def __init__(
        self,
        buffer: SharedBuffer,
        balancer: LoadBalancer,
        instances: Callable[[], Iterable[ServiceInstance]],
        on_ejected: Callable[[ServiceInstance], None],
        connections_max: int = CONCURRENT_CHECKS_MAX,
        *,
        expired_failing: Callable[[], frozenset[InstanceId]] = frozenset,
    ) -> None:
        self._expired_failing = expired_failing
        self._expired: frozenset[InstanceId] = frozenset()
        self._tasks_max = min(connections_max, CONCURRENT_CHECKS_MAX)
        self._buffer = buffer
        self._balancer = balancer
        self._instances = instances
        self._on_ejected = on_ejected
        self._published = _decode(buffer.read())
        self._states: dict[InstanceId, HealthState] = {}
        self._checked: dict[InstanceId, ServiceInstance] = {}
        self._queue: list[tuple[float, int, InstanceId, HealthState]] = []
        """A heap by due time, without the checks in flight. Replaced states are skipped."""
        self._order = count()
        self._checks_per_second = 0.0
        self._tasks: set[asyncio.Task[None]] = set()
        self._now = asyncio.get_running_loop().time
        self._has_changed = False
        self._warned_at = -math.inf
        balancer.set_health(self._published)

    async def run(self) -> None:
        """Run checks until canceled."""
        try:
            while True:
                self._follow_instances()
                batches = BATCHES_PER_POLL if self._states else 1
                for _ in range(batches):
                    self._start_due_checks(POLL_SECONDS / batches)
                    await asyncio.sleep(POLL_SECONDS / batches)
                    if self._has_changed and not self._tasks:
                        self._publish()
                if self._has_changed:
                    self._publish()
        finally:
            for task in self._tasks:
                task.cancel()

    def _follow_instances(self) -> None:
        """Schedule new instances first, and forget those that are gone."""
        checked = {
            instance_id(each): each
            for each in self._instances()
            if each.health and is_available(each)
        }
        expired = self._expired_failing()
        self._has_changed |= expired != self._expired
        self._expired = expired
        before, self._checked = self._checked, checked
        if checked == before:
            return
        self._has_changed |= checked.keys() != before.keys()
        self._states = {key: state for key, state in self._states.items() if key in checked}
        for identity, instance in checked.items():
            previous = before.get(identity)
            if previous is None:
                state = self._initial_state(identity)
            elif (previous.health, previous.check) != (instance.health, instance.check):
                # Run a changed check now, because the old interval may be long.
                state = msgspec.structs.replace(self._states[identity])
            else:
                continue
            self._states[identity] = state
            heappush(self._queue, (-math.inf, next(self._order), identity, state))
        self._checks_per_second = sum(
            1 / min(each.check.interval, INTERVAL_SECONDS) for each in checked.values()
        )

    def _initial_state(self, identity: InstanceId) -> HealthState:
        """Return an instance's state, which a previous worker may have published."""
        return HealthState(
            is_healthy=identity not in self._published.unhealthy,
            is_new=identity not in self._published.passed,
        )

    def _start_due_checks(self, seconds: float) -> None:
        """Start the checks for the next ``seconds``, at up to three times the average rate."""
        now = self._now()
        batch = max(BATCH_MIN, math.ceil(3 * self._checks_per_second * seconds))
        tasks_max = min(len(self._tasks) + batch, self._tasks_max)
        while self._queue and self._queue[0][0] <= now and len(self._tasks) < tasks_max:
            _, _, identity, state = heappop(self._queue)
            if self._states.get(identity) is state:
                task = asyncio.create_task(self._check_and_schedule(self._checked[identity], state))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)

    async def _check_and_schedule(self, instance: ServiceInstance, state: HealthState) -> None:
        began = self._now()
        try:
            await self._check(instance, state)
        finally:
            due = began + state.interval(instance.check)
            heappush(self._queue, (due, next(self._order), instance_id(instance), state))

    async def _check(self, instance: ServiceInstance, state: HealthState) -> None:
        instance_state = self._balancer.current_state(instance)
        if instance_state is None:
            return
        try:
            fault = await check_health(instance_state)
        except OSError as error:
            self._warn(f"skipping health checks: {error.strerror}; raise the open file limit")
            return
        was_new = state.is_new
        has_flipped = state.record(is_healthy=not fault)
        self._has_changed |= has_flipped or was_new != state.is_new
        if has_flipped and fault and self._balancer.current_state(instance) is instance_state:
            instance_state.fault = fault
            self._on_ejected(instance_state.instance)

    def _publish(self) -> None:
        states = self._states.items()
        self._has_changed = False
        self._published = HealthResults(
            passed=frozenset(identity for identity, state in states if not state.is_new),
            unhealthy=self._expired.union(
                identity for identity, state in states if not state.is_healthy
            ),
        )
        if not self._buffer.write(msgspec.msgpack.encode(self._published)):
            self._warn("too many health check results to share; other workers use older ones")
        self._balancer.set_health(self._published)

    def _warn(self, message: str) -> None:
        if self._now() >= self._warned_at + INTERVAL_SECONDS:
            self._warned_at = self._now()
            log.warning("%s", message)


async def follow_health(
    buffer: SharedBuffer, balancer: LoadBalancer, is_urgent: Callable[[], bool] = bool
) -> None:
    """Apply the health results published by another worker, until canceled.

    They are polled more often while ``is_urgent`` returns True.
    """
    applied = b""
    while True:
        data = buffer.read()
        # A torn read is empty, and must not restore the unhealthy instances.
        if data and data != applied:
            balancer.set_health(_decode(data))
            applied = data
        await asyncio.sleep(POLL_SECONDS / BATCHES_PER_POLL if is_urgent() else POLL_SECONDS)


def _decode(data: bytes) -> HealthResults:
    return msgspec.msgpack.decode(data, type=HealthResults) if data else HealthResults()


async def check_health(instance_state: InstanceState) -> str:
    """Check an instance and return the reason for a failure, or an empty string.

    Raises:
        OSError: The gateway is out of file descriptors, which is not the instance's fault.
    """

    async def send_pooled(probe: Probe) -> ProbeResult:
        http1, http2 = instance_state.check_pools()
        pool = http1 if probe.protocol == "http" else http2
        status, body = await exchange(pool, probe.method, probe.lines(), probe.body, probe.seconds)
        return ProbeResult(status, body)

    check = probe_of(instance_state.instance)
    return (await run_probe(check, send_pooled if check.path else send_async)).fault
