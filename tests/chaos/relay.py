"""A user-space TCP relay that injects network faults between members.

The relay listens on one port per member. The member advertises that port to its peers and listens
on another that only the relay uses. The port identifies a connection's target, and its
``Kvstore-From`` header identifies the source, so each direction has its own ``Path``::

    node1 ──▶ port of node2 ──▶ node2        bytes node1 ▶ node2 go by Path(node1, node2),
          ◀──               ◀──               responses by Path(node2, node1)

As with TCP, data is never lost: a blocked path holds its bytes until it reopens, and a lost packet
is delayed along with everything behind it. Connections can also be cut.

``RelayProcess`` starts the relay process and calls the methods of ``Relay`` in it.
"""

import asyncio
import contextlib
import itertools
import math
import pathlib
import random
import re
import selectors
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Concatenate, Final, get_type_hints

import msgspec

HEAD_BYTES_MAX: Final = 16 * 1024
CHUNK_BYTES: Final = 16 * 1024
IN_FLIGHT_SECONDS_MAX: Final = 1.0
"""Data that is due later than this stays in the sender's kernel buffer."""

_FROM = re.compile(rb"\r\nkvstore-from: *([0-9a-f]+)", re.IGNORECASE)

type Address = tuple[str, int]
type Direction = tuple[str, str]
"""Source and target member. "" is an unknown member, such as one that has not joined yet."""


class NetworkConditions(msgspec.Struct, frozen=True):
    """The network conditions in one direction between two members.

    Attributes:
        blocked: Whether all traffic is held back.
        delay_seconds: The minimum and maximum delay of a late chunk. Order is preserved.
        late: The fraction of chunks delayed: all for latency, a few for packet loss.
        bytes_per_second: The bandwidth limit, or 0 for none.
    """

    blocked: bool = False
    delay_seconds: tuple[float, float] = (0.0, 0.0)
    late: float = 1.0
    bytes_per_second: float = 0.0


HEALTHY: Final = NetworkConditions()


class Path:
    """One direction between two members, shared by all connections in that direction."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._open = asyncio.Event()
        self._open.set()
        self._conditions = HEALTHY
        self.felt = 0
        """The traffic affected since conditions were degraded. A fault has no effect on an idle
        path.
        """

    def set(self, conditions: NetworkConditions) -> None:
        """Change the conditions."""
        if conditions != HEALTHY:
            self.felt = 0
        self._conditions = conditions
        if conditions.blocked:
            self._open.clear()
        else:
            self._open.set()

    async def wait_open(self) -> None:
        """Wait until the path is unblocked."""
        if not self._open.is_set():
            self.felt += 1
        await self._open.wait()

    def due(self, now: float, before: float, size_bytes: int) -> float:
        """Return the arrival time of a chunk sent now, after one that arrives at ``before``."""
        conditions, arrival = self._conditions, now
        if any(conditions.delay_seconds) and self._rng.random() < conditions.late:
            arrival += self._rng.uniform(*conditions.delay_seconds)
            self.felt += 1
        arrival = max(arrival, math.nextafter(before, math.inf))
        if conditions.bytes_per_second:
            arrival += size_bytes / conditions.bytes_per_second
            self.felt += 1
        return arrival


async def _forward(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, path: Callable[[], Path]
) -> None:
    """Forward data subject to the path's conditions, then close."""
    loop = asyncio.get_running_loop()
    arrival, chunk = 0.0, b"-"
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while chunk:
            chunk = await reader.read(CHUNK_BYTES)
            await path().wait_open()
            now = loop.time()
            arrival = path().due(now, arrival, len(chunk))
            loop.call_at(arrival, writer.write, chunk)
            await asyncio.sleep(arrival - now - IN_FLIGHT_SECONDS_MAX)
            await writer.drain()
        await asyncio.sleep(arrival - loop.time())


