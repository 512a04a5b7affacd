"""Automatic compaction: the retention rules alone and in a cluster."""

import asyncio

import pytest

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.setting import Retention
from kvstore.member.node.maintenance.auto_compaction import (
    REVISION_INTERVAL_SECONDS,
    PeriodicRule,
    RevisionRule,
    Rule,
    new_rule,
)
from kvstore.store.mvcc.store import Store
from kvstore.types import AlarmAction, AlarmRequest, AlarmType, CompactionRequest
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

HOUR = 3600.0


def compactions(rule: Rule, seconds: float, step: float) -> list[tuple[float, float]]:
    """Return the time and age of each due compaction, with one revision per second."""
    results = []
    now = 0.0
    while now <= seconds:
        revision = rule.due(now, 1 + int(now))
        if revision is not None:
            results.append((now, now + 1 - revision))
        now += step
    return results


def test_short_period_compacts_ten_times_per_period():
    results = compactions(PeriodicRule(600.0, 0.0), 1200, 1)
    assert results == [(when, 600) for when in range(600, 1201, 60)]


def test_long_period_compacts_every_six_minutes():
    results = compactions(PeriodicRule(25 * HOUR, 0.0), 27 * HOUR, 360)
    assert results == [(when, 25 * HOUR) for when in range(90_000, 97_201, 360)]


@pytest.mark.parametrize("seconds", [0.7, 2.0, 3599.9, 3600.1, 1.1 * HOUR, 7777.7])
def test_full_period_is_always_retained(seconds: float) -> None:
    step = seconds / 100
    results = compactions(PeriodicRule(seconds, 0.0), 3 * seconds, step)
    assert results
    # Revisions are integers.
    assert min(age for _, age in results) >= seconds - 1
    assert min(when for when, _ in results) <= 1.2 * seconds


def test_revision_stays_due_after_a_pause_longer_than_the_period() -> None:
    rule = PeriodicRule(HOUR, 0.0)
    assert rule.due(0.0, 7) is None
    assert rule.due(5 * HOUR, 8) == 7
    assert rule.due(5.1 * HOUR, 9) == 7
    assert rule.due(6 * HOUR, 9) == 8


def test_revision_rule_retains_the_configured_count():
    assert compactions(RevisionRule(100, 0.0), 110, 1) == [(100, 100), (110, 100)]
    assert compactions(RevisionRule(5000, 0.0), 1000, 10) == []


@pytest.mark.parametrize(
    ("mode", "text", "retention"),
    [
        ("periodic", "0", Retention()),
        ("periodic", "72", Retention(seconds=72 * HOUR)),
        ("periodic", "1.5h", Retention(seconds=1.5 * HOUR)),
        ("periodic", "1h30m", Retention(seconds=1.5 * HOUR)),
        ("periodic", "500ms", Retention(seconds=0.5)),
        ("revision", "0", Retention()),
        ("revision", "1000", Retention(revisions=1000)),
    ],
)
def test_retention_uses_etcd_syntax(mode: str, text: str, retention: Retention) -> None:
    config = ServerConfig(auto_compaction_mode=mode, auto_compaction_retention=text)
    assert config.retention == retention
    assert (new_rule(retention, 0.0) is None) == (text == "0")


@pytest.mark.parametrize(
    ("mode", "text"),
    [
        ("periodic", ""),
        ("periodic", "-1"),
        ("periodic", "-1h"),
        ("periodic", "3w"),
        ("periodic", "9999999999"),
        ("revision", "10m"),
        ("revision", "-5"),
        ("revision", "9" * 30),
        ("hourly", "1"),
    ],
)
def test_invalid_retention_names_its_flag(mode: str, text: str) -> None:
    with pytest.raises(ConfigError, match="--auto-compaction-"):
        ServerConfig(auto_compaction_mode=mode, auto_compaction_retention=text)


def compacted(cluster: Cluster) -> list[int]:
    return [host.machine.store.compacted_revision for host in cluster.up]


