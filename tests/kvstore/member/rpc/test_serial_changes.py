"""Concurrent changes have a serial order, and harmless ones do not delay each other.

The simulator's profile ``changes`` races every source. These tests fix one interleaving each.
"""

import asyncio
import itertools
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.changes.attempts import DOUBTED_MAX
from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.json.unary import unary_calls
from kvstore.member.api.rest.ttl import NEW_LEASES_MAX
from kvstore.member.rpc import read_set
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.gate import PLAIN_ATTEMPTS_MAX
from kvstore.member.rpc.checks.handlers import CheckHandlers
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.documents.editor import DocumentEditor
from kvstore.member.rpc.documents.host import MemberHost
from kvstore.member.rpc.policy.proposer import PolicyProposer
from kvstore.store.apply.conflicts import ConflictCheck
from kvstore.store.mvcc.footprint import Detail, Footprint
from tests.kvstore.member.api.rest.document_writes import before_commit
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import define, patch, ready
from tests.kvstore.member.rpc.json_client import b64
from tests.kvstore.member.rpc.rollouts.support import planned, start, update
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario
from tests.support.upgrades import run_upgraded

SHOP = "/v1/config?prefix=config/shop/"
PORT_SCHEMA = json.dumps({"additionalProperties": {"type": "integer"}})


def spy(owner: type, name: str) -> Any:
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


def once(host: Host, key: bytes, value: bytes) -> Any:
    """Write a key between the first check of a plan and its commit."""
    pending = [t.PutRequest(key, value)]

    async def interfere() -> None:
        if pending:
            await host.call("put", pending.pop())

    return before_commit(interfere)


@asynccontextmanager
async def busy(host: Host, key: bytes, writers: int = 4) -> AsyncIterator[None]:
    """Keep several writes of a counter in flight."""

    async def count() -> None:
        for number in range(1_000_000):
            await host.put(key, b"%d" % number)

    await host.put(key, b"0")
    tasks = [asyncio.create_task(count()) for _ in range(writers)]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def lagging(cluster: Cluster) -> tuple[RestClient, Host]:
    """Return the leader's client, and a follower that applies each write late."""
    await ready(cluster)
    follower = (await cluster.followers())[0]
    follower.disk_seconds = (0.05, 0.05)
    return RestClient(await cluster.wait_leader()), follower


# --- plain puts -----------------------------------------------------------------------------------


@pytest.mark.parametrize("prefix", ["config/shop/", "app/"])
def test_follower_checks_a_put_against_a_write_that_it_has_not_applied(prefix: str) -> None:
    async def work(cluster: Cluster) -> None:
        leader, follower = await lagging(cluster)
        await patch(leader, prefix, {"debug": True})
        assert follower.machine.store.get(prefix.encode() + b"debug") is None
        response = await RestClient(follower)("PUT", f"/v1/kv/{prefix}debug", b"off")
        assert response.json["kind"] == "wrong_type"

    run_scenario(work, 1)


@scenario(1)
async def test_follower_checks_a_put_against_a_new_definition(cluster: Cluster) -> None:
    _, follower = await lagging(cluster)
    leader = await cluster.wait_leader()
    await leader.put(b"app/port", b"80")
    await define(leader, "app", "app/")
    txn = json.dumps({"then": [{"put": "app/port/http", "value": "1"}]}).encode()
    assert (await RestClient(follower)("POST", "/v1/txn", txn)).json["kind"] == "breaks_reader"


@pytest.mark.parametrize("folder", ["app/", "config/shop/", "config/shop-local/", "defined/"])
def test_burst_of_puts_that_keep_a_type_needs_no_read_and_no_retry(folder: str) -> None:
    async def work(cluster: Cluster) -> None:
        leader = await ready(cluster)
        await define(leader, "defined", "defined/")
        for each in ("config/shop/", folder):
            await leader.put(each.encode() + b"port", b"80")
        await cluster.wait_equal()
        clients = [RestClient(host) for host in cluster.up]
        with spy(Backend, "read") as read, spy(Backend, "propose") as propose:
            puts = (clients[n % 3]("PUT", f"/v1/kv/{folder}port", b"%d" % n) for n in range(60))
            assert {each.status for each in await asyncio.gather(*puts)} == {200}
        assert (read.call_count, propose.call_count) == (0, 60)

    run_scenario(work, 1)


