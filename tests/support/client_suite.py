"""Scenarios that both stores must pass against any server."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

import pytest

from kvstore import op
from kvstore.client import ConflictError, KvError, NotAcquiredError, NoTaskError, Resynced
from kvstore.client.transport.json_codec import encode
from kvstore.types import CompactionRequest
from tests.support.async_adapter import bare

COUNT = 40
SOON: Final = 20.0
"""The time within which a client with the TTL ``SHORT`` is certain to be detected as dead."""
SHORT: Final = 2
LONG: Final = 3600

Die = Callable[[Any], Awaitable[None]]
"""Simulates the death of the process that runs a block."""


async def stop(block: Any) -> None:
    """Stop renewing a block's lease, as if its process had been killed."""
    bare(block)._stop_keeping()


async def fail_in(block: Any) -> None:
    """Enter a block and raise inside it."""
    with pytest.raises(ZeroDivisionError):
        async with block:
            raise ZeroDivisionError


async def assert_times_out(
    block: Any, message: str, error: type[KvError] = NotAcquiredError
) -> None:
    """Check that entering a block times out with this message."""
    with pytest.raises(error, match=message):
        async with block:
            pytest.fail("it began")


async def write_until_done(db: Any, key: str, value: str) -> Any:
    """Retry a write with an unknown outcome, which is safe because the value is the same."""
    while True:
        try:
            return await db.put(key, value)
        except KvError:
            await asyncio.sleep(0.05)


async def count(db: Any, name: str, kill: asyncio.Event) -> None:
    """Write a sequence and watch each number arrive once, in order, while the leader is killed."""
    async with db.mirror(f"{name}/") as mirror, db.watch(f"{name}/") as changes:

        async def write() -> None:
            for number in range(COUNT):
                if number == COUNT // 3:
                    kill.set()
                await write_until_done(db, f"{name}/{number:02}", str(number))

        writing = asyncio.create_task(write())
        seen: dict[int, str] = {}
        async for change in changes:
            assert change.revision > max(seen, default=0)
            seen[change.revision] = change.item.text
            if change.item.text == str(COUNT - 1):
                break
        await writing
        items = {item.key: item async for item in db.items(f"{name}/")}
        for _ in range(500):
            if dict(bare(mirror)) == items:
                break
            await asyncio.sleep(0.01)
        assert dict(bare(mirror)) == items
    assert sorted(set(seen.values())) == sorted(map(str, range(COUNT)))
    assert [item.text async for item in db.items(f"{name}/")] == list(map(str, range(COUNT)))
    assert await db.delete_prefix(f"{name}/") == COUNT


async def run_transactions(db: Any, name: str, _: Die) -> None:
    """Check transaction conditions against a real server."""
    a, b = f"{name}/a", f"{name}/b"
    revision = await db.put(a, "1")
    holds = [op.at_revision(a, revision), op.has_value(a, "1"), op.exists(a), op.missing(b)]
    unchanged = op.unchanged(f"{name}/", revision)
    assert await db.txn(when=[*holds, unchanged], then=[op.put(b, "2"), op.delete(a)])
    for condition in [*holds, unchanged]:
        outcome = await db.txn(when=[condition], otherwise=[op.get(a), op.get(b)])
        assert not outcome, condition
        assert [item and item.text for item in outcome.items] == [None, "2"]


ODD_KEYS: Final = [b"\0", b"\n", b" ", b"%2F", b"/", b"x" * 1000, "é\U0001f600".encode(), b"\xff"]


async def read_and_write(db: Any, name: str, die: Die) -> None:
    """Check conditional writes, historical reads, unusual keys and leased keys."""
    a, b = f"{name}/a", f"{name}/b"
    first = await db.put(a, "1")
    assert await db.put(a, "2", if_revision=first) > first
    with pytest.raises(ConflictError) as caught:
        await db.put(a, "3", if_revision=first)
    assert caught.value.item == await db.get(a)
    assert (await db.get(a, revision=first)).text == "1"
    with pytest.raises(ConflictError):
        await db.delete(a, if_revision=0)
    assert [await db.delete(a), await db.delete(a)] == [True, False]

    keys = [f"{name}/odd/".encode() + key for key in ODD_KEYS]
    for key in keys:
        await db.put(key, key)
        assert (await db.get(key)).value == key
    found = [item async for item in db.items(f"{name}/odd/")]
    assert [item.key_bytes for item in found] == [item.value for item in found] == sorted(keys)
    assert await db.delete_prefix(f"{name}/odd/") == len(keys)

    lease = await db.lease(SHORT).__aenter__()
    await db.put(b, "here", lease=bare(lease))
    async with db.watch_key(b) as changes:
        await die(lease)
        assert (await anext(changes)).item is None


async def miss_changes(db: Any, name: str, _: Die) -> None:
    """Check that a compacted watch raises or resynchronizes."""
    key = f"{name}/a"
    first, _, last = [await db.put(key, text) for text in "123"]
    body = encode(CompactionRequest(revision=last))
    await bare(db)._transport.request("/v3/kv/compaction", body, safe=True)
    with pytest.raises(KvError, match="compacted"):
        async with db.watch(f"{name}/", after=first - 1) as changes:
            await anext(changes)
    async with db.watch(f"{name}/", after=first - 1, resync=True) as changes:
        found = await anext(changes)
        assert isinstance(found, Resynced)
        assert [item.text for item in found.items] == ["3"]
        await db.put(key, "4")
        assert (await anext(changes)).item.text == "4"


