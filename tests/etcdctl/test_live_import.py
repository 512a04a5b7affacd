"""A running etcd comes over, and its clients one after the other: no write is lost."""

import itertools
import random
import signal
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from kvstore.client import Client
from kvstore.tools.common.retry import with_retries
from kvstore.types import PutRequest, RequestOp
from tests.e2e.cluster import Cluster
from tests.e2e.commands import Foreground
from tests.e2e.processes import ETCD, wait_for
from tests.etcdctl.tool import ETCDCTL
from tests.support.length import only_search

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(ETCD is None or ETCDCTL is None, reason="etcd is not installed"),
]

WAIT_SECONDS = 40.0
PAUSE_SECONDS = 0.05
PROGRESS = b"kvstore/import"


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path / "etcd", size=1, etcd=True)
    yield cluster
    cluster.close()


@pytest.fixture
def ours(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path / "ours", size=getattr(request, "param", 1))
    yield cluster
    cluster.close()


def importing(etcd: Cluster, ours: Cluster, output: Path, *options: str) -> Foreground:
    urls = f"--endpoints={','.join(ours.urls)}", f"--from={etcd.urls[0]}"
    return Foreground(["import", *urls, *options], output)


def keys_of(client: Client) -> dict[bytes, tuple[bytes, int]]:
    pairs = client.get(b"\0", b"\0").kvs
    return {pair.key: (pair.value, pair.lease) for pair in pairs if pair.key != PROGRESS}


def write(client: Client, key: bytes, value: bytes | None) -> None:
    if value is None:
        client.delete(key)
    else:
        client.put(key, value)


class Writer(threading.Thread):
    """A client that writes its keys at etcd, then here, and then slowly until ``finish``."""

    def __init__(self, number: int, etcd: Cluster, ours: Cluster, writes: int) -> None:
        super().__init__()
        self.sides = etcd, ours
        self.writes = writes
        self.rng = random.Random(number)
        self.keys = [b"w%d/%d" % (number, place) for place in range(5)]
        self.kept: dict[bytes, bytes | None] = {}
        self.half = threading.Event()
        self._finishing = threading.Event()

    def run(self) -> None:
        for side in self.sides:
            with side.client() as client:
                for number in range(self.writes):
                    self._write(client, number)
            self.half.set()
        with self.sides[-1].client() as client:
            for number in itertools.count():
                if self._finishing.wait(PAUSE_SECONDS):
                    return
                self._write(client, number)

    def finish(self) -> None:
        self._finishing.set()
        self.join()

    def _write(self, client: Client, number: int) -> None:
        key = self.rng.choice(self.keys)
        # Few values, so that one comes back.
        value = None if self.rng.random() < 0.2 else b"%d" % (number % 3)
        with_retries(partial(write, client, key, value))
        self.kept[key] = value


@pytest.mark.parametrize(
    ("writes", "ours"), [(40, 1), (200, 3), *only_search([(1_500, 3)])], indirect=["ours"]
)
@pytest.mark.long
def test_clients_switch_over_one_by_one_and_lose_no_write(
    writes: int, etcd: Cluster, ours: Cluster, tmp_path: Path
) -> None:
    etcd.start()
    ours.start()
    with etcd.client() as client:
        old = [b"old/%03d" % number for number in range(100)]
        client.txn([], [RequestOp(request_put=PutRequest(key, b"v" * 9000)) for key in old])
        client.lease_grant(600, 77)
        client.put(b"leased", b"here", lease=77)
        client.lease_grant(3, 78)
        client.put(b"silent", b"soon gone", lease=78)
    output = tmp_path / "import"
    running = importing(etcd, ours, output)
    writers = [Writer(number, etcd, ours, writes) for number in range(4)]
    try:
        with etcd.client() as source, ours.client() as destination:
            wait_for("all is copied", lambda: b"leased" in keys_of(destination), WAIT_SECONDS)
            for writer in writers:
                writer.start()
            writers[0].half.wait()
            running.process.kill()
            running.process.wait()
            running = importing(etcd, ours, output)
            for member in ours.members[1:]:
                # One of them leads, or the first one does.
                member.kill()
                member.start()
                member.wait_ready()
            for writer in writers:
                writer.finish()
            running.wait_output("all changes before revision")
            source.put(b"last", b"one")
            assert running.end(signal.SIGINT) == 0, running.output()
            assert "Run the same command to resume" in running.output()

            found = keys_of(destination)
            assert found[b"last"] == (b"one", 0)
            assert found[b"leased"] == (b"here", 77)
            assert 500 < destination.lease_time_to_live(77).TTL <= 600
            for writer in writers:
                assert {key: found.get(key, (None, 0))[0] for key in writer.kept} == writer.kept
            assert {found[key] for key in old} == {(b"v" * 9000, 0)}
            wait_for("the lease ends", lambda: b"silent" not in keys_of(destination), WAIT_SECONDS)
    finally:
        running.discard()
        for writer in writers:
            if writer.ident:
                writer.finish()