@scenario(1)
async def test_puts_outside_layers_share_entries_and_registrations_are_unguarded(
    cluster: Cluster,
) -> None:
    leader = await ready(cluster)
    client, index = RestClient(leader), leader.machine.applied_index
    await asyncio.gather(*(client("PUT", f"/v1/kv/app/{n}", b"x") for n in range(60)))
    assert leader.machine.applied_index - index < 10
    with spy(read_set.ReadSet, "added_to") as ranges:
        assert (await client("PUT", "/v1/kv/services/web/1", b"10.0.0.7:80")).status == 201
    assert not ranges.called


async def rest_put(host: Host) -> None:
    assert (await RestClient(host)("PUT", "/v1/kv/app/a", b"x")).status == 201


async def python_put(host: Host) -> None:
    call, reply = unary_calls(host.service)["/v3/kv/put"], asyncio.Future[object]()
    body = json.dumps({"key": b64(b"app/a"), "value": b64(b"x")}).encode()
    host.run(call.begin, body, CallContext(is_checked=True), reply.set_result)
    assert isinstance(await reply, t.PutResponse)


@pytest.mark.parametrize("put", [rest_put, python_put])
def test_put_that_keeps_conflicting_goes_to_the_engine(put: Callable[[Host], Any]) -> None:
    run_scenario(partial(keep_conflicting, put), 1, size=1)


async def keep_conflicting(put: Callable[[Host], Any], cluster: Cluster) -> None:
    host, check = await ready(cluster), ConflictCheck.check
    conflicts: list[int] = []

    def conflict(*arguments: Any) -> Any:
        if len(conflicts) < PLAIN_ATTEMPTS_MAX:
            conflicts.append(change.call_count)
            raise ErrorKind.STALE_CHECK.error()
        return check(*arguments)

    with (
        spy(DocumentEditor, "change") as change,
        mock.patch("kvstore.store.apply.state_machine.is_current", return_value=False),
        mock.patch.object(ConflictCheck, "check", conflict),
    ):
        await put(host)
    assert (conflicts, change.call_count) == ([0] * PLAIN_ATTEMPTS_MAX, 1)


@scenario(1)
async def test_burst_of_new_keys_in_one_layer_succeeds(cluster: Cluster) -> None:
    leader = await ready(cluster)
    await patch(RestClient(leader), "config/shop/", {"port": 80})
    await define(leader, "shop", "config/shop/")
    clients = [RestClient(host) for host in cluster.up]
    puts = (clients[n % 3]("PUT", f"/v1/kv/config/shop/k{n}x", b"1") for n in range(45))
    assert {each.status for each in await asyncio.gather(*puts)} == {201}


# --- plans ----------------------------------------------------------------------------------------


@scenario(1)
async def test_busy_key_starves_neither_a_patch_nor_a_rejection(cluster: Cluster) -> None:
    leader = await ready(cluster)
    client = RestClient((await cluster.followers())[0])
    await patch(client, "config/shop/", {"a": 1, "b": 1, "c": 1, "d": 1})
    await define(leader, "shop", "config/shop/")
    keys = t.ChangeRequest(b"config/shop/", keys=t.KeysSource([t.SourceKey(b"b", b"2")]))
    async with busy(leader, b"config/shop/count"):
        assert (await client("PATCH", SHOP, b'{"a": 2, "new": 1}')).status == 200
        assert (await cluster[0].call("change", keys)).changes
        assert (await client("DELETE", "/v1/kv/config/shop/new")).status < 300
        revert = t.ChangeRequest(b"config/shop/", revert=t.RevertSource(revision=1))
        with (
            spy(read_set.ReadSet, "is_unchanged") as doubts,
            pytest.raises(KvError, match="no keys"),
        ):
            await cluster[0].call("change", revert)
        assert doubts.call_count == DOUBTED_MAX - 1


