"""The safety net for reference cycles."""

import gc
import itertools
import weakref
from collections import OrderedDict
from collections.abc import Callable, Iterator

import pytest

from kvstore.shared.runtime.gc_tuning import (
    BURST_OBJECTS_MAX,
    BURST_SECONDS,
    DATA_ITEMS_MIN,
    PAUSE_PER_REHEARSAL,
    SKIPS_MAX,
    YOUNG_OBJECTS_MAX,
    BurstThreshold,
    CycleCollector,
)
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


def collector_for(pause_seconds_max: float, slice_seconds: float = 0.0) -> CycleCollector:
    """Return a collector on a machine that takes this long for each slice of the rehearsal."""
    return CycleCollector(pause_seconds_max, itertools.count(0.0, slice_seconds).__next__)


def old_cycle() -> weakref.ref[Connection]:
    connection = Connection()
    gc.collect(1)
    return weakref.ref(connection)


async def test_old_cycles_are_freed_and_counted() -> None:
    collector, old = collector_for(1.0), old_cycle()
    await collector.collect()
    assert (old(), collector.skipped_total) == (None, 0)
    assert collector.freed_total >= 1


async def test_young_cycles_are_not_counted() -> None:
    collector = collector_for(1.0)
    for _ in range(1000):
        Connection()
    await collector.collect()
    assert collector.freed_total < 1000


async def test_collection_that_could_take_too_long_is_skipped() -> None:
    collector, old = collector_for(0.01), old_cycle()
    alive = [Connection() for _ in range(30_000)]
    await collector.collect()
    assert (collector.skipped_total, collector.freed_total) == (1, 0)
    assert old() is not None
    assert gc.is_tracked(alive)


async def test_garbage_that_exceeds_the_limit_is_freed_eventually() -> None:
    collector = collector_for(0.001)
    for day in (1, 2):
        garbage = [Connection() for _ in range(3000)]
        gc.collect(1)
        del garbage
        for _ in range(SKIPS_MAX + 1):
            await collector.collect()
        assert collector.skipped_total == day * SKIPS_MAX
        assert collector.freed_total >= day * 3000


async def test_overdue_collection_waits_until_a_pause_is_harmless() -> None:
    is_harmless = False

    async def prepare_pause() -> bool:
        return is_harmless

    collector, old = CycleCollector(0.0, prepare_pause=prepare_pause), old_cycle()
    for _ in range(SKIPS_MAX + 2):
        await collector.collect()
    assert old() is not None
    is_harmless = True
    await collector.collect()
    assert old() is None


@pytest.mark.parametrize(("fraction", "skipped"), [(0.9, 0), (1.1, 1)])
async def test_collection_is_skipped_on_a_slow_machine(fraction: float, skipped: int) -> None:
    collector = collector_for(0.25, fraction * 0.25 / PAUSE_PER_REHEARSAL)
    await collector.collect()
    assert collector.skipped_total == skipped


@pytest.mark.parametrize("container", [tuple, frozenset, OrderedDict.fromkeys])
async def test_items_of_every_container_count(container: Callable[..., object]) -> None:
    collector = collector_for(0.01)
    # Python does not track an immutable container that holds only numbers.
    large = container([collector, *range(110_000)])
    await collector.collect()
    assert gc.is_tracked(large)
    assert collector.skipped_total == 1


@pytest.mark.long
@pytest.mark.parametrize("keys", [1, 30_000])
async def test_history_does_not_lengthen_the_pause(keys: int) -> None:
    store = Store()
    for number in range(200_000):
        store.put(b"%d" % (number % keys), b"value", 0)
        store.publish()
    # Visiting the versions, or one object per key, would be estimated above this limit.
    collector, old = collector_for(0.01), old_cycle()
    await collector.collect()
    assert (old(), collector.skipped_total) == (None, 0)


async def test_collection_does_not_visit_the_keys_of_a_store_created_after_startup() -> None:
    async def references() -> int:
        await collector_for(60.0).collect()
        return len(gc.get_referents(*gc.get_objects()))

    store = Store()
    before = await references()
    for number in range(20_000):
        store.put(b"config/%d" % number, b"value", 0)
        store.publish()
    assert await references() - before < 2_000


async def test_only_dicts_and_sets_of_data_are_hidden() -> None:
    keys = [b"%d" % number for number in range(DATA_ITEMS_MIN)]
    leases, members = dict.fromkeys(keys, 7), set(keys)
    by_key, by_connection = {key: Connection() for key in keys}, {Connection(): 0 for _ in keys}
    await collector_for(1.0).collect()
    assert not any(map(gc.is_tracked, (leases, members)))
    assert all(map(gc.is_tracked, (by_key, by_connection)))


async def test_hidden_list_keeps_its_items_alive_and_frees_them() -> None:
    data: list[object] = [b"key"] * DATA_ITEMS_MIN
    await collector_for(1.0).collect()
    assert not gc.is_tracked(data)
    data.append(Connection())
    item = weakref.ref(data[-1])
    gc.collect()
    assert item() is not None
    del data
    gc.collect()
    assert item() is None


def test_young_collections_are_postponed_until_a_burst_is_over() -> None:
    before, seen = gc.get_threshold(), []
    threshold = BurstThreshold(iter([False, True, False, False]).__next__)
    try:
        for now in (0, 1, BURST_SECONDS, 1 + BURST_SECONDS):
            threshold.tick(now)
            seen.append(gc.get_threshold())
    finally:
        gc.set_threshold(*before)
    young = (before[0], BURST_OBJECTS_MAX, BURST_OBJECTS_MAX, YOUNG_OBJECTS_MAX)
    assert seen == [(each, *before[1:]) for each in young]