async def use_locks(db: Any, name: str, die: Die) -> None:
    """Check that a lock has one exclusive or several shared holders, and is released on exit."""
    inside = 0
    fences: list[int] = []

    async def work() -> None:
        nonlocal inside
        async with db.lock(name) as lock:
            inside += 1
            assert inside == 1
            fences.append(lock.fence)
            assert await db.txn(when=[lock.held()], then=[op.put(f"{name}-result", "")])
            inside -= 1

    await asyncio.gather(*[work() for _ in range(4)])
    await fail_in(db.lock(name, timeout=SOON))
    for shared in (False, True):
        holder = db.lock(name, shared=shared, ttl=SHORT, timeout=SOON)
        async with db.lock(name, shared=shared, timeout=SOON):
            if not shared:
                await assert_times_out(db.lock(name, shared=True, timeout=0), "is held by")
        await holder.__aenter__()
        await assert_times_out(db.lock(name, timeout=0), "is held by")
        await die(holder)
        async with db.lock(name, timeout=SOON) as lock:
            fences += [holder.fence, lock.fence]
    assert fences == sorted(set(fences))


async def lead(db: Any, name: str, die: Die) -> None:
    """Check that the leader publishes a value, and another candidate takes over when it dies."""
    leader = await db.elect(name, "first", ttl=SHORT).__aenter__()
    assert (await db.leader(name)).text == "first"
    await leader.proclaim("still the first")
    assert (await db.leader(name)).text == "still the first"
    await die(leader)
    async with db.elect(name, "second", timeout=SOON):
        assert (await db.leader(name)).text == "second"
    assert await db.leader(name) is None


async def wait_at_a_barrier(db: Any, name: str, die: Die) -> None:
    """Check that waiters block until the last holder exits or dies."""
    await db.wait_barrier(name)
    async with db.barrier(name):
        async with db.barrier(name):
            pass
        with pytest.raises(NotAcquiredError, match=r"the barrier .* is still held by"):
            await db.wait_barrier(name, timeout=0)
        waiting = asyncio.ensure_future(db.wait_barrier(name))
    await waiting
    holder = await db.barrier(name, ttl=SHORT).__aenter__()
    await die(holder)
    await db.wait_barrier(name, timeout=SOON)


async def begin_and_end_together(db: Any, name: str, die: Die) -> None:
    """Check that the participants of a double barrier enter and leave together."""
    steps: list[str] = []

    async def work() -> None:
        for _ in range(2):
            async with db.double_barrier(name, 3, ttl=LONG):
                steps.append("in")
            steps.append("out")

    await asyncio.gather(*[work() for _ in range(3)])
    assert steps == (["in"] * 3 + ["out"] * 3) * 2
    await assert_times_out(db.double_barrier(name, 2, timeout=0), "1 of 2 participants reached")
    other = db.double_barrier(name, 2, ttl=LONG)
    entering = asyncio.create_task(other.__aenter__())
    async with db.double_barrier(name, 2, ttl=LONG):
        await entering
        async with db.watch_key(bare(other)._key) as changes:
            leaving = asyncio.create_task(other.__aexit__(None, None, None))
            assert (await anext(changes)).item is None
        await db.get(name)
        assert not leaving.done()
    await leaving
    other = db.double_barrier(name, 2, ttl=SHORT)
    entering = asyncio.create_task(other.__aenter__())
    async with db.double_barrier(name, 2, ttl=LONG):
        await entering
        await die(other)


async def share_work(db: Any, name: str, die: Die) -> None:
    """Check that each task runs on one worker, in order, and on another if that one dies."""
    await db.push(name, "1")
    await db.push(name, "2")
    holder = await db.take(name, ttl=SHORT).__aenter__()
    assert holder.text == "1"
    await fail_in(db.take(name, ttl=LONG))
    async with db.take(name, ttl=LONG) as task:
        assert task.text == "2"
        await die(holder)
    async with db.take(name, timeout=SOON) as task:
        assert task.text == "1"
    await assert_times_out(db.take(name, timeout=0), "no task available", NoTaskError)


async def do_once(db: Any, name: str, die: Die) -> None:
    """Check that work runs once, even if the first client to start it dies."""
    done: list[int] = []

    async def work(lock: Any) -> None:
        done.append(lock.fence)

    holder = await db.lock(name, ttl=SHORT).__aenter__()
    await die(holder)
    assert [await db.once(name, work), await db.once(name, work)] == [True, False]
    assert len(done) == 1


async def add_up(db: Any, name: str, _: Die) -> None:
    """Check that concurrent additions are not lost."""

    async def add() -> None:
        for _ in range(5):
            await db.add(name, 2)

    await asyncio.gather(*[add() for _ in range(3)])
    assert await db.add(name, -30) == 0


async def register_instances(db: Any, name: str, die: Die) -> None:
    """Check that an instance is registered until its block exits or its process dies."""
    service = name.replace("/", "-")
    async with db.register(service, "b:1", zone="x"):
        holder = await db.register(service, "a:1", ttl=SHORT).__aenter__()
        found = await db.instances(service)
        assert [(each.address, each.zone) for each in found] == [("a:1", ""), ("b:1", "x")]
    async with db.watch(f"services/{service}/") as changes:
        await die(holder)
        assert (await anext(changes)).item is None
    assert await db.instances(service) == []


PARTS: Final = [
    read_and_write, run_transactions, miss_changes, use_locks, lead, wait_at_a_barrier,
    begin_and_end_together, share_work, do_once, add_up, register_instances,
]  # fmt: skip
