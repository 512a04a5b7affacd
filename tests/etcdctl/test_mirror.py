"""Tests of mirroring from etcd to kvstore and back during writes and restarts."""

import contextlib
import re
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from kvstore.client import Client, prefix_end
from kvstore.errors import KvError
from kvstore.types import DeleteRangeRequest, PutRequest, RequestOp
from tests.e2e.cluster import Cluster
from tests.e2e.commands import Foreground
from tests.e2e.processes import ETCD, wait_for

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(ETCD is None, reason="etcd is not installed"),
]

WAIT_SECONDS = 40.0
BINARY = b"m/\xff\x00\n\xfe"

Group = list[tuple[str, bytes, bytes]]


def history(client: Client, prefix: bytes, first: int) -> list[Group]:
    """Return the changes under a prefix, grouped by revision, with the prefix removed."""
    last = now(client)
    client.put(prefix + b"end", b"")
    groups: dict[int, Group] = {}
    with client.watch(prefix, prefix_end(prefix), start_revision=first) as stream:
        for response in stream:
            for event in response.events:
                assert event.kv is not None
                if event.kv.mod_revision > last:
                    return [sorted(group) for group in groups.values()]
                change = (event.type.name, event.kv.key.removeprefix(prefix), event.kv.value)
                groups.setdefault(event.kv.mod_revision, []).append(change)
    raise AssertionError("the watch ended")


def now(client: Client) -> int:
    header = client.get(b"x").header
    assert header is not None
    return header.revision


def content(client: Client, prefix: bytes) -> dict[bytes, bytes]:
    match = client.get(prefix, prefix_end(prefix)).kvs
    return {pair.key.removeprefix(prefix): pair.value for pair in match}


def put(key: bytes, value: bytes) -> RequestOp:
    return RequestOp(request_put=PutRequest(key, value))


def delete(key: bytes) -> RequestOp:
    return RequestOp(request_delete_range=DeleteRangeRequest(key))


class Side(NamedTuple):
    """A cluster and its client."""

    system: Cluster
    client: Client

    def wait_ready(self) -> None:
        """Wait until the cluster responds."""

        def responds() -> bool:
            try:
                return self.client.get(b"x").header is not None
            except KvError:
                return False

        wait_for(f"{self.system.name} responds", responds, WAIT_SECONDS)


@pytest.fixture(scope="module")
def sides(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Side]]:
    """Yield an etcd cluster and a kvstore cluster."""
    directory = tmp_path_factory.mktemp("mirror")
    with contextlib.ExitStack() as stack:
        match = []
        for name in ("etcd", "kvstore"):
            system = Cluster(directory / name, size=1, etcd=name == "etcd")
            stack.callback(system.close)
            system.start()
            match.append(Side(system, stack.enter_context(Client(system.urls))))
        for side in match:
            side.wait_ready()
        yield match


def mirror(source: Side, destination: Side, output: Path, *options: str) -> Foreground:
    arguments = [f"--endpoints={source.system.urls[0]}", "make-mirror", *options]
    return Foreground([*arguments, destination.system.urls[0]], output)


def stop_mirror(running: Foreground) -> str:
    """Stop the mirror and return the option that resumes it."""
    assert running.end(signal.SIGINT) == 130
    match = re.search(r"; resume with (--rev=\d+)", running.output())
    assert match is not None, running.output()
    return match[1]


@pytest.mark.long
def test_mirror_from_etcd_and_back_preserves_every_change_in_order(
    sides: list[Side], tmp_path: Path
) -> None:
    etcd, ours = sides
    source, destination = etcd.client, ours.client
    for begin in range(0, 700, 100):
        keys = [b"m/%03d" % number for number in range(begin, begin + 100)]
        source.txn([], [put(key, b"v" * 2000) for key in keys])
    source.put(BINARY, bytes(range(256)))
    source.put(b"elsewhere", b"stays")

    def wait_equal(prefix: bytes) -> None:
        expected = content(source, b"m/")
        wait_for(
            "the mirror catches up", lambda: content(destination, prefix) == expected, WAIT_SECONDS
        )

    options = ("--prefix=m/", "--dest-prefix=n/")
    running = mirror(etcd, ours, tmp_path / "there", *options)
    try:
        wait_equal(b"n/")
        first, first_there = now(source) + 1, now(destination) + 1
        source.txn([], [put(b"m/a", b"1"), delete(b"m/001"), put(b"m/b", b"")])
        etcd.system.members[0].stop()
        etcd.system.start()
        etcd.wait_ready()
        source.put(b"m/a", b"2")
        source.put(b"m/short", b"")
        source.delete(b"m/short")
        # A stopped mirror may repeat its last change. A repeated delete produces no event.
        source.delete(b"m/3", b"m/4")
        wait_equal(b"n/")
        option = stop_mirror(running)
        source.delete(b"m/5", b"m/6")
        source.put(b"m/a", b"3")
        running = mirror(etcd, ours, tmp_path / "on", *options, option)
        wait_equal(b"n/")
        stop_mirror(running)
    finally:
        running.discard()
    assert history(destination, b"n/", first_there) == history(source, b"m/", first)

    back = mirror(ours, etcd, tmp_path / "back", "--prefix=n/", "--dest-prefix=back/")
    try:
        expected = content(destination, b"n/")
        wait_for(
            "the reverse mirror catches up",
            lambda: content(source, b"back/") == expected,
            WAIT_SECONDS,
        )
        destination.delete(b"n/a")
        wait_for(
            "the delete is mirrored", lambda: b"a" not in content(source, b"back/"), WAIT_SECONDS
        )
    finally:
        back.discard()
