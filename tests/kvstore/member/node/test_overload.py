"""An overload warning names the clients that wait, whenever they arrived."""

import asyncio

import pytest

from kvstore.member.node.overload import WARNING_SECONDS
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
