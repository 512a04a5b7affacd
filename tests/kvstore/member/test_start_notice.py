"""A member's start ends for systemd, with or without a leader."""

import asyncio

import pytest

from kvstore.member import start_notice
from kvstore.member.start_notice import StartNotice
from tests.support.virtual_loop import VirtualLoop, run_virtual

WAITING = "STATUS=not serving yet: waiting for a leader"


@pytest.mark.parametrize(
    ("leader_after", "expected"),
    [
        (19, [(19, "READY=1")]),
        (300, [(20, "READY=1"), (20, WAITING), (300, "STATUS=")]),
    ],
)
def test_ready_is_sent_once_by_the_deadline(leader_after, expected, monkeypatch) -> None:
    sent: list[tuple[int, str]] = []

    async def work(loop: VirtualLoop) -> None:
        began = loop.time()
        monkeypatch.setattr(
            start_notice, "notify", lambda state: sent.append((round(loop.time() - began), state))
        )
        notice = StartNotice(loop)
        await asyncio.sleep(leader_after)
        notice.on_ready()
        await asyncio.sleep(60)

    run_virtual(work, 600.0)
    assert sent == expected
