"""Tests that replace every member of a real cluster while clients write and watch."""

import random
import shutil
import socket
import time
from pathlib import Path

import pytest

from kvstore.cli.main import EXIT_UNKNOWN_OUTCOME
from kvstore.cli.serve.cluster_nodes import LocalNode
from kvstore.client import prefix_end
from tests.chaos.recording import RemoteClients, Watcher, everything
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.conftest import ClusterMaker, Record
from tests.e2e.processes import Member, wait_for
from tests.e2e.recorder import Recorder, check_everywhere

EXIT_REMOVED = 5
CHANGE_SECONDS = 30.0
RETRY_SECONDS = 0.2
FLAGS = (
    "--snapshot-count=300",
    "--snapshot-catchup-entries=100",
    "--wal-segment-bytes=65536",
    "--experimental-watch-progress-notify-interval=1s",
)
PREFIX = b"change/"


def _nodes(directory: Path, count: int) -> list[LocalNode]:
    ports = free_ports(2 * count)
    return [
        LocalNode(
            name=f"new{number + 1}",
            client_port=ports[number],
            peer_port=ports[count + number],
            data_dir=directory / f"new{number + 1}",
            log_path=directory / f"new{number + 1}.log",
        )
        for number in range(count)
    ]


def _joiner(node: LocalNode, cluster: Cluster) -> Member:
    others = [member.node for member in cluster.members if member.is_running]
    return Member(node, [*others, node], [*FLAGS, "--initial-cluster-state=existing"])


class Operator:
    """An operator who changes membership with the CLI, through any available member."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def run(self, *arguments: str) -> str:
        """Run ``kvstore member ...`` until it succeeds."""
        deadline = time.monotonic() + CHANGE_SECONDS
        may_have_applied = False
        while True:
            urls = [member.client_url for member in self._cluster.members if member.is_running]
            done = kvstore("member", *arguments, f"--endpoints={','.join(urls)}")
            if done.returncode == 0:
                return done.stdout.decode()
            stderr = done.stderr.decode()
            # Removing the leader changes the leader, which can leave the outcome unknown.
            if may_have_applied and arguments[0] == "remove" and "member not found" in stderr:
                return ""
            may_have_applied |= done.returncode == EXIT_UNKNOWN_OUTCOME
            assert time.monotonic() < deadline, f"member {' '.join(arguments)}: {stderr}"
            time.sleep(RETRY_SECONDS)

    def add(self, node: LocalNode) -> Member:
        """Add a learner, start it and promote it."""
        printed = self.run("add", node.name, f"--peer-urls={node.peer_url}", "--learner")
        assert "--initial-cluster-state=existing" in printed
        member_id = printed.split()[1]
        member = _joiner(node, self._cluster)
        self._cluster.members.append(member)
        member.start()
        member.wait_ready()
        self.run("promote", member_id)
        return member

    def remove(self, member: Member) -> None:
        """Remove a member and wait for its process to exit."""
        header = member.status().header
        assert header is not None
        self.run("remove", f"{header.member_id:x}")
        assert member.wait_end() == EXIT_REMOVED, member.log()
        assert "was removed from cluster" in member.log()
        self._cluster.members.remove(member)


def test_member_that_cannot_bind_its_client_port_never_joins(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster(size=1)
    (node,) = _nodes(tmp_path, 1)
    with cluster.client() as client, socket.create_server(("127.0.0.1", node.client_port)):
        client.member_add([node.peer_url], learner=True)
        joiner = _joiner(node, cluster)
        cluster.members.append(joiner)
        joiner.start()
        assert joiner.wait_end() == 1
        assert f"cannot listen on 127.0.0.1:{node.client_port}" in joiner.log()
        assert "leader is" not in joiner.log()
        assert [member.name for member in client.member_list().members if member.isLearner] == [""]


@pytest.mark.long
def test_replacing_all_members_under_load_loses_no_event(
    new_cluster: ClusterMaker, record_property: Record, tmp_path: Path
) -> None:
    cluster = new_cluster(flags=FLAGS)
    originals = list(cluster.members)
    nodes = _nodes(tmp_path, len(originals))
    urls = [*cluster.urls, *(node.client_url for node in nodes)]
    operator = Operator(cluster)
    began = time.monotonic()
    clients = RemoteClients(urls, 0, random.Random(1))
    watcher = Watcher(clients, everything(2))
    with Recorder(urls, PREFIX, writers=2) as recorder:
        recorder.wait_progress()
        for node, original in zip(nodes, originals, strict=True):
            operator.add(node)
            operator.remove(original)
            recorder.wait_progress()
    took = time.monotonic() - began
    assert {node.name for node in nodes} == {member.name for member in cluster.members}
    check_everywhere(cluster, recorder)
    with cluster.client(30.0) as client:
        kvs = client.get(PREFIX, prefix_end(PREFIX)).kvs
    in_order = sorted((pair.mod_revision, pair.key) for pair in kvs)
    last, _ = in_order[-1]
    watcher.wait_seen(last)
    watcher.stop()
    clients.close()
    seen = [
        (revision, event.kv.key)
        for revision, (_, events) in sorted(watcher.events_by_revision().items())
        for event in events
        if event.kv is not None
    ]
    assert seen == in_order
    record_property(
        "membership",
        f"all replaced in {took:.0f} s, with {len(recorder.acknowledged)} "
        "acknowledged writes and none lost",
    )


@pytest.mark.long
def test_one_command_replaces_member_with_lost_directory(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster(flags=FLAGS)
    with cluster.client() as client:
        client.put(b"k", b"v")
    lost = cluster.followers()[0]
    lost.kill()
    shutil.rmtree(lost.data_dir)
    lost.start()
    assert lost.wait_end() == 1
    assert f"kvstore member replace {lost.name}" in lost.log()
    others = [member for member in cluster.members if member is not lost]
    endpoints = f"--endpoints={','.join(member.client_url for member in others)}"
    # A healthy member cannot be replaced by mistake.
    mistake = kvstore("member", "replace", others[0].name, endpoints)
    assert mistake.returncode == 1
    assert b"is still running at" in mistake.stderr
    # If interrupted before the new member starts, the suggested command resumes the work.
    first = kvstore("member", "replace", lost.name, endpoints, "--wait=1")
    assert first.returncode == 1
    command = ["member", "replace", lost.name, f"--peer-urls={lost.node.peer_url}"]
    assert f"run kvstore {' '.join(command)}".encode() in first.stderr
    again = Foreground([*command, endpoints], tmp_path / "replace.log")
    try:
        again.wait_output("--initial-cluster-state=existing")
        renewed = _joiner(lost.node, cluster)
        cluster.members[cluster.members.index(lost)] = renewed
        renewed.start()
        renewed.wait_ready()
        assert again.process.wait(CHANGE_SECONDS) == 0, again.output()
        assert "has caught up and was promoted" in again.output()
    finally:
        again.discard()
    with renewed.client() as client:
        # The leader has confirmed it, but the new member may learn of it slightly later.
        wait_for(
            "the new member learns of its promotion",
            lambda: not client.status().isLearner,
            CHANGE_SECONDS,
        )
        assert client.get(b"k").kvs[0].value == b"v"
        members = client.member_list(linearizable=True).members
    assert sorted(row.name for row in members) == ["node1", "node2", "node3"]
    assert not any(row.isLearner for row in members)
    wait_for("the new member is counted", lambda: cluster.leader() is not None, CHANGE_SECONDS)
    Operator(cluster).remove(others[0])
