"""Writers that record the outcome of each write, and a check of that record against the nodes."""

import itertools
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Self

from kvstore.client import Client, Tls, prefix_end
from kvstore.errors import KvError
from tests.e2e.cluster import Cluster
from tests.e2e.processes import wait_for
from tests.support.writes import Writes, check_writes

WRITERS: Final = 6
WRITE_SECONDS: Final = 3.0
"""After this timeout, a writer records the outcome as unknown and switches endpoints."""
PROGRESS_WRITES: Final = 50
PROGRESS_SECONDS: Final = 20.0
PAUSE_SECONDS: Final = 0.05
PACED_SECONDS: Final = 0.1
"""A paced writer's pause between writes."""
BURST_WRITES: Final = 100


class Recorder(Writes):
    """Concurrent writers with disjoint keys. Each key is written once.

    With ``is_paced``, they write at full speed only in ``wait_progress`` and after ``burst``.
    """

    def __init__(
        self,
        urls: Sequence[str],
        prefix: bytes,
        writers: int = WRITERS,
        tls: Tls | None = None,
        *,
        is_paced: bool = False,
    ) -> None:
        super().__init__()
        self.prefix = prefix
        self._urls = urls
        self._tls = tls
        self._is_paced = is_paced
        self._full_speed_until = 0
        self._stop = threading.Event()
        pool = ThreadPoolExecutor(writers)
        self._running = [pool.submit(self._write, number) for number in range(writers)]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        for writer in self._running:
            writer.result()

    def _write(self, number: int) -> None:
        # Each writer starts at a different endpoint; the client fails over to the next.
        first = number % len(self._urls)
        urls = [*self._urls[first:], *self._urls[:first]]
        with Client(urls, WRITE_SECONDS, tls=self._tls) as client:
            for sequence in itertools.count():
                if self._stop.is_set():
                    return
                key = b"%s%d/%08d" % (self.prefix, number, sequence)
                value = b"writer %d, write %d" % (number, sequence)
                try:
                    client.put(key, value)
                except KvError as error:
                    self.note_failure(key, value, error)
                    self._stop.wait(PAUSE_SECONDS)
                else:
                    self.acknowledged[key] = value
                    if self._is_paced and len(self.acknowledged) >= self._full_speed_until:
                        self._stop.wait(PACED_SECONDS)

    def burst(self) -> None:
        """Begin a burst of writes, so that some are in flight during the next fault."""
        self._wait_writes(len(self._running), full_speed_writes=BURST_WRITES)

    def wait_progress(self) -> None:
        """Wait until more writes are acknowledged."""
        self._wait_writes(PROGRESS_WRITES, full_speed_writes=PROGRESS_WRITES)

    def _wait_writes(self, count: int, *, full_speed_writes: int) -> None:
        start = len(self.acknowledged)
        self._full_speed_until = start + full_speed_writes
        wait_for(
            f"{count} more acknowledged writes",
            lambda: len(self.acknowledged) >= start + count,
            PROGRESS_SECONDS,
        )


def check_everywhere(cluster: Cluster, recorder: Recorder) -> None:
    """Check each member's data, and that all members agree at the same revision."""
    end = prefix_end(recorder.prefix)
    revision = 0
    states = []
    for member in cluster.members:
        with member.client(30.0) as client:
            response = client.get(recorder.prefix, end)
            check_writes(response.kvs, [recorder])
            assert response.header is not None
            # Use the first response's revision, which the others will have reached when they
            # respond.
            revision = revision or response.header.revision
            then = client.get(recorder.prefix, end, revision=revision, serializable=True)
            states.append(then.kvs)
    assert all(state == states[0] for state in states)