@scenario(1, 2, auto_compaction_retention="10s")
async def test_periodic_compaction_continues_after_a_leader_change(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    for number in range(20):
        await leader.put(b"k", b"%d" % number)
    written = leader.machine.store.revision
    await asyncio.sleep(8.0)
    assert max(compacted(cluster)) < written
    leader.crash()
    new = await cluster.wait_leader(other_than=leader)
    # The new leader has its own samples, so it does not wait for another period.
    await cluster.wait(lambda: compacted(cluster) == [written, written], seconds_max=5.0)
    assert new.node.maintenance.auto_compaction.compactions_total >= 1
    for number in range(20):
        await new.put(b"k", b"%d" % number)
    await cluster.wait(lambda: compacted(cluster) == [written + 20] * 2, seconds_max=30.0)
    assert new.node.maintenance.auto_compaction.failures_total == 0
    await leader.start()
    await cluster.wait_equal()


@scenario(1, auto_compaction_mode="revision", auto_compaction_retention="5")
async def test_revision_compaction_retains_the_configured_count(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    for number in range(20):
        await leader.put(b"k", b"%d" % number)
    await asyncio.sleep(REVISION_INTERVAL_SECONDS + 1.0)
    await cluster.wait(lambda: compacted(cluster) == [16, 16, 16])
    assert (await leader.range(b"k", revision=16)).kvs
    assert leader.node.maintenance.auto_compaction.compactions_total == 1


@scenario(1, auto_compaction_retention="2s")
async def test_compacted_revisions_are_not_compacted_again(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    await leader.call("compact", CompactionRequest(leader.machine.store.revision))
    await asyncio.sleep(6.0)
    auto = leader.node.maintenance.auto_compaction
    assert (auto.compactions_total, auto.failures_total) == (0, 0)


@scenario(1, auto_compaction_retention="2s")
async def test_failed_compaction_is_retried(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    written = leader.machine.store.revision
    await leader.call("alarm", AlarmRequest(AlarmAction.ACTIVATE, 7, AlarmType.CORRUPT))
    auto = leader.node.maintenance.auto_compaction
    await cluster.wait(lambda: auto.failures_total > 0)
    assert max(compacted(cluster)) < written
    await leader.call("alarm", AlarmRequest(AlarmAction.DEACTIVATE, 7, AlarmType.CORRUPT))
    # With no further writes, the same revision is due again.
    await cluster.wait(lambda: compacted(cluster) == [written] * 3)


@scenario(1, auto_compaction_retention="30s")
async def test_restart_does_not_extend_the_retention(cluster: Cluster) -> None:
    written: dict[int, float] = {}
    loop = asyncio.get_running_loop()
    for second in range(70):
        if second == 40:
            for host in cluster.hosts:
                host.crash()
            await asyncio.gather(*(host.start() for host in cluster.hosts))
        leader = await cluster.wait_leader()
        await leader.put(b"k", b"v")
        written[leader.machine.store.revision] = loop.time()
        await asyncio.sleep(1.0)
        if second > 40:
            # A revision is history from the time of the next one.
            oldest = leader.machine.store.oldest_revision
            assert loop.time() - written[oldest] >= 30
            assert loop.time() - written[oldest + 1] <= 45


def store_written_at(*hours: float) -> Store:
    """Return a store whose revisions 2, 3, … were written at these times."""
    store = Store()
    for hour in hours:
        store.time = int((1000 + hour) * HOUR * 1000)
        store.put(b"k", b"v", 0)
        store.publish()
    return store


def test_gap_between_timestamps_counts_only_once_the_clocks_are_trusted() -> None:
    store, rule = store_written_at(0, 0.1, 0.2, 100), PeriodicRule(24 * HOUR, 0.0)
    assert rule.due_in(0.0, store, lambda: 1000 * HOUR) is None
    assert rule.due_in(HOUR, store, lambda: 1101 * HOUR) == 4


def test_wall_clock_is_ignored_after_the_first_period() -> None:
    store, rule = store_written_at(0), PeriodicRule(HOUR, 0.0)
    assert rule.due_in(0.0, store, lambda: 0) is None
    store = store_written_at(0, 1)
    assert rule.due_in(1.01 * HOUR, store, lambda: 9000 * HOUR) == 2
