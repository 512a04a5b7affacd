"""Waiting for futures without a reference cycle."""

import asyncio
import gc
import weakref
from pathlib import Path

import kvstore
from kvstore.waiting import wait_done


async def test_task_canceled_while_it_waits_is_freed_without_a_collection() -> None:
    awaited = asyncio.get_running_loop().create_future()
    task = asyncio.create_task(wait_done([awaited]))
    await asyncio.sleep(0)
    gc.disable()
    try:
        task.cancel()
        await asyncio.sleep(0)
        assert task.cancelled()
        assert not awaited.done()
        reference = weakref.ref(task)
        del task
        assert reference() is None
    finally:
        gc.enable()


async def test_wait_ends_with_the_first_future_or_the_time_limit() -> None:
    done, pending = asyncio.Future[None](), asyncio.Future[None]()
    done.set_result(None)
    both = [done, pending]
    assert await wait_done(both, return_when=asyncio.FIRST_COMPLETED) == ({done}, {pending})
    assert await wait_done(both, seconds=0) == ({done}, {pending})


def test_only_wait_done_calls_asyncio_wait() -> None:
    package = Path(kvstore.__file__).parent
    callers = [path for path in package.rglob("*.py") if b"asyncio.wait(" in path.read_bytes()]
    assert callers == [package / "waiting.py"]
