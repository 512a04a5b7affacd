"""Commands that follow the store, across a frozen member, a lost quorum and a replaced cluster."""

import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from kvstore.client import connect
from tests.e2e.cluster import Cluster
from tests.e2e.commands import Foreground
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

Start = Callable[..., Foreground]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    started: list[Foreground] = []

    def start(urls: Sequence[str], *arguments: str) -> Foreground:
        environ = {"KVSTORE_ENDPOINTS": ",".join(urls)}
        started.append(Foreground(arguments, tmp_path / f"{len(started)}.log", environ=environ))
        return started[-1]

    yield start
    for command in started:
        command.discard()


def test_commands_survive_a_frozen_member_and_a_lost_quorum(cluster: Cluster, start: Start) -> None:
    first, second = cluster.followers()
    leader = cluster.leader()
    urls = [member.client_url for member in (first, second, leader)]
    with connect(urls[::-1], timeout=30) as db, cluster.client() as client:
        db.put("a", "one")
        holder = client.lease_grant(600).ID
        client.campaign("e", "holder", holder)
        watch = start(urls, "watch", "a", "--rev=1")
        listen = start(urls, "elect", "--listen", "e")
        keep = start(urls, "lease", "keep-alive", f"{client.lease_grant(20).ID:x}")
        waiter = start(urls, "elect", "e", "waiter")
        for command, text in ((watch, "one"), (listen, "holder"), (keep, "keepalived")):
            command.wait_output(text)
        wait_for("the waiter is queued", lambda: len(list(db.items("e/"))) == 2, 60)
        queue = {item.key: item.revision for item in db.items("e/")}

        first.pause()
        db.put("a", "two")
        watch.wait_output("two")
        first.resume()

        commands = (watch, listen, keep, waiter)
        offsets = [len(command.output()) for command in commands]

        def wait_all(*markers: str) -> None:
            def has_text() -> bool:
                outputs = [each.output()[at:] for each, at in zip(commands, offsets, strict=True)]
                assert all(command.is_running for command in commands), outputs
                return all(any(text in output for text in markers) for output in outputs)

            wait_for(f"all commands print one of {markers}", has_text, 60)

        first.kill()
        leader.kill()
        wait_all("waiting: ", "stopped following")
        offsets = [len(command.output()) for command in commands]
        cluster.start()
        wait_all("resumed")
        assert {item.key: item.revision for item in db.items("e/")} == queue
        db.put("a", "three")
        client.lease_revoke(holder)
    watch.wait_output("three")
    assert [watch.output().count(f"{value}\n") for value in ("one", "two", "three")] == [1, 1, 1]
    waiter.wait_output("\nwaiter\n")
    listen.wait_output("\nwaiter\n")


def test_commands_exit_on_a_restored_cluster(new_cluster: ClusterMaker, start: Start) -> None:
    cluster = new_cluster(size=1)
    with connect(cluster.urls) as db, cluster.client() as client:
        db.put("a", "one")
        client.campaign("e", "holder", client.lease_grant(600).ID)
        watch = start(cluster.urls, "watch", "a", "--rev=1")
        listen = start(cluster.urls, "elect", "--listen", "e")
        waiter = start(cluster.urls, "lock", "e")
        watch.wait_output("one")
        listen.wait_output("holder")
        wait_for("the waiter is queued", lambda: len(list(db.items("e/"))) == 2, 60)
    cluster.members[0].kill()
    shutil.rmtree(cluster.members[0].data_dir)
    cluster.start()
    assert [command.wait_end() for command in (watch, listen, waiter)] == [1, 1, 1]
    for command in (watch, listen):
        assert "replaced or restored" in command.output()
