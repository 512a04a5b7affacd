"""Runs a call sequence against both servers and finds the first response that differs."""

import contextlib
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from tests.conformance.calls import WATCH, Call
from tests.conformance.differences import Exchange, explain
from tests.conformance.responses import Response
from tests.conformance.servers import OK, Server
from tests.conformance.streams import FENCE, FENCE_KEY, events_by_watcher, is_current, is_opened
from tests.e2e.processes import wait_for

STREAM_SECONDS: Final = 5.0

# Read the final state, which reflects every write in the sequence.
CLOSING: Final = (
    Call("/kv/range", {"key": b"\0", "range_end": b"\0"}, user="root"),
    Call("/lease/leases", user="root"),
)


class Failure(msgspec.Struct):
    """The first call whose responses differ, and its index in the sequence."""

    index: int
    call: Call
    etcd: Response
    kvstore: Response


class Pair:
    """An etcd server and a kvstore server that receive the same calls.

    Attributes:
        explained: How often each row of the differences table was applied.
        calls: The number of calls made.
    """

    def __init__(self, directory: Path, make: type[Server] = Server) -> None:
        self.etcd = make(directory / "etcd", etcd=True)
        self.kvstore = make(directory / "kvstore", etcd=False)
        self.servers = self.etcd, self.kvstore
        self.explained: Counter[str] = Counter()
        self.calls = 0
        self._watches: list[Call] = []

    def begin(self) -> None:
        """Start both servers."""
        for server in self.servers:
            server.begin()

    def close(self) -> None:
        """Stop both servers."""
        for server in self.servers:
            server.close()

    def run(self, calls: Sequence[Call]) -> Failure | None:
        """Run a sequence on empty stores, and return the first difference, if any."""
        if self.calls:
            # New servers are not reset, so that the first sequence sees an uncompacted store.
            for server in self.servers:
                server.empty()
        self._watches = []
        for index, call in enumerate((*calls, *CLOSING)):
            self.calls += 1
            if call.path == WATCH:
                self._watch(call)
            elif (failure := self._call(index, call)) is not None:
                return failure
        return self._compare_streams(len(calls))

    def both(self, call: Call) -> tuple[Response, Response]:
        """Send the same call to both servers concurrently."""
        for server in self.servers:
            server.send(call)
        return self.etcd.receive(), self.kvstore.receive()

    def _call(self, index: int, call: Call) -> Failure | None:
        if call.path in ("/kv/compaction", "/auth/enable"):
            # Let watchers catch up first, so that timing cannot decide which events they see.
            failure = self._compare_streams(index)
            if failure is not None:
                return failure
        if call.path == "/auth/enable":
            # From now on, kvstore also checks the user of existing watchers (differences.md).
            self._watches = []
            for server in self.servers:
                server.hang_up()
        etcd, kvstore = (
            Response(response.status, server.comparable(response.body), response.content_type)
            for response, server in zip(self.both(call), self.servers, strict=True)
        )
        return self._compare(index, call, etcd, kvstore)

    def _compare(self, index: int, call: Call, etcd: Response, kvstore: Response) -> Failure | None:
        compacted = self.kvstore.compacted - self.kvstore.start
        exchange = Exchange(call, etcd, kvstore, compacted)
        self.explained.update(explain(exchange))
        if exchange.agrees():
            return None
        return Failure(index, call, exchange.etcd, exchange.kvstore)

    # --- Watches ------------------------------------------------------------------------------

    def _watch(self, call: Call) -> None:
        fenced = msgspec.structs.replace(call, body=[*call.body, FENCE])
        streams = [server.open(fenced) for server in self.servers]
        self._watches.append(call)
        _wait(lambda: all(map(is_opened, streams)))

    def _compare_streams(self, index: int) -> Failure | None:
        """Wait for all watchers to catch up, then compare their events."""
        if not self._watches:
            return None
        self.both(Call("/kv/put", {"key": FENCE_KEY}, user="root"))
        _wait(
            lambda: all(
                is_current(stream, call, server.revision)
                for server in self.servers
                for stream, call in zip(server.streams, self._watches, strict=True)
            )
        )
        # Watchers are notified of a revision in turn, so some receive it after the fence.
        _wait(lambda: self._compare_events(index) is None)
        return self._compare_events(index)

    def _compare_events(self, index: int) -> Failure | None:
        for number, call in enumerate(self._watches):
            responses = [
                Response(OK, events_by_watcher(it.streams[number], it)) for it in self.servers
            ]
            failure = self._compare(index, call, *responses)
            if failure is not None:
                return failure
        return None


def _wait(condition: Callable[[], bool]) -> None:
    """Wait for a stream condition. After a timeout, the comparison reports what is missing."""
    with contextlib.suppress(AssertionError):
        wait_for("the streams are ready", condition, STREAM_SECONDS)
