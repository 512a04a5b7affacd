"""Restart turns, workers and exits, as a member sees them."""

import asyncio
import json
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.rollouts import turns
from kvstore.member.rpc.rollouts.transactions import unchanged
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.service_drain import draining, mark_draining
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.restarts import gets_turn, send
from tests.kvstore.member.rpc.rollouts.support import (
    ID,
    planned,
    report,
    start,
    status,
    target_all,
    update,
    upgraded,
    values_of,
    view,
)
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@pytest.mark.parametrize(
    ("max_down", "instances", "limit"),
    [("", 1, 1), ("", 7, 1), ("", 8, 2), ("", 1000, 250), ("50%", 5, 2), ("3", 4, 3)],
)
def test_limit_is_rounded_down_to_at_least_one(max_down: str, instances: int, limit: int) -> None:
    assert t.down_max(max_down, instances) == limit


async def ask_together(cluster: Cluster) -> list[t.ConfigReportResponse]:
    """Let nine instances ask for turns at the same moments, through three members."""
    await upgraded(cluster)
    for number in range(9):
        await send(cluster[0], str(number))
    await report(cluster[0], reload="live")
    responses: list[t.ConfigReportResponse] = []
    for _ in range(4):
        asked = [send(cluster[number % 3], str(number), "wanted") for number in range(9)]
        responses = await asyncio.gather(*asked)
    return responses


@scenario(1, 2, 3)
async def test_members_together_grant_a_quarter(cluster: Cluster) -> None:
    responses = await ask_together(cluster)
    assert [each.turn for each in responses].count("down") == 2
    assert sorted(each.outage_round for each in responses) == [1, 1, 2, 2, 3, 3, 4, 4, 5]
    revision = max(host.machine.store.revision for host in cluster.hosts)
    for number in range(9):
        await send(cluster[1], str(number), "wanted")
    assert cluster[1].machine.store.revision == revision


@scenario(1)
async def test_planted_grant_without_its_condition_is_noticed(cluster: Cluster) -> None:
    with mock.patch.object(turns, "_no_turn_since", return_value=unchanged(b"absent", 0)):
        assert [each.turn for each in await ask_together(cluster)].count("down") > 2


@scenario(size=1)
async def test_failing_instances_go_first_and_crashed_ones_immediately(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "ann", (READ, b"shop/", b"shop0"))
    await enable(host)
    ann = await log_in(host, "ann")
    assert await gets_turn(host, "a", caller=ann)
    assert (await send(host, "crashed", "down", caller=ann)).turn == "down"
    await send(host, "a", caller=ann)
    assert not await gets_turn(host, "healthy", caller=ann)
    assert (await send(host, "failing", "failing", caller=ann)).turn == "waiting"
    await send(host, "crashed", remove=True, caller=ann)
    assert not await gets_turn(host, "healthy", caller=ann)
    assert (await send(host, "failing", "failing", caller=ann)).turn == "down"
    await report(host, t.Reporter([b"shop/"], "old"), ann)
    assert {each.name: each.notes() for each in (await status(host, b"shop/", ann)).instances} == {
        "a": [],
        "failing": ["restarting"],
        "healthy": ["waiting for its turn"],
        "old": ["does not take turns"],
    }