@pytest.mark.parametrize(
    "path",
    ["shop/l/k{}?ttl=2s", "shop/text", "shop/x{}", "shop/{}", "shop-local/l/k{}", "base/{}a"],
)
def test_unrelated_names_starve_no_write(path: str) -> None:
    async def work(cluster: Cluster) -> None:
        leader = await ready(cluster)
        client = RestClient((await cluster.followers())[0])
        await patch(client, "config/shop/", {"xa": 0, "text": "a", "name": "shop"})
        await define(leader, "shop", "config/base/", "config/shop/", "config/shop-local/")
        stop = asyncio.Event()

        async def write(host: Host) -> None:
            while not stop.is_set():
                number = next(numbers)
                url = "/v1/kv/config/" + path.format(number)
                response = await RestClient(host)("PUT", url, b"x" * 2000 + b"%d" % number)
                assert response.status < 300, response.json

        numbers = itertools.count()
        writers = [asyncio.create_task(write(host)) for host in cluster.up[:2]]
        with spy(MemberHost, "_restart") as restart:
            assert (await client("PATCH", SHOP, b'{"xa": 1, "new": 1}')).status == 200
            assert (await client("PATCH", SHOP, b'{"new": null}')).status == 200
            assert (await client("PUT", "/v1/kv/config/shop/port", b"80")).status == 201
            assert (await client("DELETE", "/v1/kv/config/shop/port")).status < 300
        stop.set()
        await asyncio.gather(*writers)
        assert not restart.called or path == "shop/text"

    run_scenario(work, 1)


@pytest.mark.parametrize(
    ("key", "has_schema", "attempts"),
    [
        (b"other", False, 1),
        (b"db/host", False, 1),
        (b"other", True, 2),
        (b"DB_PORT_NAME", False, 2),
        (b"list/1", False, 2),
    ],
)
def test_patch_starts_again_only_for_related_names_or_a_schema(
    key: bytes, has_schema: bool, attempts: int
) -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(leader := await ready(cluster))
        await patch(client, "config/shop/", {"a": 1})
        await define(leader, "shop", "config/shop/")
        if has_schema:
            policy = t.Policy(b"config/shop/", '{"maxProperties": 9}')
            await leader.call("policy_set", t.PolicySetRequest(policy))
        with spy(MemberHost, "begin") as begin, once(leader, b"config/shop/" + key, b"1"):
            await client("PATCH", SHOP, b'{"db": {"port": 1}, "list": [1]}')
        assert begin.call_count == attempts

    run_scenario(work, 1, size=1)


@scenario(1)
async def test_simultaneous_deletions_of_the_last_keys_mark_the_layer(cluster: Cluster) -> None:
    leader = await ready(cluster)
    await patch(RestClient(leader), "config/shop/", {"a": 1, "b": 1, "c": 1})
    await define(leader, "shop", "config/shop/")
    await leader.call("delete_range", t.DeleteRangeRequest(b"config/shop/"))
    await cluster.wait_equal()
    names = zip(cluster.up, "abc", strict=True)
    await asyncio.gather(*(RestClient(h)("DELETE", f"/v1/kv/config/shop/{n}") for h, n in names))
    assert await leader.get(b"config/shop/") == b""


@scenario(1, size=1)
async def test_contended_change_names_the_busy_key(cluster: Cluster) -> None:
    client, numbers = RestClient(leader := await ready(cluster)), itertools.count()
    await patch(client, "config/shop/", {"count": -1})

    async def interfere() -> None:
        await leader.put(b"config/shop/count", b"%d" % next(numbers))

    with before_commit(interfere), mock.patch("kvstore.changes.attempts.ATTEMPTS_MAX", 2):
        response = await client("PATCH", SHOP, b'{"count": -2}')
    assert response.json["kind"] == "contended"
    assert "config/shop/count" in str(response.json)


