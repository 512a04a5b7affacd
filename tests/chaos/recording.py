"""Runs the simulator's workloads against real processes and records a ``History``."""

import asyncio
import itertools
import random
import threading
import time
from collections import defaultdict
from collections.abc import AsyncGenerator, Coroutine, Sequence
from concurrent.futures import Future
from contextlib import aclosing
from math import inf
from typing import Any, Final

import msgspec

from kvstore.client.base import parse_stream_line
from kvstore.client.rpc.stream import LINE_BYTES_MAX
from kvstore.client.transport import json_codec
from kvstore.client.transport.aio import AsyncTransport
from kvstore.client.transport.base import headers
from kvstore.client.transport.retry import UnreachableError, error_for
from kvstore.errors import Code, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.types import Event, Record, WatchCreateRequest, WatchRequest
from kvstore.types.calls import CALLS, PREFIXES
from tests.checking.history import Operation, Outcome, Watch
from tests.checking.violation import ViolationError
from tests.e2e.processes import wait_for
from tests.sim.client import Client, Site
from tests.sim.feed import seen_revision
from tests.sim.workloads import SHARED

PACE: Final = 0.3
"""Scales the pauses that clients make in the simulator."""
TIMEOUT_SECONDS: Final = (2.0, 9.0)
"""After this timeout a client records an unknown outcome and switches members. The longer value
lets it observe the server's own seven-second timeout.
"""
MOVE_EVERY: Final = 40
"""The number of calls after which a client switches away from a healthy member."""
TOKENS_A_ROUND: Final = 1_000_000
SILENCE_SECONDS: Final = 4.0
"""Members send watch progress every second, so a watch that is silent this long is abandoned."""
STAY_SECONDS: Final = (2.0, 8.0)
"""How long a watch stays on a healthy member before it resumes on another."""
PAUSE_SECONDS: Final = 0.2
CATCH_UP_SECONDS: Final = 30.0
UNAVAILABLE_CODES: Final = frozenset(
    {Code.CANCELED, Code.UNKNOWN, Code.DEADLINE_EXCEEDED, Code.INTERNAL, Code.UNAVAILABLE}
)
"""Codes that mean the client was not served. Others, such as "lease not found", are valid
results.
"""
ROWS: Final = {row.method: row for row in reversed(CALLS) if row.path}


class RemoteMember:
    """A client's connection to one member. Calls are never retried."""

    up = True

    def __init__(self, number: int, url: str) -> None:
        self.number = number
        # The client's own timeout fires first.
        self._transport = AsyncTransport([url], 10 * max(TIMEOUT_SECONDS))

    async def send(self, method: str, request: Any, _: CallContext) -> Any:
        """Make a call and return the response.

        Raises:
            KvError: As in ``kvstore.client``.
        """
        row, body = ROWS[method], json_codec.encode(request)
        response = await self._transport.request(f"{PREFIXES[0]}{row.path}", body, safe=False)
        if not row.shape.is_stream:
            return json_codec.decode(row.response, response)
        try:
            return json_codec.from_object(
                row.response, parse_stream_line(response.partition(b"\n")[0])
            )
        except KvError as error:
            raise error_for(error.code, error.message, safe=False) from error

    async def stream(self, method: str, request: Any) -> AsyncGenerator[Any]:
        """Yield the responses of a streaming call.

        Raises:
            OSError: The connection was lost or timed out.
            KvError: The stream carried an error.
        """
        wire = await self._transport.reconnect(self._transport.endpoints[0], SILENCE_SECONDS)
        try:
            wire.allow(SILENCE_SECONDS)
            path = f"{PREFIXES[0]}{ROWS[method].path}"
            await wire.send(path, json_codec.encode(request), headers(""))
            await wire.status()
            while line := await wire.line(LINE_BYTES_MAX):
                yield json_codec.from_object(ROWS[method].response, parse_stream_line(line))
        finally:
            wire.close()

    async def close(self) -> None:
        """Close all connections."""
        await self._transport.close()