@scenario(size=1)
async def test_turn_ends_with_its_time_even_if_its_instance_has_died(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    assert await gets_turn(host, "slow", hold_seconds=3)
    await asyncio.sleep(2)
    assert (await send(host, "slow", "down")).turn == "down"
    assert not await gets_turn(host, "dying", ttl=2)
    await asyncio.sleep(3)
    for _ in range(2):
        assert (await send(host, "slow", "down")).turn == "overdue"
    assert await gets_turn(host, "dying", ttl=2, hold_seconds=5)
    for _ in range(2):
        assert not await gets_turn(host, "next")
        await asyncio.sleep(3)
    assert await gets_turn(host, "next")


@scenario(size=1)
async def test_limit_holds_for_each_prefix_and_program(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    assert await gets_turn(host, "a", prefixes=(b"cart/", b"hosts/a/"))
    assert not await gets_turn(host, "b", prefixes=(b"cart/", b"hosts/b/"))
    for number in range(8):
        await send(host, f"job-{number}", program="job")
    assert await gets_turn(host, "web-1", program="web")
    assert not await gets_turn(host, "web-2", program="web")
    assert await gets_turn(host, "job-1", program="job")


@scenario(size=1)
async def test_abort_now_frees_only_its_canaries(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    assert await gets_turn(host, "first")
    for immediate in (False, True):
        await start(host, planned(host, {b"shop/a": b"1"}))
        await update(host, t.RolloutAction.ABORT, immediate=immediate)
        assert await gets_turn(host, "canary", rollout=ID) == immediate
        assert not await gets_turn(host, "other")


@scenario(size=1)
async def test_abort_now_after_a_rollback_ends_the_wait_for_turns(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    assert await gets_turn(host, "first")
    await start(host, planned(host, {b"shop/a": b"1"}))
    await update(host, t.RolloutAction.ROLL_BACK, reason="too slow")
    assert not await gets_turn(host, "canary", rollout=ID)
    ended = await update(host, t.RolloutAction.ABORT, immediate=True)
    assert (ended.state_name, ended.reason) == ("rolled_back", "too slow")
    assert await gets_turn(host, "canary", rollout=ID)


@scenario(size=1)
async def test_starting_worker_does_not_hide_what_its_instance_runs(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    old, new = (t.Reporter([b"shop/"], f"web-{pid}", pid, "", "m") for pid in "12")
    await report(host, old, revision=5, rollout=ID)
    await report(host, new)
    for _ in range(2):
        [listed] = (await status(host)).instances
        assert (listed.revision, listed.applied_revision, listed.runs(ID)) == (0, 5, True)
        await report(host, old, remove=True)


@scenario(size=1)
async def test_copies_without_leases_are_ignored(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    assert await gets_turn(host, "gone", ttl=2)
    await report(host, t.Reporter([b"shop/"], "w-1", "s", "", "p"), ttl=2)
    await report(host, t.Reporter([b"shop/"], "w-1", "s", "", "p"), remove=True)
    records = (await host.range(t.SYSTEM_PREFIX, prefix_end(t.SYSTEM_PREFIX))).kvs
    await asyncio.sleep(11)
    for record in records:
        await host.put(record.key, record.value)
    listing = await status(host)
    assert (listing.instances, listing.exits) == ([], [])
    assert await gets_turn(host, "new")
    await send(host, "gone")
    assert [each.name for each in (await status(host)).instances] == ["gone", "new"]


@scenario(size=1)
async def test_workers_are_one_instance(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    main = t.Reporter([b"shop/"], "web", "m")
    first, second = (t.Reporter([b"shop/"], f"web-{pid}", pid, "web", "m") for pid in "12")
    for reporter, revision in ((main, 7), (first, 5), (second, 6)):
        await report(host, reporter, revision=revision, reload="live")
    [listed] = (await status(host)).instances
    assert (listed.name, listed.revision, listed.notes()) == ("web", 5, ["3 processes"])
    await report(host, second, revision=8, error="too many")
    [listed] = (await status(host)).instances
    assert (listed.revision, listed.applied_revision, listed.error) == (8, 5, "too many")

    await start(host, planned(host, {b"shop/a": b"1"}))
    await target_all(host)
    late = t.Reporter([b"shop/"], "web-3", "3", "web", "m")
    assert values_of(await view(host, late)) == {b"shop/a": b"1"}
    await report(host, second, remove=True, error="a worker exited with status 1")
    listing = await status(host)
    assert [(each.id, each.crashed) for each in listing.exits] == [(listed.id, True)]
    assert len(listing.instances[0].processes) == 2


@scenario(size=1)
async def test_rest_turns_and_invalid_requests(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest, target = RestClient(host), "/v1/instances/a?prefix=shop/&session=s"
    body = {"revision": 1, "reload": "restart", "turn": "wanted", "hold_seconds": 3600}
    responses = [(await rest("PUT", target, json.dumps(body).encode())).json for _ in range(2)]
    assert [(each["turn"], each["outage_round"]) for each in responses] == [
        ("waiting", 1),
        ("down", 1),
    ]
    [listed] = (await rest("GET", "/v1/rollouts/")).json["instances"]
    assert (listed["reload"], listed["turn"], listed["processes"]) == ("restart", "down", 1)
    for wrong in ({"hold_seconds": 3601}, {"max_down": "0"}, {"turn": "x"}, {"reload": "live"}):
        assert (await rest("PUT", target, json.dumps(body | wrong).encode())).status == 400
    for fields in ({"turn": "x"}, {"reload": "x"}, {"program": "x" * 129}):
        with pytest.raises(KvError, match="must be"):
            await send(host, "b", **fields)  # type: ignore[arg-type]
    await rest("DELETE", f"{target}&error=segfault")
    assert [each.error for each in (await status(host)).exits] == ["segfault"]
    assert await gets_turn(host, "b")


@scenario(size=1)
async def test_drained_instances_do_not_raise_the_limit_of_their_service(cluster: Cluster) -> None:
    host = await upgraded(cluster)

    async def register(name: str, value: bytes) -> None:
        await host.call("put", t.PutRequest(f"services/shop/{name}".encode(), value))
        for _ in range(2):
            await send(host, name, service="shop")

    for name in "abcdefgh":
        await register(name, b"host:80")
    for name in "cdefgh":
        await register(name, mark_draining(b"host:80"))
    assert await gets_turn(host, "a", service="shop")
    assert not await gets_turn(host, "b", service="shop"), "it is the last one that serves"
    await host.call("put", t.PutRequest(b"services/shop/a", draining(b"host:80")))
    await send(host, "a", "down", service="shop")
    for name in "cdefgh":
        await register(name, b"host:80")
    assert await gets_turn(host, "b", service="shop"), "a quarter of eight"
