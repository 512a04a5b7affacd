"""kube-apiserver keeps its acknowledged writes and its watches while leaders are killed."""

import itertools
import json
import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any, Final

import pytest

from kvstore.client import Client, Tls
from kvstore.errors import KvError
from tests.e2e.cluster import Cluster
from tests.e2e.processes import wait_for
from tests.kubernetes.api_server import ApiServer
from tests.support.certificates import Authority

KILLS: Final = 3
WRITERS: Final = 3
WRITES_PER_PHASE: Final = 50
WRITES_MAX: Final = 100_000
WATCH_SECONDS: Final = 50
WATCHES_MAX: Final = 20
PROGRESS_SECONDS: Final = 90.0
PAUSE_SECONDS: Final = 0.2
LAST: Final = "last"


class Workload:
    """Concurrent creates of uniquely named objects, and a watch on them.

    Attributes:
        acknowledged: The resource version of each successful create, by name.
    """

    def __init__(self, api: ApiServer, path: str) -> None:
        self.acknowledged: dict[str, int] = {}
        self.stopping = threading.Event()
        self._api = api
        self._path = path
        self._numbers = itertools.count()
        self._is_paced = False

    def write(self) -> None:
        """Create objects until stopped. A server error leaves the outcome unknown."""
        while not self.stopping.is_set() and (number := next(self._numbers)) < WRITES_MAX:
            body = {"metadata": {"name": f"object-{number}"}}
            with self._api.request("POST", self._path, body) as response:
                result = json.load(response)
            if response.status < HTTPStatus.INTERNAL_SERVER_ERROR:
                # A conflict would mean that the store executed the create twice.
                assert response.status == HTTPStatus.CREATED, result
                self.acknowledged.update([_name_and_version(result)])
            if self._is_paced:
                self.stopping.wait(PAUSE_SECONDS)

    @contextmanager
    def paced(self) -> Iterator[None]:
        """Write slowly during the block."""
        self._is_paced = True
        yield
        self._is_paced = False

    def watch(self, version: int) -> list[tuple[str, int]]:
        """Collect the events before ``LAST``, resuming like an informer but never relisting."""
        events: list[tuple[str, int]] = []
        for _ in range(WATCHES_MAX):
            query = f"watch=true&resourceVersion={version}&timeoutSeconds={WATCH_SECONDS}"
            with self._api.request("GET", f"{self._path}?{query}") as response:
                for event in map(json.loads, response):
                    assert event.get("type") == "ADDED", event
                    name, version = _name_and_version(event["object"])
                    if name == LAST:
                        return events
                    events.append((name, version))
        raise AssertionError(f"the watch did not finish after {WATCHES_MAX} requests")

    def wait_progress(self, tasks: list[Future[Any]]) -> None:
        """Wait for more acknowledged writes, and raise the error of any task that failed."""
        target = len(self.acknowledged) + WRITES_PER_PHASE

        def has_progressed() -> bool:
            for task in filter(Future.done, tasks):
                task.result()
            return len(self.acknowledged) >= target

        wait_for("more writes are acknowledged", has_progressed, PROGRESS_SECONDS)


def _name_and_version(resource: dict[str, Any]) -> tuple[str, int]:
    return resource["metadata"]["name"], int(resource["metadata"]["resourceVersion"])


def test_members_require_a_client_certificate(cluster: Cluster, authority: Authority) -> None:
    anonymous = Tls(ca_file=authority.file)
    with Client(cluster.urls, 2.0, tls=anonymous) as client, pytest.raises(KvError):
        client.status()


@pytest.mark.parametrize("resource", ["configmaps", "secrets"], ids=["cached", "uncached"])
def test_writes_and_watches_survive_leader_kills(
    api: ApiServer, cluster: Cluster, resource: str
) -> None:
    api.create_namespace(resource)
    path = f"/api/v1/namespaces/{resource}/{resource}"
    workload = Workload(api, path)
    start = int(api.call("GET", path)["metadata"]["resourceVersion"])
    with ThreadPoolExecutor(WRITERS + 1) as pool:
        watcher = pool.submit(workload.watch, start)
        writers = [pool.submit(workload.write) for _ in range(WRITERS)]
        try:
            for _ in range(KILLS):
                workload.wait_progress([watcher, *writers])
                leader = cluster.leader()
                leader.kill()
                workload.wait_progress([watcher, *writers])
                with workload.paced():
                    cluster.start()
                    cluster.wait_caught_up(leader)
            workload.stopping.set()
            for writer in writers:
                writer.result()
            api.call("POST", path, {"metadata": {"name": LAST}})
            events = watcher.result(PROGRESS_SECONDS)
        except BaseException:
            workload.stopping.set()
            api.discard()  # Ends the requests that the threads are blocked on.
            raise

    stored = dict(map(_name_and_version, api.call("GET", path)["items"]))
    del stored[LAST]
    assert workload.acknowledged.items() <= stored.items()
    assert events == sorted(stored.items(), key=lambda item: item[1])
