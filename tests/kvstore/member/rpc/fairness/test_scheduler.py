"""Fair scheduling on a running cluster."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.client import op
from kvstore.errors import ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.fairness.clients import LISTS, WRITES
from kvstore.member.rpc.fairness.costs import SCAN_SECONDS
from kvstore.member.rpc.fairness.fair_queue import HELD_BYTES_MAX
from kvstore.member.rpc.fairness.interceptor import LIST_KEYS_MIN
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

HEAVY, LIGHT = CallContext(address="10.0.0.1"), CallContext(address="10.0.0.2")
BURST = 100
VALUE = bytes(8192)


def flood(host: Host, caller: CallContext = HEAVY) -> list[asyncio.Future[Any]]:
    return [host.begin("put", t.PutRequest(b"heavy", VALUE), caller) for _ in range(BURST)]


def waiting(host: Host) -> int:
    return host.service.lanes[WRITES].waiting


@scenario(1)
async def test_light_write_overtakes_a_burst_that_stays_in_order(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    start = (await host.put(b"light", b"", caller=LIGHT)).header
    burst = flood(host)
    light = (await host.put(b"light", b"", caller=LIGHT)).header
    assert start is not None
    assert light is not None
    assert light.revision - start.revision < BURST // 3
    revisions = [response.header.revision for response in await asyncio.gather(*burst)]
    assert revisions == sorted(revisions)


@scenario(1, size=1)
async def test_lone_client_never_waits(cluster: Cluster) -> None:
    host = cluster[0]
    await host.put(b"light", b"", caller=LIGHT)
    await asyncio.sleep(4)
    await asyncio.gather(*flood(host), *flood(host))
    assert host.service.lanes[WRITES].queued_total == 0


@scenario(1, size=1)
async def test_clients_are_users_and_invented_tokens_gain_nothing(cluster: Cluster) -> None:
    host = cluster[0]
    root = await enable(host)
    callers = [replace(root, address=f"10.0.0.{n}") for n in range(3)]
    callers += [await log_in(host, "root")]
    callers += [CallContext(f"invented.{n}", address="10.0.0.9") for n in range(3)]
    calls = [host.begin("put", t.PutRequest(b"k"), caller) for caller in callers]
    await asyncio.gather(*calls, return_exceptions=True)
    report = await host.call("top", t.TopRequest(), root)
    assert [(each.user, each.writes) for each in report.clients] == [("root", 4), ("", 3)]


@scenario(1)
async def test_writer_on_another_member_limits_a_burst(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    other = (await cluster.followers())[0]
    await add_user(host, "light", (READWRITE, b"light", b""))
    root = await enable(host)
    await other.put(b"k", b"", caller=root)
    await asyncio.sleep(0.2)
    await asyncio.gather(*flood(host, root))
    assert host.service.lanes[WRITES].queued_total == 0
    await other.put(b"light", b"", caller=await log_in(other, "light"))
    await asyncio.sleep(0.2)
    burst = flood(host, root)
    assert waiting(host) > BURST // 2
    await asyncio.gather(*burst)


@scenario(1)
async def test_queued_write_expires_without_effect(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await host.put(b"light", b"", caller=LIGHT)
    burst = flood(host)
    with pytest.raises(KvError) as raised:
        await host.put(b"late", b"", caller=replace(HEAVY, timeout_seconds=0.0002))
    assert raised.value == ErrorKind.DEADLINE_EXCEEDED.error()
    assert not isinstance(raised.value, UnknownOutcomeError)
    await asyncio.gather(*burst)
    assert host.machine.store.get(b"late") is None


@scenario(1)
async def test_keep_alive_and_get_skip_their_clients_queued_writes(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    lease = await host.call("lease_grant", t.LeaseGrantRequest(10), LIGHT)
    burst = [host.begin("put", t.PutRequest(b"large", VALUE * 50), HEAVY) for _ in range(20)]
    await host.call("lease_keep_alive", t.LeaseKeepAliveRequest(lease.ID), HEAVY)
    await host.call("range", t.RangeRequest(b"heavy"), HEAVY)
    assert waiting(host) > 10
    await asyncio.gather(*burst)


@scenario(1)
async def test_shutdown_ends_every_queued_call(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    await host.put(b"light", b"", caller=LIGHT)
    outcomes: list[Any] = []
    for _ in range(BURST):
        host.run(host.service.put, t.PutRequest(b"heavy", VALUE), HEAVY, outcomes.append)
    assert waiting(host)
    await host.stop()
    assert len(outcomes) == BURST


@scenario(1, size=1)
async def test_stalled_reader_blocks_only_its_own_lists(cluster: Cluster) -> None:
    host = cluster[0]
    for start in range(0, LIST_KEYS_MIN, 128):
        puts = [op.put(b"k%d" % n, VALUE) for n in range(start, start + 128)]
        await host.call("txn", t.TxnRequest(success=puts), HEAVY)
    everything = t.RangeRequest(b"\0", b"\0")
    response = await host.call("range", everything, HEAVY)
    lane, releases = host.service.lanes[LISTS], []
    while lane.held_bytes < HELD_BYTES_MAX // 2:
        releases.append(host.run(host.service.sending, HEAVY, response))
    blocked = host.begin("range", everything, HEAVY)
    abandoned = host.begin("range", everything, HEAVY)
    await host.call("range", everything, LIGHT)
    abandoned.cancel()
    await host.call("range", t.RangeRequest(b"k1"), HEAVY)
    await asyncio.sleep(10)
    assert not blocked.done()
    assert lane.waiting == 1
    for release in releases:
        host.run(release)
    assert (await blocked).count == LIST_KEYS_MIN
    assert lane.held_bytes == 0


@scenario(1)
async def test_scan_is_charged_for_keys_that_it_does_not_return(cluster: Cluster) -> None:
    host, keys = await cluster.wait_leader(), 4 * LIST_KEYS_MIN
    for start in range(0, keys, 128):
        puts = [op.put(b"k%d" % n, b"") for n in range(start, start + 128)]
        await host.call("txn", t.TxnRequest(success=puts), LIGHT)
    first = t.RangeRequest(b"k", b"l", limit=1)
    newest = replace(first, sort_order=t.SortOrder.DESCEND, sort_target=t.SortTarget.MOD)
    changed = replace(first, min_mod_revision=1 << 40)
    calls: dict[str, tuple[str, t.Record]] = {
        "first": ("range", first),
        "sorted": ("range", newest),
        "filtered": ("range", changed),
        "in a txn": ("txn", t.TxnRequest(success=[t.RequestOp(request_range=changed)])),
        "compared": ("txn", t.TxnRequest([t.Compare(key=b"k", range_end=b"l")])),
    }
    lane = host.service.lanes[LISTS]
    for name, (method, request) in calls.items():
        before, caller = lane.queued_total, CallContext(address=name)
        await asyncio.gather(*[host.begin(method, request, caller) for _ in range(10)])
        assert (lane.queued_total > before) == (name != "first"), name
    report = await host.call("top", t.TopRequest())
    scan_us = 10 * keys * SCAN_SECONDS * 1e6
    heavy = {each.address for each in report.clients if each.reads and each.cost_us >= scan_us}
    assert heavy == calls.keys() - {"first"}


@scenario(1, size=1)
async def test_writes_leave_the_window_during_validation(cluster: Cluster) -> None:
    host = cluster[0]
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"text/", "{}")), HEAVY)
    await host.put(b"light", b"", caller=LIGHT)
    resume = host.disk.hang("validation")
    large = b"x" * 500_000
    slow = [
        host.begin("put", t.PutRequest(b"text/a", large), HEAVY),
        host.begin("txn", t.TxnRequest(success=[op.put(b"text/b", large)]), HEAVY),
        *(host.begin("put", t.PutRequest(b"text/c", large[:8192]), HEAVY) for _ in range(BURST)),
    ]
    await asyncio.gather(*flood(host))
    assert not any(each.done() for each in slow)

    # Once they are valid, they take turns again.
    queued = host.service.lanes[WRITES].queued_total
    resume()
    await asyncio.gather(*slow)
    assert host.service.lanes[WRITES].queued_total > queued


@scenario(1, size=1)
async def test_failed_validation_keeps_the_window_intact(cluster: Cluster) -> None:
    host = cluster[0]
    policy = t.Policy(b"number", '{"type": "integer"}')
    await host.call("policy_set", t.PolicySetRequest(policy), HEAVY)
    await host.put(b"light", b"", caller=LIGHT)
    with pytest.raises(KvError, match="is not an integer"):
        await host.put(b"number", b"x" * 500_000, caller=HEAVY)
    resume = host.disk.hang("validation")
    with pytest.raises(KvError, match="deadline exceeded"):
        await host.put(b"number", b"x" * 500_000, caller=replace(HEAVY, timeout_seconds=0.1))
    resume()
    burst = flood(host)
    assert BURST // 2 < waiting(host) < BURST
    await asyncio.gather(*burst)


@scenario(1)
async def test_queued_write_of_a_departed_caller_has_no_effect(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await host.put(b"light", b"", caller=LIGHT)
    burst = flood(host)
    host.begin("put", t.PutRequest(b"departed"), HEAVY).cancel()
    await asyncio.gather(*burst, host.put(b"after", b"", caller=HEAVY))
    assert host.machine.store.get(b"departed") is None


@scenario(1)
async def test_call_that_cannot_start_in_time_is_rejected_on_arrival(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await host.put(b"light", b"", caller=LIGHT)
    began = cluster.loop.now
    burst = [call for _ in range(10) for call in flood(host)]
    await burst[len(burst) // 2]
    half_seconds = cluster.loop.now - began
    hasty = host.begin(
        "put", t.PutRequest(b"hasty"), replace(HEAVY, timeout_seconds=half_seconds / 2)
    )
    unhurried = replace(HEAVY, timeout_seconds=half_seconds * 3)

    assert hasty.exception() == ErrorKind.TOO_MANY_REQUESTS.error()
    await asyncio.gather(*burst, host.put(b"unhurried", b"", caller=unhurried))
    assert host.machine.store.get(b"hasty") is None
