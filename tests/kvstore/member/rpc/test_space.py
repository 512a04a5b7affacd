"""The space report is exact for any layout of keys, and includes history."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.member.rpc import space
from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


def store_with(writes):
    store = Store()
    for key, size in writes:
        if size is None:
            store.delete(key.encode())
        else:
            store.put(key.encode(), bytes(size), 0)
        if store.dirty:
            store.publish()
    return store


def measured(meter):
    budget = CountedBudget(3)
    return finish(meter.measure(budget), budget)


def rows_of(store):
    return measured(space.SpaceMeter(lambda: store, float))[0]


@given(st.lists(st.tuples(st.text("ab/:", min_size=1, max_size=4), st.none() | st.integers(0, 9))))
def test_each_row_is_the_sum_of_its_versions(writes):
    store = store_with(writes)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(space, "_BATCH", 2)
        rows = rows_of(store)
    assert rows[0].bytes == store.size_bytes
    assert rows == sorted(rows, key=lambda row: -row.bytes)
    versions, _ = store.log_slice(0, len(writes))
    for row in rows:
        matches = bytes.__eq__ if row.is_key else bytes.startswith
        own = [each for each in versions if matches(each.key, row.prefix)]
        sizes = {each: len(each.key + each.value) + VERSION_OVERHEAD_BYTES for each in own}
        live = [sizes[each] for each in own if store.get(each.key) == each]
        assert (row.keys, row.bytes) == (len(live), sum(sizes.values()))
        assert row.history_bytes == row.bytes - sum(live)


@pytest.mark.parametrize(
    ("pattern", "largest"),
    [
        ("jobs/{}/state", b"jobs/"),
        ("/a/b/c/d/e/{}", b"/a/b/c/d/e/"),
        ("session:{}", b"session:"),
        ("rewritten", b"rewritten"),
        pytest.param("k" * 600, b"k" * space.NAME_BYTES_MAX, id="long"),
    ],
)
def test_many_small_versions_outrank_one_large_key(pattern, largest):
    writes = [(pattern.format(number), 100) for number in range(2 * space.ROWS_MAX)]
    rows = rows_of(store_with([*writes, ("config/shop/logo", 20_000)]))
    assert [row.prefix for row in rows[:3]] == [b"", largest, b"config/shop/logo"]
    assert len(rows) <= space.ROWS_MAX + 1


def test_long_scan_continues_across_calls_and_is_reused_until_a_compaction(monkeypatch):
    monkeypatch.setattr(space, "CALL_SECONDS", 0)
    monkeypatch.setattr(space, "CHEAP_VERSIONS_MAX", 99)
    store, now = store_with([("key", 1)] * 100), 0.0
    meter = space.SpaceMeter(lambda: store, lambda: now)
    assert measured(meter) == ([], 0)
    now = space.ABANDONED_SECONDS
    assert measured(meter) == ([], 0)
    rows, _ = measured(meter)
    assert rows[0].bytes == store.size_bytes
    now += 0.005
    assert measured(meter) == (rows, pytest.approx(0.005))
    store.compact(store.revision)
    budget = CountedBudget(100)
    finish(store.sweep(budget), budget)
    assert measured(meter)[0][0].history_bytes == 0


@scenario(1, size=1)
async def test_deleted_key_that_a_policy_retains_is_listed(cluster: Cluster) -> None:
    host = cluster[0]
    rest = RestClient(host)
    await rest("PUT", "/v1/policies/kept/", b'{"keep_versions": 5}')
    for key in ("kept/a", "other/a"):
        await rest("PUT", f"/v1/kv/{key}", bytes(10_000))
        await rest("DELETE", f"/v1/kv/{key}")
    await host.put(b"live", b"")
    await host.call("compact", t.CompactionRequest(host.machine.store.revision))
    await asyncio.sleep(1)
    total, kept, live = (await rest("GET", "/v1/top?space")).json["space"]
    assert (kept["prefix"], kept["keys"], live["prefix"]) == ("kept/a", 0, "live")
    assert total["history_bytes"] == kept["bytes"] > 10_000
