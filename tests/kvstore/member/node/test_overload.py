"""An overload warning names the clients that wait, and expiry waits for those that dial again."""

import asyncio
from unittest import mock

import pytest

from kvstore.member.node.overload import WARNING_SECONDS
from kvstore.shared.http.intake import Intake
from tests.support.scenario import run_scenario

OPEN_SECONDS = 0.01


async def connect_together(cluster, address, seconds):
    """Accept as many connections as the leader can open in some seconds, and wait until it has."""
    intake = (await cluster.wait_leader()).node.replication.overload.intake

    def open_connection(waited_seconds):
        if waited_seconds:
            cluster.loop.now += OPEN_SECONDS
        return True

    for _ in range(round(seconds / OPEN_SECONDS)):
        intake.open(address, open_connection)
    await asyncio.sleep(seconds + 1)


def logged_sources(caplog):
    warnings = [message for message in caplog.messages if message.startswith("overloaded")]
    return [warning.partition("1 address waited, most often ")[2] for warning in warnings]


@pytest.mark.parametrize("offset_seconds", [0.0, 0.025, 0.05, 0.075])
def test_every_warning_names_the_source_of_a_single_burst(offset_seconds, caplog):
    async def burst(cluster):
        await asyncio.sleep(1 + offset_seconds)
        await connect_together(cluster, "10.0.0.1", WARNING_SECONDS + 2)

    run_scenario(burst, 1, size=1)
    assert logged_sources(caplog) == ["10.0.0.1 (100%); by network 10.0.0.0/24 (100%)"] * 2


def test_warning_omits_the_source_of_an_earlier_overload(caplog):
    async def bursts(cluster):
        await connect_together(cluster, "10.0.0.1", 1)
        await asyncio.sleep(WARNING_SECONDS)
        await connect_together(cluster, "10.0.1.1", 1)

    run_scenario(bursts, 1, size=1)
    assert logged_sources(caplog) == [
        "10.0.0.1 (100%); by network 10.0.0.0/24 (100%)",
        "10.0.1.1 (100%); by network 10.0.1.0/24 (100%)",
    ]


async def lease_lifetime(cluster, *, wait_seconds, has_left, overload_seconds):
    """Return how long a 5 s lease lasts while each new connection of a follower has to wait."""
    follower, _ = await cluster.followers()
    leader = await cluster.wait_leader()
    intake = follower.node.replication.overload.intake

    async def overload():
        for _ in range(round(overload_seconds / wait_seconds)):
            with mock.patch.object(Intake, "_may_open", return_value=False):
                follower.run(intake.open, "10.0.0.1", lambda _: not has_left)
                await asyncio.sleep(wait_seconds)
            await asyncio.sleep(0.05)

    await leader.put(b"k", b"v", lease=(await leader.grant(5)).ID)
    began, task = cluster.loop.now, asyncio.create_task(overload())
    await cluster.wait(lambda: leader.machine.store.get(b"k") is None, 60)
    lifetime = cluster.loop.now - began
    await task
    return lifetime


@pytest.mark.parametrize(
    ("wait_seconds", "has_left", "overload_seconds", "expected"),
    [
        pytest.param(2, True, 12, (14, 16), id="until-clients-stop-timing-out"),
        pytest.param(2, True, 24, (20, 21), id="at-most-15-seconds"),
        pytest.param(2, False, 12, (6, 9), id="not-for-clients-that-wait"),
        pytest.param(0.5, True, 12, (6, 7), id="not-for-port-checks-in-a-mild-overload"),
    ],
)
def test_expiry_waits_for_clients_that_dial_again(
    wait_seconds, has_left, overload_seconds, expected
):
    async def run(cluster):
        lifetime = await lease_lifetime(
            cluster, wait_seconds=wait_seconds, has_left=has_left, overload_seconds=overload_seconds
        )
        assert expected[0] <= lifetime <= expected[1]

    run_scenario(run, 1)
