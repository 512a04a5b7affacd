"""Coroutines that run without a task."""

import asyncio
from contextvars import ContextVar, copy_context

import pytest

from kvstore.errors import ErrorKind
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.eager import EagerRun
from kvstore.member.rpc.context import ANONYMOUS_CALLER

NAME: ContextVar[str] = ContextVar("name", default="")


class Calls:
    """A service method whose replies the test sends."""

    def __init__(self):
        self.replies = []
        self.left = 0

    def method(self, request, caller, reply):
        self.replies.append(reply)
        return self.leave

    def leave(self):
        self.left += 1

    async def call(self):
        return await response_to(self.method, None, ANONYMOUS_CALLER)


def start(work):
    """Return a started run, and the future of its result or exception."""
    ended = asyncio.get_running_loop().create_future()
    run = EagerRun(copy_context(), ended.set_result, ended.set_result)
    run.start(work)
    return run, ended


async def test_replies_resume_each_coroutine_directly_in_its_own_context():
    calls = Calls()

    async def work(name):
        NAME.set(name)
        return await calls.call(), await calls.call(), NAME.get()

    (_, first), (_, second) = start(work("first")), start(work("second"))
    for number in range(4):
        calls.replies[number](number)
    assert (first.result(), second.result()) == ((0, 2, "first"), (1, 3, "second"))
    assert NAME.get() == ""


async def test_error_reply_is_raised():
    calls, error = Calls(), ErrorKind.NO_LEADER.error()
    _, ended = start(calls.call())
    calls.replies[0](error)
    assert (type(ended.result()), vars(ended.result())) == (type(error), vars(error))


async def test_coroutine_can_await_futures_and_tasks_that_make_calls():
    calls = Calls()

    async def work():
        await asyncio.sleep(0)
        await asyncio.to_thread(int)
        return await asyncio.gather(calls.call(), calls.call())

    _, ended = start(work())
    while len(calls.replies) < 2:  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(0)
    calls.replies[1]("b")
    calls.replies[0]("a")
    assert await ended == ["a", "b"]


async def test_cancellation_leaves_the_call_and_drops_its_reply():
    calls = Calls()
    run, ended = start(calls.call())
    run.cancel()
    run.cancel()
    calls.replies[0]("late")
    assert isinstance(ended.result(), asyncio.CancelledError)
    assert calls.left == 1


@pytest.mark.parametrize("wait", ["reply", "future", "turn"])
@pytest.mark.parametrize("is_own", [False, True], ids=["while waiting", "while executing"])
async def test_canceled_coroutine_can_wait_to_clean_up(wait, is_own):
    calls = Calls()
    cleaned: list[bool] = []
    waits = {"reply": calls.call, "future": asyncio.Event().wait, "turn": lambda: asyncio.sleep(0)}

    async def work():
        await calls.call()
        try:
            if is_own:
                run.cancel()
            await waits[wait]()
        finally:
            await asyncio.sleep(0)
            cleaned.append(True)

    run, ended = start(work())
    calls.replies[0]("continue")
    if not is_own:
        run.cancel()
    assert isinstance(await ended, asyncio.CancelledError)
    assert cleaned == [True]
