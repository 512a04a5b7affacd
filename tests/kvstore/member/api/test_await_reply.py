"""Awaitable replies."""

import asyncio

import pytest

from kvstore.errors import Code, KvError
from kvstore.member.api.await_reply import Waiter


async def test_reply_can_arrive_before_or_after_the_wait():
    early, late = Waiter(), Waiter()
    early("now")
    assert await early.wait() == "now"
    asyncio.get_running_loop().call_soon(late, "then")
    assert await late.wait() == "then"


async def test_reply_to_a_canceled_wait_is_dropped():
    waiter = Waiter()

    async def wait():
        await waiter.wait()

    task = asyncio.create_task(wait())
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    waiter("late")


async def test_stored_error_keeps_no_frames_that_reference_its_waiter():
    waiter = Waiter()
    with pytest.raises(KvError) as caught:
        raise KvError(Code.UNAUTHENTICATED, "invalid token")
    waiter(caught.value)
    outcome = await waiter.wait()
    assert (outcome.code, outcome.__traceback__) == (Code.UNAUTHENTICATED, None)
