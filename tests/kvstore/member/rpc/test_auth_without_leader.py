"""A member without a leader serves no unknown caller, but its rejections are not final."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.types import NO_LOGIN_HINT, encode_password_header
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.initial_auth import INITIAL_HASH
from tests.kvstore.member.rpc.auth_matrix import ROWS, WAITING, message
from tests.kvstore.member.rpc.keyring import (
    READWRITE,
    add_user,
    enable,
    log_in,
    password_of,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario
from tests.support.virtual_loop import VirtualLoop, run_virtual

DIAGNOSTIC = {"status", "member_list", "lease_leases"}
REJECTIONS = {
    kind.message
    for kind in (
        ErrorKind.USER_EMPTY,
        ErrorKind.INVALID_AUTH_TOKEN,
        ErrorKind.NO_LEADER,
        ErrorKind.NOT_CAUGHT_UP,
        ErrorKind.RIGHTS_UNKNOWN,
    )
}
OPEN_WITH_LEADER = {"authenticate", "auth_status"}


def with_password(name: str, password: str) -> CallContext:
    return CallContext(encode_password_header(name, password))


ROOT = with_password("root", password_of("root"))


async def served(host: Host, caller: CallContext) -> set[str]:
    """Return the RPCs that do anything but reject the caller or wait for a leader in vain."""
    caller = msgspec.structs.replace(caller, timeout_seconds=0.2)
    rows = [(method, request) for method, request, _ in ROWS]
    rows += [("cluster_health", t.StatusRequest())]
    rejections = {
        *REJECTIONS,
        ErrorKind.DEADLINE_EXCEEDED.message,
        ErrorKind.TIMEOUT.message,
        WAITING,
    }
    return {
        method
        for method, request in rows
        if await message(host, method, request, caller) not in rejections
    }


async def first_of_three(cluster: Cluster) -> Host:
    await cluster[0].start()
    return cluster[0]


async def restarted_without_quorum(cluster: Cluster) -> Host:
    await cluster.start()
    await cluster[0].call("lease_grant", t.LeaseGrantRequest(600), await log_in(cluster[0], "root"))
    await cluster.wait_equal()
    for host in cluster.hosts:
        host.crash()
    return await first_of_three(cluster)


async def added(cluster: Cluster, *, is_replica: bool) -> Host:
    await cluster.start()
    voters, host = list(cluster.hosts), cluster.new_host()
    host.config = msgspec.structs.replace(host.config, initial_root_password_hash="")
    urls = list(host.config.initial_advertise_peer_urls)
    request = t.MemberAddRequest(urls, not is_replica, is_replica)
    await voters[0].call("member_add", request, await log_in(voters[0], "root"))

    def crash_voters(_: Host) -> None:
        """Crash once the new member has its identity, before it receives any entry."""
        for voter in voters:
            cluster.loop.call_soon(voter.crash, context=cluster.loop.no_process)

    cluster.on_node.append(crash_voters)
    await host.join()
    assert host.node.view.is_joining
    return host


STATES: dict[str, Callable[[Cluster], Coroutine[Any, Any, Host]]] = {
    "first of three": first_of_three,
    "restarted without a quorum": restarted_without_quorum,
    "new learner": lambda cluster: added(cluster, is_replica=False),
    "new replica": lambda cluster: added(cluster, is_replica=True),
}


@pytest.mark.parametrize("state", STATES)
def test_member_without_a_leader_serves_only_diagnostics_and_only_with_a_password(
    state: str,
) -> None:
    async def work(loop: VirtualLoop) -> None:
        host = await STATES[state](Cluster(loop, 1, 3, initial_root_password_hash=INITIAL_HASH))
        assert await message(host, "status", t.StatusRequest(), ANONYMOUS_CALLER) in REJECTIONS
        assert await served(host, ANONYMOUS_CALLER) == set()
        for path in ("/v1/cluster", "/v1/cluster/health", "/v1/leases"):
            assert (await RestClient(host)("GET", path)).status == 401
        assert await served(host, ROOT) == {*DIAGNOSTIC, "cluster_health"}
        assert (await RestClient(host, ROOT)("GET", "/v1/cluster/health")).status == 200
        host.crash()

    run_virtual(work, 600.0)


@scenario(1, initial_root_password_hash=INITIAL_HASH)
async def test_credentials_are_verified_without_a_leader(cluster: Cluster) -> None:
    host, *others = cluster.hosts
    root = await log_in(host, "root")
    token = (await host.call("token_create", t.TokenCreateRequest("ci", ["root"]), root)).token
    nameless = t.AuthUserAddRequest("cert", options=t.UserAddOptions(no_password=True))
    await host.call("user_add", nameless, root)
    assert await served(host, ANONYMOUS_CALLER) == OPEN_WITH_LEADER
    invalid, failed = ErrorKind.INVALID_AUTH_TOKEN.message, ErrorKind.AUTH_FAILED.message
    assert await message(host, "status", t.StatusRequest(), ROOT) == invalid, "log in instead"
    for other in others:
        other.crash()
    await asyncio.sleep(5.0)
    for caller, expected in [
        (root, ""),
        (CallContext(token), ""),
        (with_password("ci", token), ""),
        (with_password("root", "wrong"), failed),
        (with_password("cert", ""), failed),
        (with_password("absent", ""), failed),
        (CallContext("Password é"), invalid),
        (CallContext("Password W10="), invalid),
        (CallContext("made up"), invalid),
    ]:
        assert await message(host, "status", t.StatusRequest(), caller) == expected
    with pytest.raises(KvError) as raised:
        await host.call("status", t.StatusRequest())
    assert raised.value.hint == NO_LOGIN_HINT


@pytest.mark.parametrize("root_hash", [INITIAL_HASH, ""], ids=["from the start", "enabled later"])
def test_password_serves_diagnostics_while_hung_disks_prevent_logins(root_hash: str) -> None:
    async def work(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        if not root_hash:
            await enable(leader)
        await cluster.wait_equal()
        resumes = [each.disk.hang("wal") for each in await cluster.followers()]
        with pytest.raises(KvError, match="timed out"):
            await log_in(leader, "root")
        for host in cluster.hosts:
            with pytest.raises(KvError) as raised:
                await host.call("cluster_health", t.StatusRequest())
            assert raised.value.hint == NO_LOGIN_HINT
            wrong = with_password("root", "wrong")
            failed = ErrorKind.AUTH_FAILED.message
            assert await message(host, "cluster_health", t.StatusRequest(), wrong) == failed
            assert await message(host, "cluster_health", t.StatusRequest(), ROOT) == ""
            assert await message(host, "range", t.RangeRequest(b"k"), ROOT) in REJECTIONS
        for resume in resumes:
            resume()

    run_scenario(work, 1, initial_root_password_hash=root_hash)


@scenario(1)
async def test_short_timeout_does_not_count_as_a_lost_leader(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await enable(leader)
    for follower in await cluster.followers():
        follower.crash()
    with pytest.raises(KvError) as raised:
        await leader.call("status", t.StatusRequest(), CallContext(timeout_seconds=0.001))
    assert raised.value == ErrorKind.USER_EMPTY.error()


@pytest.mark.parametrize("seconds", [0.0, 5.0], ids=["just cut off", "without a leader"])
def test_cut_off_member_sends_callers_with_new_credentials_elsewhere(seconds: float) -> None:
    async def work(cluster: Cluster) -> None:
        leader, (host, _) = await cluster.wait_leader(), await cluster.followers()
        root = await log_in(leader, "root")
        await add_user(leader, "ann", caller=root)
        granted = await log_in(leader, "ann")
        await cluster.wait_equal()
        cluster.wire.isolate(host.member_id)
        await add_user(leader, "bob", (READWRITE, b"k", b""), caller=root)
        await leader.call("user_grant_role", t.AuthUserGrantRoleRequest("ann", "bob"), root)
        created = await leader.call("token_create", t.TokenCreateRequest("ci", ["bob"]), root)
        service = CallContext(created.token)
        unconfirmed = ErrorKind.RIGHTS_UNKNOWN.message
        await asyncio.sleep(seconds)
        for caller in (service, await log_in(leader, "bob"), granted):
            for method, request in [
                ("put", t.PutRequest(b"k", b"v")),
                ("range", t.RangeRequest(b"k", serializable=True)),
            ]:
                with pytest.raises(KvError, match=unconfirmed) as raised:
                    await host.call(method, request, caller)
                assert raised.value.retryable
                await leader.call(method, request, caller)
            stream = host.run(host.service.open_watch, caller, lambda: None)
            host.run(stream.request, t.WatchRequest(create_request=t.WatchCreateRequest(b"k")))
            with pytest.raises(KvError, match=unconfirmed):
                host.run(stream.take, CountedBudget(10), 1024)
            host.run(stream.close)
            assert (await RestClient(host, caller)("PUT", "/v1/kv/k", b"v")).status == 503
        assert await message(host, "member_list", t.MemberListRequest(), service) == unconfirmed
        assert await served(host, service) == set()
        cluster.wire.heal()
        await cluster.wait_equal()
        await cluster.wait_leader()
        await host.call("put", t.PutRequest(b"k", b"v"), service)
        denied = ErrorKind.PERMISSION_DENIED.message
        assert await message(host, "put", t.PutRequest(b"other", b"v"), service) == denied

    run_scenario(work, 1, initial_root_password_hash=INITIAL_HASH)
