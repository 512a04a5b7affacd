"""Waiting for a turn costs no write, and a busy member grants turns slowly."""

import asyncio
from collections import Counter
from unittest import mock

from kvstore.member.node.status import NodeStatus
from kvstore.member.rpc.rollouts import pace, waits
from kvstore.member.rpc.rollouts.reports import Reports
from kvstore.member.rpc.system_access import SystemAccess
from tests.kvstore.member.rpc.rollouts.restarts import gets_turn, send
from tests.kvstore.member.rpc.rollouts.support import ID, status, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario


async def listed(host: Host) -> dict[str, str]:
    return {each.name: each.turn for each in (await status(host)).instances}


async def with_turn_taken(cluster: Cluster) -> Host:
    """Return the leader once ``a`` has the only turn, and ``b`` runs."""
    host = await upgraded(cluster)
    await asyncio.sleep(1)
    await send(host, "b")
    assert await gets_turn(host, "a")
    return host


@scenario(1, 2)
async def test_every_member_lists_a_wait_that_none_has_written(cluster: Cluster) -> None:
    leader = await with_turn_taken(cluster)
    first, second = await cluster.followers()
    index = leader.machine.applied_index
    for host in (first, first, first, second, leader):
        assert (await send(host, "b", "wanted")).turn == "waiting"
        await asyncio.sleep(0.5)
        for each in cluster.hosts:
            assert await listed(each) == {"a": "down", "b": "waiting"}
    assert leader.machine.applied_index == index

    leader.crash()
    await cluster.wait_leader(other_than=leader)
    assert await listed(first) == {"a": "down", "b": "waiting"}
    await send(first, "a")
    await asyncio.sleep(0.2)
    assert (await send(second, "b", "wanted")).turn == "down"
    await send(second, "b")
    assert await listed(first) == {"a": "", "b": ""}


@scenario()
async def test_wait_ends_when_it_is_withdrawn_or_not_repeated(cluster: Cluster) -> None:
    leader = await with_turn_taken(cluster)
    first, second = await cluster.followers()
    await send(second, "b")
    await send(first, "b", "wanted")
    await asyncio.sleep(0.5)
    await send(second, "b")
    await asyncio.sleep(0.5)
    assert [(await listed(each))["b"] for each in cluster.hosts] == [""] * 3
    await send(first, "b", "wanted")
    await asyncio.sleep(65)
    assert not leader.service.handlers.rollouts._reports._waits._notes


@scenario()
async def test_wait_is_stored_beside_an_older_member_and_for_a_canary(cluster: Cluster) -> None:
    host = await with_turn_taken(cluster)
    await send(host, "canary", rollout=ID)
    revision = host.machine.store.revision
    await send(host, "canary", "wanted", rollout=ID)
    with mock.patch.object(NodeStatus, "may_have_other_release", True):
        await send(host, "b", "wanted")
    assert host.machine.store.revision == revision + 2
    with mock.patch.object(waits.Waits, "turn_of", lambda _, report, record: report.turn):
        assert await listed(host) == {"a": "down", "b": "waiting", "canary": "waiting"}


@scenario()
async def test_change_writes_ten_keys_per_instance(cluster: Cluster) -> None:
    leader = await upgraded(cluster)
    await asyncio.sleep(1)
    members = {f"i{number}": cluster[number % 3] for number in range(12)}
    for name, host in members.items():
        await send(host, name, service="shop")
    await cluster.wait_equal()
    store = leader.machine.store
    start = store.log_end

    async def restart(name: str, host: Host) -> None:
        while (await send(host, name, "wanted", service="shop")).turn == "waiting":  # noqa: ASYNC110
            await asyncio.sleep(0.2)
        await send(host, name, "down", service="shop")
        await asyncio.sleep(2)
        await send(host, name, revision=2, service="shop")

    await asyncio.gather(*(restart(name, host) for name, host in members.items()))
    await cluster.wait_equal()
    written = Counter(each.key.split(b"/")[1] for each in store.log_slice(start, 1000)[0])
    # The report and the four keys of a turn change once at its start, and once at its end.
    assert written == {b"reports": 2 * len(members), b"turns": 8 * len(members)}


@scenario(size=1)
async def test_pause_grows_with_the_number_of_waiting_instances(cluster: Cluster) -> None:
    host = await with_turn_taken(cluster)
    with mock.patch.object(waits, "POLLS_PER_SECOND", 2):
        pauses = []
        for name in "bcde":
            await send(host, name)
            pauses.append((await send(host, name, "wanted")).pause_ms)
        assert pauses == [0, 0, 1500, 2000]
        assert (await send(host, "a", "down")).pause_ms == 0


async def queued(host: Host, count: int) -> list[bytes]:
    """Return the prefixes of some services, each with one instance that has asked once."""
    prefixes = [b"s%d/" % number for number in range(count)]
    await ask(host, prefixes)
    return prefixes


async def ask(host: Host, prefixes: list[bytes]) -> int:
    """Ask for a turn for each service together, and return how many have one."""
    responses = await asyncio.gather(*(send(host, "a", "wanted", (each,)) for each in prefixes))
    return [each.turn for each in responses].count("down")


@scenario(size=1)
async def test_busy_member_grants_slowly_and_urgent_turns_apart(cluster: Cluster) -> None:
    prefixes = await queued(host := await upgraded(cluster), 8)
    with mock.patch.object(SystemAccess, "is_overloaded", True):
        for count in (1, 2, 3):
            await asyncio.sleep(pace.BUSY_SECONDS)
            assert await ask(host, prefixes) == count
        assert (await send(host, "b", "failing")).turn == "down"
    assert await ask(host, prefixes) == len(prefixes)


@scenario()
async def test_busy_member_processes_only_the_request_that_it_grants(cluster: Cluster) -> None:
    host, prefixes = await upgraded(cluster), [b"s%d/" % number for number in range(8)]
    for each in prefixes:
        await send(host, "a", "", (each,))
    await ask(host, prefixes)
    with (
        mock.patch.object(SystemAccess, "is_overloaded", True),
        mock.patch.object(Reports, "_fill", autospec=True, side_effect=Reports._fill) as fill,
    ):
        assert await ask(host, prefixes) == 1
    assert fill.call_count == 1


@scenario(size=1)
async def test_grants_in_flight_are_limited(cluster: Cluster) -> None:
    prefixes = await queued(host := await upgraded(cluster), pace.GRANTS_MAX + 1)
    assert await ask(host, prefixes) == pace.GRANTS_MAX
    assert await ask(host, prefixes) == len(prefixes)