class RemoteClients(Site):
    """The clients of one round, running in a separate thread.

    Args:
        urls: The client URLs of all members.
        number: The round number, which makes keys, values and leases unique.
        rng: The random number generator.

    Attributes:
        waits: The longest time until a call was served, in seconds, by client kind.
    """

    leased_share = 1.0

    def __init__(self, urls: Sequence[str], number: int, rng: random.Random) -> None:
        super().__init__()
        self._rng = rng
        self.prefix = b"r%d/" % number
        self.working = self.history.is_heard = True
        self.waits: dict[str, float] = defaultdict(float)
        self.members = [RemoteMember(place, url) for place, url in enumerate(urls)]
        self._tokens = itertools.count(number * TOKENS_A_ROUND)
        self._at_work: list[Future[None]] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="clients", daemon=True)
        self._thread.start()

    @property
    def now(self) -> float:
        """Return this process's monotonic time."""
        return time.monotonic()

    async def find(self, rng: random.Random) -> RemoteMember:
        """Return a random member, which may be down."""
        return rng.choice(self.members)

    def report(self, violation: ViolationError) -> None:
        """Raise the violation, which ends the client and the round."""
        raise violation

    def new_rng(self) -> random.Random:
        """Return an independent generator for one client."""
        return random.Random(self._rng.getrandbits(64))

    def start_workload(self, kind: str) -> None:
        """Start another client that runs until the round ends."""
        self._at_work.append(self.begin(SHARED[kind](self, RemoteClient(self, kind))))

    def begin[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Schedule a coroutine in the clients' thread."""
        return asyncio.run_coroutine_threadsafe(work, self._loop)

    def do[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the clients' thread and return its result."""
        return self.begin(work).result()

    def finish(self) -> None:
        """Wait for all clients to finish, and re-raise any client's exception."""
        self.working = False
        for work in self._at_work:
            work.result()

    def close(self) -> None:
        """Stop the thread."""
        for member in self.members:
            self.do(member.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class RemoteClient(Client):
    """A client that sticks to one member, switching on failure and occasionally at random.

    Args:
        clients: The round's clients.
        kind: The label under which its waits are reported.
    """

    def __init__(self, clients: RemoteClients, kind: str) -> None:
        super().__init__(clients, clients.new_rng())
        self.timeout_seconds = self.rng.choice(TIMEOUT_SECONDS)
        self._clients = clients
        self._kind = kind
        self._member = self.rng.choice(clients.members)
        self._calls = 0
        self._in_vain_since = inf

    async def turn(self, *pause_seconds: float) -> bool:
        """Pause as in the simulator, but more briefly."""
        return await super().turn(*(PACE * seconds for seconds in pause_seconds))

    async def find(self) -> RemoteMember:
        """Return the current member."""
        return self._member

    async def call(self, request: Record, **options: Any) -> Operation:
        """Make and record a call, and switch members if necessary."""
        operation = await super().call(request, **options)
        self._calls += 1
        is_lost = operation.outcome is Outcome.UNKNOWN or isinstance(self.error, UnreachableError)
        if is_lost or self._calls % MOVE_EVERY == 0:
            members = self._clients.members
            self._member = members[(self._member.number + 1) % len(members)]
        if operation.method not in ("lock", "campaign"):
            # A lock or campaign that timed out may have been waiting for another client.
            self._note_wait(operation)
        return operation

    def _note_wait(self, operation: Operation) -> None:
        """Record the time since the first unserved call."""
        since = min(self._in_vain_since, operation.called_at)
        waits, seconds = self._clients.waits, self._clients.now - since
        waits[self._kind] = max(waits[self._kind], seconds)
        is_result = self.error is not None and self.error.code not in UNAVAILABLE_CODES
        is_served = operation.outcome is Outcome.OK or is_result
        self._in_vain_since = inf if is_served else since


class Watcher:
    """A client with one watch, which it resumes on one member after another.

    Args:
        clients: The round's clients.
        request: The initial request. Later ones resume after the last revision seen.
        number: The client number.

    Attributes:
        watches: One record for each watch that was established.
    """

    def __init__(
        self, clients: RemoteClients, request: WatchCreateRequest, number: int = 0
    ) -> None:
        self.watches: list[Watch] = []
        self._clients = clients
        self._request = request
        self._number = number
        self._rng = clients.new_rng()
        self._work = clients.begin(self._run())

    def stop(self) -> None:
        """Stop the watcher and re-raise its exception, if any."""
        if not self._work.cancel():
            self._work.result()

    @property
    def seen(self) -> int:
        """The revision up to which all events were seen or are known to be compacted."""
        if not self.watches:
            return max(0, self._request.start_revision - 1)
        _, last = self.watches[-1].responses[-1]
        return max(seen_revision(self.watches[-1]), last.compact_revision - 1)

    def wait_seen(self, revision: int) -> None:
        """Wait until the watcher has reached a revision."""
        what = f"a watch has seen revision {revision}"
        wait_for(what, lambda: self.seen >= revision, CATCH_UP_SECONDS)

    def events_by_revision(self) -> dict[int, tuple[float, list[Event]]]:
        """Return the arrival time and events of each revision."""
        revisions: dict[int, tuple[float, list[Event]]] = {}
        for watch in self.watches:
            for at, response in watch.responses:
                for event in response.events:
                    assert event.kv is not None, "the event has no key"
                    revisions.setdefault(event.kv.mod_revision, (at, []))[1].append(event)
        return revisions

    async def _run(self) -> None:
        while True:
            member = self._rng.choice(self._clients.members)
            create = msgspec.structs.replace(self._request)
            if self.seen:
                create.start_revision = self.seen + 1
            watch = Watch(self._number, member.number, create, self._clients.now)
            responses = member.stream("open_watch", WatchRequest(create_request=create))
            try:
                async with asyncio.timeout(self._rng.uniform(*STAY_SECONDS)), aclosing(responses):
                    async for response in responses:
                        watch.responses.append((self._clients.now, response))
                        if response.created:
                            self.watches.append(watch)
                        if response.canceled:
                            break
                watch.ended = "the stream ended"
            except (KvError, OSError) as error:
                watch.ended = str(error) or "left"
            watch.ended_at = self._clients.now
            if not watch.responses:
                await asyncio.sleep(PAUSE_SECONDS)


def everything(start_revision: int = 0) -> WatchCreateRequest:
    """Return a request that watches all keys with previous values, for the ground truth."""
    return WatchCreateRequest(b"\0", b"\0", start_revision, progress_notify=True, prev_kv=True)