@pytest.mark.parametrize(("delays", "status"), [(1, 201), (NEW_LEASES_MAX, 409)])
def test_put_that_outlasts_its_ttl_gets_a_new_lease(delays: int, status: int) -> None:
    async def work(cluster: Cluster) -> None:
        client, pending = RestClient(leader := await ready(cluster)), [3] * delays
        await define(leader, "shop", "config/shop/")
        findings = CheckHandlers._findings

        async def slow(*arguments: Any) -> Any:
            await asyncio.sleep(pending.pop() if pending else 0)
            return await findings(*arguments)

        with mock.patch.object(CheckHandlers, "_findings", slow):
            assert (await client("PUT", "/v1/kv/config/shop/a?ttl=2s", b"1")).status == status

    run_scenario(work, 1, size=1)


@scenario(1)
async def test_simultaneous_definitions_of_one_service_all_succeed(cluster: Cluster) -> None:
    leader = await ready(cluster)
    bodies = [b"", b"", b"", b'{"formats": ["yaml"]}', b'{"formats": ["env"]}']
    path = "/v1/service-definitions/shop"
    puts = (RestClient(cluster[n % 3])("PUT", path, body) for n, body in enumerate(bodies))
    assert {each.status for each in await asyncio.gather(*puts)} == {200}
    stored = json.loads(await leader.get(b"service-definitions/shop") or b"")
    assert {"yaml", "env"} <= set(stored["formats"])


@scenario(1)
async def test_only_one_of_two_overlapping_layouts_is_added(cluster: Cluster) -> None:
    await ready(cluster)
    paths = ("/v1/service-definitions/shop", "/v1/service-definitions/shop-local")
    puts = (RestClient(cluster[n])("PUT", path, b"") for n, path in enumerate(paths))
    assert sum(each.status == 200 for each in await asyncio.gather(*puts)) == 1


@scenario(1, size=1)
async def test_second_undo_refers_to_the_change_that_was_last_when_it_arrived(
    cluster: Cluster,
) -> None:
    client = RestClient(await ready(cluster))
    for value in ("good", "bad"):
        await patch(client, "config/shop/", {"a": value})
    undos = await asyncio.gather(*(client("POST", "/v1/undo/config/shop/") for _ in range(2)))
    assert [each.status for each in undos] == [200, 409]
    assert await cluster[0].get(b"config/shop/a") == b"good"


@pytest.mark.parametrize(
    ("key", "value", "status", "rechecked"),
    [
        (b"own/1/other", b"1", 200, []),
        (b"own/1/pinned", b"1", 200, [1]),
        (b"own/1/pin", b"1", 409, [1, 20]),
        (b"service-definitions/new", b'{"layers": ["own/new/", "shared/"]}', 409, [1, 21]),
        (b"own/hosts/a/pin", b"1", 409, [1, 21]),
    ],
)
def test_shared_write_checks_again_only_the_service_that_changed(
    key: bytes, value: bytes, status: int, rechecked: list[int]
) -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(leader := await ready(cluster))
        await leader.call("policy_set", t.PolicySetRequest(t.Policy(b"own/", secret=True)))
        await leader.put(b"own/new/pin", b"1")
        for number in range(20):
            own = [f"own/{number}/", *["own/hosts/{host}/"] * (number == 0)]
            await define(leader, f"s{number}", *own, "shared/")
        # This would unmask the secret of any service that has one of its name.
        with spy(CheckHandlers, "_findings") as run, once(leader, key, value):
            response = await client("PATCH", "/v1/config?prefix=shared/", b'{"pin": 2}')
        assert [len(each.args[1].readers) for each in run.call_args_list] == [20, *rechecked]
        assert response.status == status

    run_scenario(work, 1, size=1)


