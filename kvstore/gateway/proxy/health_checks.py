"""Active health checks for instances that are registered with ``health``.

One worker runs the checks and shares the results with the others. An instance that has never been
healthy is ejected after one failure, so it can register before it is ready. After that, changing
state in either direction takes several consecutive results.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import math
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from kvstore.client.recipes.registry import TCP
from kvstore.gateway.discovery.health import HealthResults
from kvstore.gateway.discovery.instances import (
    InstanceId,
    ServiceInstance,
    instance_id,
    is_available,
)
from kvstore.gateway.proxy.load_balancer import InstanceState, LoadBalancer
from kvstore.gateway.shared_memory import SharedBuffer
from kvstore.http.client import ClientConnection
from kvstore.http.errors import describe_connect_error
from kvstore.http.h2.client import ClientStream
from kvstore.http.head_parser import Request, ResponseHead
from kvstore.http.request_head import RequestHead

log = logging.getLogger("kvstore.gateway")

INTERVAL_SECONDS: Final = 5.0
"""The interval between checks of one instance."""
TIMEOUT_SECONDS: Final = 2.0
"""The timeout for a whole check, including connecting."""
FAILURES_MAX: Final = 3
"""The number of consecutive failures after which a healthy instance is ejected."""
SUCCESSES_MIN: Final = 2
"""The number of consecutive successes after which an ejected instance is restored."""
CONCURRENT_CHECKS_MAX: Final = 4096
"""Enough to keep the interval while 10,000 instances time out."""
POLL_SECONDS: Final = 0.5
"""The interval at which new instances are noticed and results are shared."""
BATCHES_PER_POLL: Final = 10
"""Checks start in small batches, so that they do not delay requests."""
BATCH_MIN: Final = 16
_OUT_OF_FILES: Final = (errno.EMFILE, errno.ENFILE)
_HEALTHY_STATUSES: Final = range(200, 400)
_NO_MESSAGE: Final = bytes(5)
"""An empty ``grpc.health.v1.HealthCheckRequest``, which checks the whole server."""
_SERVING: Final = b"\0\0\0\0\2\x08\1"
"""A ``HealthCheckResponse`` with the status SERVING."""


class HealthState(msgspec.Struct):
    """The health check state of one instance.

    Attributes:
        due: When the next check is due, on the loop's clock.
        streak: The number of consecutive results that contradict ``is_healthy``.
        is_new: Whether the instance has never passed a check.
    """

    due: float = 0.0
    is_healthy: bool = True
    streak: int = 0
    is_new: bool = True

    def record(self, *, is_healthy: bool) -> bool:
        """Record a check result and return whether ``is_healthy`` changed."""
        if is_healthy == self.is_healthy:
            self.streak = 0
            self.is_new = self.is_new and not is_healthy
            return False
        self.streak += 1
        needed = SUCCESSES_MIN if is_healthy else FAILURES_MAX
        if not self.is_new and self.streak < needed:
            return False
        self.is_healthy = is_healthy
        self.streak = 0
        self.is_new = self.is_new and not is_healthy
        return True


class HealthChecks:
    """Checks instances and publishes the results to all workers.

    Args:
        buffer: The shared buffer for results. Its contents are the initial state.
        balancer: Provides connections to the instances.
        instances: Returns the current instances.
        on_ejected: Called for each newly ejected instance.
    """

    def __init__(
        self,
        buffer: SharedBuffer,
        balancer: LoadBalancer,
        instances: Callable[[], Iterable[ServiceInstance]],
        on_ejected: Callable[[ServiceInstance], None],
    ) -> None:
        self._buffer = buffer
        self._balancer = balancer
        self._instances = instances
        self._on_ejected = on_ejected
        self._published = _decode(buffer.read())
        self._states: dict[InstanceId, HealthState] = {}
        self._checked: dict[InstanceId, ServiceInstance] = {}
        self._queue: deque[InstanceId] = deque()
        """Ordered by due time, which is simple because all instances have the same interval."""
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
                if self._has_changed:
                    self._publish()
        finally:
            for task in self._tasks:
                task.cancel()

    def _follow_instances(self) -> None:
        """Schedule new instances first, and forget those that are gone."""
        self._checked = checked = {
            instance_id(each): each
            for each in self._instances()
            if each.health and is_available(each)
        }
        if checked.keys() == self._states.keys():
            return
        new = [identity for identity in checked if identity not in self._states]
        self._queue = deque(new + [identity for identity in self._queue if identity in checked])
        self._states = {
            identity: self._states.get(identity) or self._initial_state(identity)
            for identity in checked
        }
        self._has_changed = True

    def _initial_state(self, identity: InstanceId) -> HealthState:
        """Return an instance's state, which a previous worker may have published."""
        return HealthState(
            is_healthy=identity not in self._published.unhealthy,
            is_new=identity not in self._published.passed,
        )

    def _start_due_checks(self, seconds: float) -> None:
        """Start the checks for the next ``seconds``, at up to three times the average rate."""
        now = self._now()
        batch = max(BATCH_MIN, math.ceil(3 * len(self._queue) * seconds / INTERVAL_SECONDS))
        for _ in range(min(batch, len(self._queue), CONCURRENT_CHECKS_MAX - len(self._tasks))):
            identity = self._queue[0]
            state = self._states[identity]
            if state.due > now:
                return
            state.due = now + INTERVAL_SECONDS
            self._queue.rotate(-1)
            task = asyncio.create_task(self._check(self._checked[identity], state))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _check(self, instance: ServiceInstance, state: HealthState) -> None:
        instance_state = self._balancer.current_state(instance)
        if instance_state is None:
            return
        try:
            fault = await check_health(instance_state, self._now())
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
            unhealthy=frozenset(identity for identity, state in states if not state.is_healthy),
        )
        if not self._buffer.write(msgspec.msgpack.encode(self._published)):
            self._warn("too many health check results to share; other workers use older ones")
        self._balancer.set_health(self._published)

    def _warn(self, message: str) -> None:
        if self._now() >= self._warned_at + INTERVAL_SECONDS:
            self._warned_at = self._now()
            log.warning("%s", message)


