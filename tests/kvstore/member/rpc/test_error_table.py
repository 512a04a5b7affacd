"""Each API error as a client sees it, triggered by a real call on a cluster."""

import json

import pytest
from multidict import CIMultiDict

from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.caller_headers import caller_of
from kvstore.member.api.error_map import error_status
from kvstore.member.api.response import error_response
from tests.kvstore.member.rpc.error_calls import (
    ADD,
    DOWNGRADE,
    LEARNER,
    MOVE,
    ON_A,
    WAYS,
    A,
)
from tests.kvstore.member.rpc.error_table import (
    ROWS,
    check,
    on_cluster,
    trigger_error,
    triggers,
)
from tests.kvstore.member.rpc.json_client import JsonClient, JsonResponse, b64
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.name)
def test_each_error_has_its_code_message_and_status(row):
    kind = ErrorKind[row.name]
    assert (kind.code, kind.message, error_status(kind.error())) == (
        row.code,
        row.message,
        row.status,
    )


@pytest.mark.parametrize("name", WAYS)
def test_call_is_rejected(name):
    on_cluster(lambda client: trigger_error(WAYS[name], name, client))


# --- Space, leaders, time -------------------------------------------------------------------------


@triggers("NO_SPACE")
def test_full_store_rejects_writes():
    async def work(client: JsonClient) -> None:
        for number in range(20):
            seen = await client.call(
                "/kv/put", {"key": b64(b"%d" % number), "value": b64(bytes(1000))}
            )
            if not seen.ok:
                check("NO_SPACE", seen)
                break
        else:
            pytest.fail("20 kB fit into 10 kB")

    on_cluster(work, quota_backend_bytes=10_000)


@triggers("NO_LEADER")
def test_call_requiring_a_leader_fails_fast_without_one():
    async def work(client: JsonClient) -> None:
        await cut_off(client)
        check("NO_LEADER", await client.call("/kv/range", {"key": A}, has_leader=True))

    on_cluster(work, size=3)


@triggers("TIMEOUT")
def test_a_read_without_a_leader_times_out():
    async def work(client: JsonClient) -> None:
        await cut_off(client)
        before = client.cluster.loop.now
        check("TIMEOUT", await client.call("/kv/range", {"key": A}))
        assert 6.5 < client.cluster.loop.now - before < 8.0

    on_cluster(work, size=3)


@triggers("DEADLINE_EXCEEDED")
def test_write_without_a_leader_times_out():
    async def work(client: JsonClient) -> None:
        await cut_off(client)
        before = client.cluster.loop.now
        check("TIMEOUT", await client.call("/kv/put", ON_A))
        assert 6.5 < client.cluster.loop.now - before < 8.0
        check("DEADLINE_EXCEEDED", await client.call("/kv/range", {"key": A}, seconds=0.5))

    on_cluster(work, size=3)


async def cut_off(client: JsonClient) -> None:
    """Partition the member, and wait until it has lost its leader."""
    client.cluster.wire.isolate(client.host.member_id)
    await client.cluster.wait(lambda: client.host.node.driver.is_leaderless)


@triggers("STOPPED")
def test_shutdown_fails_pending_calls():
    async def work(client: JsonClient) -> None:
        await cut_off(client)
        waiting = client.begin("/kv/range", {"key": A})
        await client.host.stop()
        check("STOPPED", await waiting)

    on_cluster(work, size=3)


@triggers("TOO_MANY_REQUESTS")
def test_excess_pending_writes_are_rejected():
    async def work(client: JsonClient) -> None:
        asked = [client.begin("/kv/put", ON_A) for _ in range(3)]
        seen = [await responded for responded in asked]
        assert [one.ok for one in seen] == [True, True, False]
        check("TOO_MANY_REQUESTS", seen[-1])

    on_cluster(work, max_inflight_proposals=2)


# --- Members and leadership -----------------------------------------------------------------------


@triggers("MEMBER_NOT_LEARNER", "MEMBER_NOT_ENOUGH_STARTED")
def test_sole_member_cannot_be_promoted_or_removed():
    async def work(client: JsonClient) -> None:
        mine = {"ID": client.host.member_id}
        check("MEMBER_NOT_LEARNER", await client.call("/cluster/member/promote", mine))
        check("MEMBER_NOT_ENOUGH_STARTED", await client.call("/cluster/member/remove", mine))

    on_cluster(work)


@triggers("LEARNER_NOT_READY")
def test_unseen_learner_cannot_be_promoted():
    async def work(client: JsonClient) -> None:
        added = (await client.call_ok(ADD, LEARNER))["member"]
        check(
            "LEARNER_NOT_READY", await client.call("/cluster/member/promote", {"ID": added["ID"]})
        )

    on_cluster(work)


@triggers("UNHEALTHY")
def test_voter_cannot_be_added_while_another_is_unreachable():
    async def work(client: JsonClient) -> None:
        other = next(host for host in client.cluster.hosts if host is not client.host)
        client.cluster.wire.isolate(other.member_id)
        await client.cluster.wait(lambda: not client.host.node.network.is_up(other.member_id))
        check("UNHEALTHY", await client.call(ADD, {"peerURLs": ["http://m9:2380"]}))

    on_cluster(work, size=3)


@triggers("NOT_LEADER")
def test_only_the_leader_transfers_leadership():
    async def work(client: JsonClient) -> None:
        other = next(host for host in client.cluster.hosts if host is not client.host)
        check("NOT_LEADER", await client.at(other).call(MOVE, {"targetID": other.member_id}))

    on_cluster(work, size=3)


@triggers("TIMEOUT_LEADER_TRANSFER")
def test_leadership_does_not_move_to_a_member_that_cannot_be_reached():
    async def work(client: JsonClient) -> None:
        other = next(host for host in client.cluster.hosts if host is not client.host)
        client.cluster.wire.isolate(other.member_id)
        check("TIMEOUT_LEADER_TRANSFER", await client.call(MOVE, {"targetID": other.member_id}))

    on_cluster(work, size=3)


def test_a_downgrade_is_checked_once_the_cluster_knows_its_version():
    async def scenario(cluster: Cluster) -> None:
        # Simulate a member whose leader has not set the version yet.
        cluster[0].machine.cluster_version = ""
        assert (await JsonClient(cluster).call(DOWNGRADE, {"version": "3.6.0"})).ok

    run_scenario(scenario, 1, size=1)


@triggers("INVALID_CLIENT_API_VERSION")
def test_client_api_version_must_be_utf8():
    headers = CIMultiDict({"Grpc-Metadata-Client-Api-Version": "\udcff"})
    with pytest.raises(KvError) as raised:
        caller_of(headers)
    response = error_response(raised.value)
    check("INVALID_CLIENT_API_VERSION", JsonResponse(response.status, json.loads(response.body)))
