"""A real single-member node that runs in a thread, without sockets or a disk."""

import asyncio
import logging
import math
import random
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Final, Self

from kvstore.member.api.json.streams import StreamLimits, Streams
from kvstore.member.api.json.unary import unary_calls
from kvstore.member.api.policy_formats import FORMATS
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.node import Environment, Node
from kvstore.member.node.transport.interfaces import NetworkError, NetworkReceiver, SnapshotOffer
from kvstore.member.rollout_leader import LeaderRollouts
from kvstore.member.rpc import service as services
from kvstore.testing.disk import VolatileDisk

STEP_SECONDS: Final = 0.1
SETTLE_SECONDS: Final = 1.0
"""The final part of a time jump, which advances in small steps so that leases expire."""
ITERATIONS_PER_STEP: Final = 20
"""Event loop iterations per step, in which the server runs its due timers."""
EXPIRY_STEPS: Final = 3
"""The steps after a jump in which client requests wait, so that no renewal overtakes an expiry."""
ITERATIONS_MAX: Final = 10_000


def _drop_record(record: logging.LogRecord) -> bool:
    del record
    return False


class AdjustableLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock can be advanced."""

    offset_seconds = 0.0

    def time(self) -> float:
        """Return the monotonic time plus the offset."""
        return super().time() + self.offset_seconds


class NoNetwork:
    """The network of a member that has no peers."""

    async def start(self, receiver: NetworkReceiver) -> None:
        """Do nothing."""

    async def stop(self) -> None:
        """Do nothing."""

    def set_peers(self, peers: dict[int, tuple[str, ...]]) -> None:
        """Do nothing."""

    def send(self, member: int, frame: bytes, *, is_batched: bool = False) -> bool:
        """Send nothing."""
        del member, frame, is_batched
        return False

    def is_up(self, member: int) -> bool:
        """Return False: there are no links."""
        del member
        return False

    def link_error(self, member: int) -> str:
        """Return no error: nothing is dialed."""
        del member
        return ""

    def rejected_connection(self) -> str:
        """Return no error: nothing connects."""
        return ""

    async def has_other_process(self, urls: tuple[str, ...]) -> bool:
        """Return False: there is no peer port."""
        del urls
        return False

    async def probe(self, member: int, urls: tuple[str, ...]) -> None:
        """Do nothing: a single member needs no peer URL."""

    async def send_snapshot(
        self, member: int, offer: SnapshotOffer, read: Callable[[int, int], Awaitable[bytes]]
    ) -> None:
        """Send nothing."""
        del member, offer, read
        raise NetworkError("an in-memory server has no peers")


class MemoryMember:
    """A member that starts empty on entering the ``with`` block and discards its data on exit."""

    def __init__(self) -> None:
        self._loop: AdjustableLoop | None = None
        self._advanced_seconds = 0.0
        """The sum of all ``advance`` calls. The loop's offset also includes the first election."""
        self.has_ended = False
        self._submitting = threading.Lock()
        self._thread = threading.Thread(target=self._run, name="kvstore", daemon=True)

    @property
    def loop(self) -> AdjustableLoop:
        """The server's event loop, whose clock its clients also use."""
        if self._loop is None:
            raise RuntimeError("the server has not started; use 'with MemoryServer() as server'")
        return self._loop

    def __enter__(self) -> Self:
        self._loop = AdjustableLoop()
        self._thread.start()
        self.run(self._open())
        return self

    def __exit__(self, *_: object) -> None:
        with self._submitting:
            # Set this first: canceled requests check it to find out why.
            self.has_ended = True
            closed = asyncio.run_coroutine_threadsafe(self._close(), self.loop)
        closed.result()
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()

    def advance(self, seconds: float) -> None:
        """Advance the clock of the server and its clients, without waiting.

        This acts as if every process had been paused, so leases with a shorter TTL expire.
        """
        self.run(self._advance_clients(seconds))

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the server's event loop and return its result."""
        return self.submit(work).result()

    def submit[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Schedule a coroutine on the server's event loop and return its future.

        Raises:
            ConnectionRefusedError: The server has stopped.
        """
        with self._submitting:
            # The lock ensures that accepted work starts before shutdown, which cancels it.
            if not self.has_ended:
                return asyncio.run_coroutine_threadsafe(work, self.loop)
        work.close()
        raise ConnectionRefusedError("the in-memory server has stopped")

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        self.loop.run_forever()
        self.loop.close()

    def _wall_clock(self) -> float:
        return time.time() + self._advanced_seconds  # noqa: TID251

    async def _open(self) -> None:
        config = ServerConfig(
            name="memory", data_dir="/memory", bcrypt_cost=4, wal_segment_bytes=1024 * 1024
        )
        self.accepting = asyncio.Event()
        self.accepting.set()
        rng = random.Random()
        disk = VolatileDisk(self.loop.call_soon)
        environment = Environment(disk, lambda _: NoNetwork(), rng, wall_clock=self._wall_clock)
        self.node = node = Node(config, environment)
        await node.start()
        while not node.ready.is_set():
            await self._advance(STEP_SECONDS)
        self.service = service = services.of_node(node, FORMATS)
        LeaderRollouts(node, service)
        limits = StreamLimits(
            request_bytes_max=config.max_request_bytes * 2, watch_bytes_max=config.watch_bytes_max
        )
        self.calls = unary_calls(service)
        self.streams = Streams(service, limits, node.round_robin.new_budget).by_path()

    async def _close(self) -> None:
        await self.node.end_waits()
        await self.node.stop()
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    async def _advance_clients(self, seconds: float) -> None:
        # Requests in flight would otherwise time out.
        await self._settle()
        log = logging.getLogger("kvstore.raft")
        log.addFilter(_drop_record)  # Raft would warn that the process was paused.
        self._advanced_seconds += seconds
        try:
            await self._advance(seconds)
            await self._settle()
        finally:
            log.removeFilter(_drop_record)

    async def _advance(self, seconds: float) -> None:
        # A real member would give the holders time to renew.
        self.node.coordination.leases.pause_seconds = math.inf
        # Jump in one step, or only some clients would renew their leases in time.
        self.loop.offset_seconds += max(seconds - SETTLE_SECONDS, 0)
        if seconds > SETTLE_SECONDS:
            self.accepting.clear()
        for step in range(round(min(seconds, SETTLE_SECONDS) / STEP_SECONDS)):
            if step == EXPIRY_STEPS:
                self.accepting.set()
            self.loop.offset_seconds += STEP_SECONDS
            for _ in range(ITERATIONS_PER_STEP):
                await asyncio.sleep(0)

    async def _settle(self) -> None:
        """Wait until the server has finished its pending requests."""
        node, driver = self.node, self.node.driver
        for _ in range(ITERATIONS_MAX):
            is_applied = driver.applier.machine.applied_index == driver.raft.last_index
            if is_applied and not len(node.proposals) and not len(node.reads):
                return
            await asyncio.sleep(0)
