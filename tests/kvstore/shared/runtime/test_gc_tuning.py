"""The safety net for reference cycles."""

import gc
import weakref
from collections.abc import Iterator

import pytest

from kvstore.shared.runtime.gc_tuning import DATA_ITEMS_MIN, CycleCollector
from kvstore.store.mvcc.store import Store


class Connection:
    def __init__(self) -> None:
        self.owner: object = self


@pytest.fixture(autouse=True)
def empty_heap() -> Iterator[None]:
    """Hide the other tests' objects, and collect only on request."""
    gc.collect()
    gc.freeze()
    gc.disable()
    yield
    gc.enable()


def old_cycle() -> "weakref.ref[Connection]":
    connection = Connection()
    gc.collect(1)
    return weakref.ref(connection)


async def test_old_cycles_are_freed_and_counted() -> None:
    collector, old = CycleCollector(1.0), old_cycle()
    await collector.collect()
    assert (old(), collector.skipped_total) == (None, 0)
    assert collector.freed_total >= 1


async def test_young_cycles_are_not_counted() -> None:
    collector = CycleCollector(1.0)
    for _ in range(1000):
        Connection()
    await collector.collect()
    assert collector.freed_total < 1000


async def test_collection_that_could_take_too_long_is_skipped() -> None:
    collector, old = CycleCollector(0.01), old_cycle()
    alive = [Connection() for _ in range(30_000)]
    await collector.collect()
    assert (collector.skipped_total, collector.freed_total) == (1, 0)
    assert old() is not None
    assert gc.is_tracked(alive)


async def test_history_does_not_lengthen_the_pause() -> None:
    store = Store()
    for _ in range(200_000):
        store.put(b"key", b"value", 0)
        store.publish()
    # Visiting the versions would be estimated at twice this limit.
    collector, old = CycleCollector(0.01), old_cycle()
    await collector.collect()
    assert (old(), collector.skipped_total) == (None, 0)


async def test_hidden_list_keeps_its_items_alive_and_frees_them() -> None:
    data: list[object] = [b"key"] * DATA_ITEMS_MIN
    await CycleCollector(1.0).collect()
    assert not gc.is_tracked(data)
    data.append(Connection())
    item = weakref.ref(data[-1])
    gc.collect()
    assert item() is not None
    del data
    gc.collect()
    assert item() is None
