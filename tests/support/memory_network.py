"""The production peer network over in-memory TCP, with frame and snapshot faults."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

import msgspec

from kvstore.member.node.startup.join import QUERY_SECONDS_MAX, ClusterView, decode_view
from kvstore.member.node.transport.http import HttpNetwork
from kvstore.member.node.transport.interfaces import SnapshotOffer
from tests.support.memory_tcp import ask

if TYPE_CHECKING:
    from tests.support.memory_tcp import Wire
    from tests.support.virtual_loop import Process

SILENCE_SECONDS = 5.0
CHUNK_BYTES = 16 * 1024
"""Small enough that a snapshot of a few keys can be interrupted."""


class FrameFaults(msgspec.Struct, frozen=True):
    """Random faults applied to each frame from one member to another.

    A live TCP connection never behaves like this, but Raft must tolerate it.

    Attributes:
        rng: The random number generator.
        lost: The fraction of frames dropped.
        repeated: The fraction of frames duplicated.
        overtaken: The fraction of frames delayed behind later ones.
        late_seconds_max: The maximum delay of a reordered or duplicate frame.
    """

    rng: random.Random
    lost: float = 0.0
    repeated: float = 0.0
    overtaken: float = 0.0
    late_seconds_max: float = 0.0

    def delays(self) -> list[float]:
        """Return the delay of each copy of a frame."""
        rng = self.rng
        if rng.random() < self.lost:
            return []
        late = rng.uniform(0.0, self.late_seconds_max) if rng.random() < self.overtaken else 0.0
        if rng.random() < self.repeated:
            return [late, late + rng.uniform(0.0, self.late_seconds_max)]
        return [late]


class MemoryNetwork(HttpNetwork):
    """One member's network."""

    def __init__(
        self, wire: Wire, process: Process, cluster_id: int, urls: tuple[str, ...]
    ) -> None:
        super().__init__(
            cluster_id, process.member, urls, wire.rng, SILENCE_SECONDS, listen=wire.listen
        )
        self._wire = wire
        self._process = process
        self.frames_total = 0

    async def stop(self) -> None:
        """Stop the network. A killed process does not wait for anything."""
        if self._process.alive:
            await super().stop()

    def send(self, member: int, frame: bytes, *, is_batched: bool = False) -> bool:
        """Send a frame immediately, subject to the current ``FrameFaults``."""
        del is_batched
        self.frames_total += 1
        link = self._links.get(member)
        faults = self._wire.frame_faults.get((self._member_id, member))
        if link is None or faults is None:
            return super().send(member, frame)
        for delay in faults.delays():
            if delay:
                asyncio.get_running_loop().call_later(delay, link.send, frame)
            else:
                link.send(frame)
        return True

    async def send_snapshot(
        self, member: int, offer: SnapshotOffer, read: Callable[[int, int], Awaitable[bytes]]
    ) -> None:
        """Send a snapshot in small chunks."""
        wire = self._wire

        async def read_chunk(offset: int, length: int) -> bytes:
            chunk = await read(offset, min(length, CHUNK_BYTES))
            wire.transferred_bytes += len(chunk)
            limit = wire.break_transfer_after_bytes
            if limit is not None and wire.transferred_bytes >= limit:
                wire.break_transfer_after_bytes = None
                raise ConnectionResetError("the transfer was interrupted")
            if wire.chunks_to_corrupt:
                wire.chunks_to_corrupt -= 1
                chunk = chunk[:-1] + bytes([chunk[-1] ^ 1])
            return chunk

        await super().send_snapshot(member, offer, read_chunk)


async def ask_members(urls: Sequence[str]) -> list[ClusterView]:
    """Implement ``AskMembers`` like ``kvstore.member.node.startup.cluster_query``."""

    async def view_at(url: str) -> ClusterView | None:
        try:
            async with asyncio.timeout(QUERY_SECONDS_MAX):
                response = await ask(url, b"GET /kvstore/cluster HTTP/1.1\r\n\r\n")
        except OSError, TimeoutError:
            return None
        return decode_view(response.partition(b"\r\n\r\n")[2]) if response else None

    views = await asyncio.gather(*map(view_at, urls))
    return [view for view in views if view is not None]