def test_cluster_that_is_not_finalized_proposes_no_conflict_ranges() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(leader := await cluster.wait_leader())
        with spy(read_set.ReadSet, "added_to") as ranges:
            await patch(client, "config/shop/", {"port": 80})
            assert (await client("PUT", "/v1/kv/app/a", b"1")).status == 201
            await leader.call(
                "policy_set", t.PolicySetRequest(t.Policy(b"config/shop/", PORT_SCHEMA))
            )
            assert not ranges.called
            await leader.call("upgrade", t.UpgradeRequest(finalize=True))
            await patch(client, "config/shop/", {"port": 81})
            assert ranges.called

    run_upgraded(work, 9)


_KEYS = st.text("ab/", min_size=1, max_size=4).map(str.encode)


@given(st.lists(st.tuples(st.sampled_from(Detail), _KEYS, st.booleans())), _KEYS)
def test_joined_ranges_are_bounded_and_cover_the_reads(
    reads: list[tuple[Detail, bytes, bool]], key: bytes
) -> None:
    exact = Footprint(
        (detail, it, it + b"\xff" * is_range if is_range else b"") for detail, it, is_range in reads
    )
    with mock.patch.object(read_set, "RANGES_MAX", 2):
        joined = read_set.bounded(list(exact))
    assert len(joined) <= 2 * len(Detail)
    for each in (key, *(each[1] for each in reads)):
        assert Footprint(joined).detail_of(each) >= exact.detail_of(each)


# --- policies and rollouts ------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("policy", "key", "value", "problem"),
    [
        (t.Policy(b"config/shop/", PORT_SCHEMA), b"config/shop/port", b"81", ""),
        (t.Policy(b"config/shop/", PORT_SCHEMA), b"config/shop/port", b"many", "existing values"),
        (t.Policy(b"config/shop/pin", secret=True), b"config/shop-local/host", b"a", ""),
        (t.Policy(b"config/shop/pin", secret=True), b"config/shop-local/pin", b"a", "unmasked"),
    ],
)
def test_policy_sees_a_write_between_its_checks_and_its_commit(
    policy: t.Policy, key: bytes, value: bytes, problem: str
) -> None:
    async def work(cluster: Cluster) -> None:
        leader, commit, pending = await ready(cluster), PolicyProposer.commit, [value]
        await leader.put(b"config/shop/port", b"80")

        async def late(*arguments: Any) -> Any:
            if pending:
                await leader.put(key, pending.pop())
            return await commit(*arguments)

        with mock.patch.object(PolicyProposer, "commit", late):
            done = leader.call("policy_set", t.PolicySetRequest(policy))
            (outcome,) = await asyncio.gather(done, return_exceptions=True)
        assert problem in str(outcome)
        assert isinstance(outcome, KvError) == bool(problem)

    run_scenario(work, 1, size=1)


@pytest.mark.long
@scenario(1, size=1)
async def test_schema_that_never_catches_up_with_its_keys_can_be_forced(cluster: Cluster) -> None:
    leader, policy = await ready(cluster), t.Policy(b"app/", PORT_SCHEMA)
    leader.disk_seconds = (0.05, 0.05)
    async with busy(leader, b"app/count"):
        with pytest.raises(KvError, match="force the policy"):
            await leader.call("policy_set", t.PolicySetRequest(policy))
        await leader.call("policy_set", t.PolicySetRequest(policy, force=True))


@pytest.mark.parametrize("when", ["before the start", "during the rollout"])
def test_rollout_does_not_commit_a_harm_that_is_new_since_its_start(when: str) -> None:
    async def work(cluster: Cluster) -> None:
        leader = await ready(cluster)
        await leader.put(b"shop/name", b"1")
        await define(leader, "shop", "shop/")
        if when == "before the start":
            await leader.put(b"shop/port", b"80")
        await start(leader, planned(leader, {b"shop/port/http": b"80"}))
        if when == "before the start":
            committed = await update(leader, t.RolloutAction.COMMIT)
            assert (committed.state, committed.guarded_kinds) == (t.RolloutState.COMMITTED, [])
            return
        await leader.put(b"shop/port", b"80")
        with pytest.raises(KvError, match="other keys have changed since the rollout started"):
            await update(leader, t.RolloutAction.COMMIT)

    run_scenario(work, 1, size=1)
