"""The types that mypy infers for client code. ``make types`` checks this file."""

from typing import Any, assert_type

import msgspec

from kvstore import aconnect, connect
from kvstore.client import (
    AsyncStore,
    Change,
    DoubleBarrier,
    Instance,
    Item,
    Resynced,
    Store,
    TxnResult,
    op,
)


class Settings(msgspec.Struct):
    port: int


def check_sync_types(db: Store) -> None:
    item = db.get("a")
    assert_type(item, Item | None)
    assert item is not None
    assert_type(item.json(), Any)
    assert_type(item.json(Settings), Settings)
    item.json(Settings | None)
    assert_type(db.put("a", b"1"), int)
    assert_type(db.delete("a"), bool)
    assert_type(list(db.items("a")), list[Item])
    assert_type(next(db.watch("a")), Change)
    assert_type(next(db.watch("a", resync=True)), Change | Resynced)
    assert_type(db.mirror("a")["a"], Item)
    assert_type(db.txn(when=[op.missing("a")], then=[op.put("a", "1")]), TxnResult)
    assert_type(db.instances("web"), list[Instance])
    with db.lock("a") as lock, db.take("q") as task:
        assert_type(lock.fence, int)
        assert_type(task.text, str)
    with db.double_barrier("b", 2) as barrier:
        assert_type(barrier, DoubleBarrier)


async def check_async_types(db: AsyncStore) -> None:
    assert_type(await db.get("a"), Item | None)
    assert_type([item async for item in db.items("a")], list[Item])
    async for change in db.watch("a", resync=True):
        assert_type(change, Change | Resynced)
    async with db.mirror("a") as mirror, db.lock("a") as lock:
        assert_type(mirror["a"], Item)
        assert_type(lock.lost, bool)


def test_connect_and_aconnect_return_these_types() -> None:
    assert_type(connect(), Store)
    assert_type(aconnect(), AsyncStore)
