"""Tests that a member with a lost or corrupt data directory recovers without an operator."""

import shutil
from collections.abc import Callable
from functools import partial

import pytest

from kvstore.client import Client
from kvstore.errors import KvError
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import Member, wait_for
from tests.e2e.recorder import Recorder, check_everywhere

FLAGS = ("--snapshot-count=300", "--snapshot-catchup-entries=100", "--wal-segment-bytes=65536")
REPLACED_SECONDS = 60.0
PREFIX = b"replaced/"


def _id_of(member: Member) -> int:
    header = member.status().header
    assert header is not None
    return header.member_id


def _votes_under_new_id(client: Client, old_id: int) -> bool:
    try:
        members = client.member_list(linearizable=True).members
    except KvError:
        return False
    whole = len(members) == 3 and not any(row.isLearner or not row.name for row in members)
    return whole and not any(old_id == row.ID for row in members)


def _serves(client: Client, key: bytes, value: bytes) -> bool:
    try:
        return client.get(key).kvs[0].value == value
    except KvError:
        # The member may be the last to learn of its own promotion.
        return False


def _wipe(member: Member) -> None:
    member.kill()
    shutil.rmtree(member.data_dir)


def _corrupt(member: Member) -> None:
    member.stop()
    member.corrupt_tail()


@pytest.mark.parametrize(
    ("lose", "left"),
    [(_wipe, ["member"]), (_corrupt, ["member", "member.damaged-1"])],
)
@pytest.mark.long
def test_member_with_lost_data_recovers_automatically(
    new_cluster: ClusterMaker, lose: Callable[[Member], None], left: list[str]
) -> None:
    cluster = new_cluster(flags=(*FLAGS, "--replace-damaged-member"))
    with cluster.client() as client, Recorder(cluster.urls, PREFIX, writers=2) as recorder:
        recorder.wait_progress()
        member = cluster.followers()[0]
        old_id = _id_of(member)
        lose(member)
        member.start()
        wait_for(
            f"{member.name} votes as another",
            partial(_votes_under_new_id, client, old_id),
            REPLACED_SECONDS,
        )
        member.wait_ready()
        recorder.wait_progress()
    check_everywhere(cluster, recorder)
    assert sorted(path.name for path in member.data_dir.iterdir()) == left


@pytest.mark.long
def test_member_starting_empty_and_alone_is_replaced_without_restart(
    new_cluster: ClusterMaker,
) -> None:
    cluster = new_cluster(flags=(*FLAGS, "--replace-damaged-member"))
    with cluster.client() as client:
        client.put(b"k", b"v")
        wiped = cluster.followers()[0]
        old_id = _id_of(wiped)
        for member in cluster.members:
            member.stop()
        shutil.rmtree(wiped.data_dir)
        wiped.start()
        wait_for(
            "it founds its cluster once more", lambda: "new data" in wiped.log(), REPLACED_SECONDS
        )
        pid = wiped.pid
        for member in cluster.members:
            if member is not wiped:
                member.start()
        wait_for(
            f"{wiped.name} votes as another",
            partial(_votes_under_new_id, client, old_id),
            REPLACED_SECONDS,
        )
        wiped.wait_ready()
        assert wiped.is_running
        assert wiped.pid == pid
    with wiped.client() as own:
        wait_for("the member serves", partial(_serves, own, b"k", b"v"), REPLACED_SECONDS)