async def follow_health(buffer: SharedBuffer, balancer: LoadBalancer) -> None:
    """Apply the health results published by another worker, until canceled."""
    applied = b""
    while True:
        data = buffer.read()
        # A torn read is empty, and must not restore the unhealthy instances.
        if data and data != applied:
            balancer.set_health(_decode(data))
            applied = data
        await asyncio.sleep(POLL_SECONDS)


def _decode(data: bytes) -> HealthResults:
    return msgspec.msgpack.decode(data, type=HealthResults) if data else HealthResults()


async def check_health(instance_state: InstanceState, now: float) -> str:
    """Check an instance and return the reason for a failure, or an empty string.

    Raises:
        OSError: The gateway is out of file descriptors, which is not the instance's fault.
    """
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            if instance_state.instance.health != TCP:
                return await _request_health(instance_state, now)
            transport, _ = await asyncio.get_running_loop().create_connection(
                asyncio.Protocol, instance_state.pool.host, instance_state.pool.port
            )
            transport.close()
            return ""
    except OSError as error:
        if error.errno in _OUT_OF_FILES:
            raise
        return describe_connect_error(error)


async def _request_health(instance_state: InstanceState, now: float) -> str:
    instance = instance_state.instance
    is_grpc = instance.protocol == "grpc"
    head = RequestHead(b"POST" if is_grpc else b"GET", instance.health.encode())
    pool = instance_state.pool_for(
        Request(head, b"", 0, keeps_alive=True, upgrade=b"", expects_continue=False)
    )
    lines = b"%b %b HTTP/1.1\r\nHost: %b\r\nUser-Agent: kvstore-gateway\r\n" % (
        head.method,
        head.target,
        instance.address.encode(),
    )
    if is_grpc:
        lines += b"Content-Type: application/grpc\r\nTE: trailers\r\n"
    connection = pool.take(now, is_repeatable=True)
    if connection is not None:
        check = _Check(connection, head.method, lines, is_grpc=is_grpc)
        fault = await check.fault
        if not check.is_lost:
            return fault
        # The pooled connection may have been closed for being idle, so try a new one.
    connection = await pool.connect(TIMEOUT_SECONDS)
    return await _Check(connection, head.method, lines, is_grpc=is_grpc).fault


class _Check:
    """One health check request.

    Attributes:
        fault: Resolves to the reason for a failure, or an empty string.
        is_lost: Whether the connection closed without a response.
    """

    def __init__(
        self,
        connection: ClientConnection | ClientStream,
        method: bytes,
        lines: bytes,
        *,
        is_grpc: bool,
    ) -> None:
        self.fault: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.fault.add_done_callback(self._on_done)
        self.is_lost = False
        self._connection = connection
        self._is_grpc = is_grpc
        self._status = 0
        self._body = b""
        body = _NO_MESSAGE if is_grpc else b""
        connection.send(self, method, lines, len(body), body, is_whole=True)

    def _on_done(self, fault: asyncio.Future[str]) -> None:
        if fault.cancelled():
            self._connection.abort()

    def _end(self, fault: str) -> None:
        if not self.fault.done():
            self.fault.set_result(fault)

    def on_response(self, response: ResponseHead, first: bytes, *, is_whole: bool) -> None:
        self._status = response.status
        self.on_response_body(first, is_last=is_whole)

    def on_response_body(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        """Evaluate the response once it is complete."""
        del trailers
        if self._is_grpc and len(self._body) <= len(_SERVING):
            self._body += data
        if is_last:
            fault = (
                "" if self._status in _HEALTHY_STATUSES else f"health check returned {self._status}"
            )
            if self._is_grpc and self._body != _SERVING:
                fault = "health check did not return SERVING"
            self._end(fault)

    def on_lost(self, reason: str, *, response_started: bool, unread: bytes | None = None) -> None:
        del response_started, unread
        self.is_lost = True
        self._end(reason)

    def on_server_slow(self, *, is_slow: bool) -> None:
        """Ignore backpressure, since the request is tiny."""
