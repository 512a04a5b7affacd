"""Creates replicated state of every kind."""

import asyncio
from typing import Any

from kvstore import types as t
from kvstore.store.auth.identity import ANONYMOUS, Identity
from kvstore.store.commands import BODIES, Body, MembershipAction, MembershipChange, WriteMetadata
from tests.kvstore.store.apply.retention_model import history_of
from tests.kvstore.store.auth.support import BOTH, ENABLE, user
from tests.support.cluster import Cluster
from tests.support.host import Host

KINDS = {body: kind for kind, body in BODIES.items()}
LEASE = t.LeaseId(77)
GONE = 4242
"""A member that was added and removed."""


async def propose(host: Host, body: Body, identity: Identity | None = None) -> Any:
    """Propose a command as a user, or as the member itself if ``identity`` is None."""
    decided: asyncio.Future[Any] = host.cluster.loop.create_future()

    def submit() -> None:
        host.node.proposals.submit(
            KINDS[type(body)],
            body,
            decided.set_result,
            host.cluster.loop.time() + 10.0,
            identity=identity or ANONYMOUS,
            internal=identity is None,
            metadata=WriteMetadata(host.machine.policies.revision),
        )

    host.run(submit)
    outcome = await decided
    return getattr(outcome, "response", outcome)


async def populate(cluster: Cluster) -> None:
    """Create some state of every kind."""
    leader = await cluster.wait_leader()
    for body in [*user("alice", (BOTH, b"a", b"b")), *ENABLE]:
        await propose(leader, body)
    await propose(leader, t.LeaseGrantRequest(600, LEASE))
    await propose(leader, t.PolicySetRequest(t.Policy(b"a", keep_versions=5)))
    await propose(leader, t.PutRequest(b"a", b"retained"))
    await propose(leader, t.PutRequest(b"a", b"1", lease=LEASE))
    await propose(leader, t.CompactionRequest(leader.machine.store.revision))
    await propose(leader, t.AlarmRequest(t.AlarmAction.ACTIVATE, GONE + 1, t.AlarmType.NOSPACE))
    for action, urls in (
        (MembershipAction.ADD, ["http://gone:2380"]),
        (MembershipAction.REMOVE, []),
    ):
        version = leader.machine.roster.version
        change = MembershipChange(version, action, GONE, urls, is_learner=True)
        await propose(leader, change)
    await cluster.wait_equal()


def policy_state(host: Host) -> tuple[object, ...]:
    """Return the policies and the history that they retain, which must not be empty."""
    store = host.machine.store
    history = history_of(store, b"a")
    assert history[0].value == b"retained"
    return store.policies.revision, list(store.policies), history, store.attribution_of(3)
