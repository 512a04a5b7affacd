"""Log messages name the member, the problem and the fix."""

import asyncio
import logging
import re

import pytest

from kvstore.member.node.formatting import named
from kvstore.store.apply.members import MemberList
from kvstore.types import DowngradeAction, DowngradeRequest, Member, PutRequest, StatusRequest
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario

MIB = 1024 * 1024


def test_member_is_logged_with_its_name_and_id() -> None:
    roster = MemberList([Member(0x8E9E05C52164694D, "n1"), Member(7)])
    assert named(roster, 0x8E9E05C52164694D) == "member 8e9e05c52164694d (n1)"
    assert (named(roster, 7), named(roster, 9)) == ("member 7", "member 9")


def lines(caplog: pytest.LogCaptureFixture, level: int) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == level]


def test_full_disk_is_logged_with_sizes_and_a_fix(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def work(cluster: Cluster) -> None:
        host = cluster[0]
        await cluster.wait(lambda: len(host.node.wal.spares) == 2)
        host.disk.capacity_bytes = host.disk.used_bytes()
        while not host.machine.alarms:
            await asyncio.wait([host.begin("put", PutRequest(b"k", bytes(8000)))])
            await asyncio.sleep(0.05)
        await asyncio.sleep(0.5)
        errors = (await host.call("status", StatusRequest())).errors
        assert errors[0] == f"memberID:{host.member_id} alarm:NOSPACE"
        assert "0.1 MiB are needed" in errors[1]
        host.disk.capacity_bytes = None

    with caplog.at_level(logging.INFO, "kvstore"):
        run_scenario(work, 1, size=1)
    errors = [line for line in lines(caplog, logging.ERROR) if "NOSPACE" in line]
    assert len(errors) == 2, "the errors are repeated"
    raised, active = errors
    member = r"member [0-9a-f]+ \(\w+\)"
    started = rf"raising alarm NOSPACE for {member}: the volume of /data/member/wal"
    assert re.match(started, raised)
    assert re.search(r"has 0\.0 MiB free, and \d\.\d MiB are needed", raised)
    assert "Free space on that volume" in raised
    assert re.match(rf"alarm NOSPACE is active for {member} and writes are rejected", active)
    assert any(re.fullmatch(rf"term 1: leader is {member}", line) for line in lines(caplog, 20))


def test_volume_too_small_for_the_quota_is_logged_at_startup(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def restart(cluster: Cluster) -> None:
        host = cluster[0]
        for room, warns in ((200 * MIB, True), (300 * MIB, False)):
            await host.stop()
            caplog.clear()
            host.disk.capacity_bytes = room
            await host.start()
            warned = [line for line in lines(caplog, logging.WARNING) if "--quota-backend" in line]
            assert len(warned) == warns
            if warns:
                assert "has room for 200.0 MiB" in warned[0]
                assert "(100.0 MiB) needs 264.0 MiB" in warned[0]
                assert "a quota of at most 68 MiB" in warned[0]

    with caplog.at_level(logging.INFO, "kvstore"):
        run_scenario(restart, 1, size=1, quota_backend_bytes=100 * MIB)


def test_single_member_can_validate_a_downgrade_right_after_startup() -> None:
    async def ask(cluster: Cluster) -> None:
        request = DowngradeRequest(DowngradeAction.VALIDATE, "3.6")
        response = await cluster[0].call("downgrade", request)
        assert response.version == "3.7"

    run_scenario(ask, 1, size=1)