class Relay:
    """All paths and their connections."""

    def __init__(self, seed: int) -> None:
        self.servers: list[asyncio.Server] = []
        self._names: dict[bytes, str] = {}
        self._paths: defaultdict[Direction, Path] = defaultdict(partial(Path, random.Random(seed)))
        self._connections: dict[tuple[asyncio.StreamWriter, ...], Callable[[], Direction]] = {}
        """Each connection's two writers and the direction in which it was dialed."""

    def path(self, source: str, target: str) -> Path:
        """Return the path from one member to another."""
        return self._paths[source, target]

    async def open(self, name: str, listen: Address, target: Address) -> None:
        """Forward connections from ``listen`` to the member at ``target``."""

        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            # Either side may disconnect; the other side must detect that.
            with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
                head = await reader.readuntil(b"\r\n\r\n")
                match = _FROM.search(head)
                dialler = match[1] if match else b""

                def source() -> str:
                    # A member may dial before its name is known.
                    return self._names.get(dialler, "")

                await self.path(source(), name).wait_open()
                responses, requests = await asyncio.open_connection(*target)
                requests.write(head)
                self._connections[requests, writer] = lambda: (source(), name)
                try:
                    await asyncio.gather(
                        _forward(reader, requests, lambda: self.path(source(), name)),
                        _forward(responses, writer, lambda: self.path(name, source())),
                    )
                finally:
                    del self._connections[requests, writer]

        self.servers.append(await asyncio.start_server(accept, *listen, limit=HEAD_BYTES_MAX))

    async def name(self, member_id: int, name: str) -> None:
        """Register the name of a member ID."""
        self._names[b"%x" % member_id] = name

    async def set(self, paths: list[Direction], conditions: NetworkConditions) -> None:
        """Set the conditions of the given directions."""
        for path in paths:
            self.path(*path).set(conditions)

    async def felt(self, paths: list[Direction]) -> int:
        """Return how much traffic the given directions have affected since they were degraded."""
        return sum(self.path(*path).felt for path in paths)

    async def cut(self, paths: list[Direction]) -> int:
        """Close the connections in the given directions and return their number."""
        broken = [
            writers
            for writers, direction in self._connections.items()
            if {direction(), direction()[::-1]} & set(paths)
        ]
        for writer in itertools.chain(*broken):
            writer.transport.abort()
        return len(broken)


class RelayProcess:
    """A handle to the relay process, which exits when its stdin is closed."""

    def __init__(self, seed: int, log: pathlib.Path) -> None:
        self._lock = threading.Lock()
        with log.open("ab") as sink:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "tests.chaos.relay", str(seed)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=sink,
                start_new_session=True,
            )

    def order[**P, T](
        self,
        what: Callable[Concatenate[Relay, P], Coroutine[Any, Any, T]],
        *values: P.args,
        **_: P.kwargs,
    ) -> T:
        """Call a ``Relay`` method in the process and return the result."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        with self._lock:
            self.process.stdin.write(msgspec.json.encode((what.__name__, values)) + b"\n")
            self.process.stdin.flush()
            line = self.process.stdout.readline()
        assert line, "the relay exited; see its log"
        return msgspec.json.decode(line, type=get_type_hints(what)["return"])


def between(sources: Sequence[str], targets: Sequence[str]) -> list[Direction]:
    """Return all directions from the sources to the targets."""
    return [(source, target) for source in sources for target in targets if source != target]


async def _main(seed: int) -> None:
    relay = Relay(seed)
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        name, values = msgspec.json.decode(line)
        method = getattr(relay, name)
        hints = list(get_type_hints(method).values())
        response = await method(*map(msgspec.convert, values, hints, strict=False))
        sys.stdout.buffer.write(msgspec.json.encode(response) + b"\n")
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    # epoll timeouts have millisecond resolution; select() timeouts are exact.
    exact = selectors.SelectSelector
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(exact())) as runner:
        runner.run(_main(int(sys.argv[1])))
