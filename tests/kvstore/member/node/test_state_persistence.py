"""Users, leases, policies, alarms and members survive restarts, elections and log truncation."""

import asyncio

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.store.auth.identity import ANONYMOUS, Identity
from kvstore.store.auth.simple_tokens import SimpleTokens
from kvstore.store.commands import (
    AuthToken,
    MembershipAction,
    MembershipChange,
)
from tests.kvstore.member.node.sample_state import (
    GONE,
    LEASE,
    policy_state,
    populate,
    propose,
)
from tests.kvstore.member.node.support import LOG_HELD_SECONDS, SMALL, wait_log_gone
from tests.kvstore.store.auth.support import BOTH, user
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario


def kept(host: Host) -> list[object]:
    machine = host.machine
    roster = machine.roster
    lease = machine.lessor.get(LEASE)
    assert lease is not None
    return [
        machine.auth.enabled,
        machine.auth.revision,
        list(machine.auth.export_users()),
        list(machine.auth.export_roles()),
        (lease.ttl_seconds, machine.lessor.keys(LEASE)),
        policy_state(host),
        machine.alarms,
        roster.version,
        roster.members,
        roster.removed,
        roster.log_ids,
    ]


def tokens_of(host: Host) -> int:
    tokens = host.node.tokens
    assert isinstance(tokens, SimpleTokens)
    return len(tokens)


async def check_rules(host: Host) -> None:
    """Check that the state is enforced, not only stored."""
    machine = host.machine
    assert machine.alarms == (t.AlarmMember(GONE + 1, t.AlarmType.NOSPACE),)
    assert GONE in machine.roster.removed
    denied = ErrorKind.PERMISSION_DENIED.error()
    alice = Identity("alice", machine.auth.revision)
    assert await propose(host, t.PutRequest(b"b"), alice) == denied
    assert await propose(host, t.PutRequest(b"a"), alice) == ErrorKind.NO_SPACE.error()
    assert await propose(host, t.PutRequest(b"a"), ANONYMOUS) == ErrorKind.USER_EMPTY.error()
    back = MembershipChange(machine.roster.version, MembershipAction.ADD, GONE, ["http://x:1"])
    assert await propose(host, back) == ErrorKind.MEMBER_NOT_FOUND.error()


@scenario(1, 2, **SMALL)
async def test_snapshot_carries_all_state_except_tokens(cluster: Cluster) -> None:
    await populate(cluster)
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    revision = leader.machine.auth.revision
    await propose(leader, AuthToken("alice", "abc", revision))
    await cluster.wait_equal()
    assert tokens_of(follower) == 1
    cluster.wire.isolate(follower.member_id)
    await asyncio.sleep(LOG_HELD_SECONDS)
    held = follower.node.driver.raft.last_index
    for body in user("bob", (BOTH, b"c", b"")):
        await propose(leader, body)
    for _ in range(120):
        await propose(leader, t.AlarmRequest(t.AlarmAction.GET))
    await wait_log_gone(cluster, held)
    cluster.wire.heal()
    await cluster.wait_equal()
    assert follower.node.storage.snapshots.installed_total == 1
    assert follower.machine.auth.user("bob") is not None
    assert kept(follower) == kept(leader)
    assert tokens_of(follower) == 0
    assert tokens_of(leader) == 1
    await check_rules(follower)
