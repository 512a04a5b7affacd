"""Approvals, and the author in whose name the leader commits."""

import asyncio
import json
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.audit import AuditLog
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.records.rollouts import StoredRollout
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.credentials.support import create, jwt, trust
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, log_in
from tests.kvstore.member.rpc.rollouts.approvals import propose, set_up
from tests.kvstore.member.rpc.rollouts.support import (
    ended,
    report,
    status,
    update,
    upgraded,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

Action, State = t.RolloutAction, t.RolloutState


async def approve(host: Host, rollout: t.Rollout, caller: CallContext) -> t.Rollout:
    return await update(host, Action.APPROVE, caller, id=rollout.id, digest=rollout.digest)


@scenario(size=1)
async def test_another_writer_approves_exactly_the_diff_shown(cluster: Cluster) -> None:
    host, root = await set_up(cluster)
    alice, bob, reader = [await log_in(host, name) for name in ("alice", "bob", "reader")]
    first = await propose(host, alice)
    await asyncio.sleep(5)
    assert (await status(host, b"shop/", bob)).rollouts[0].state_name == "awaiting_approval"
    for caller, expected in ((alice, "a different user"), (reader, "permission denied")):
        with pytest.raises(KvError, match=expected):
            await approve(host, first, caller)

    emergency = replace(root, message="outage", emergency=True)
    await host.put(b"shop/rps", b"5", caller=emergency)
    with pytest.raises(KvError, match="was changed by another write"):
        await approve(host, first, bob)

    second = await propose(host, replace(alice, message="why"), b"3")
    with pytest.raises(KvError, match="not the change that was reviewed"):
        await approve(host, replace(second, digest=first.digest), bob)
    body = json.dumps({"id": second.id, "action": "approve", "digest": second.digest}).encode()
    assert (await RestClient(host, bob)("PATCH", "/v1/rollouts/shop/", body)).status == 200
    done = await ended(host, root)
    assert (done.state, done.approved_by, done.author) == (State.COMMITTED, "bob", None)
    attribution = host.machine.store.attribution_of(done.revision)
    assert attribution is not None
    assert (attribution.user, attribution.message) == ("alice", "why")

    with pytest.raises(KvError, match="root"):
        await propose(host, replace(alice, message="outage", emergency=True))
    assert not (await propose(host, emergency, b"4")).needs_approval
    assert (await ended(host, root)).state is State.COMMITTED


@scenario(size=1)
async def test_token_counts_as_its_creator(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "early", (READWRITE, b"shop/", b"shop0"))
    unknown = await create(host, CallContext(), "unknown", role="early")
    host, root = await set_up(cluster)
    parent = await create(host, root, "parent", role="root")
    child = await create(host, parent, "child", role="alice")
    sibling = await create(host, root, "sibling", role="bob")
    await host.call("token_revoke", t.TokenRevokeRequest("parent"), root)
    root = await log_in(host, "root")

    with pytest.raises(KvError, match="creator of token unknown is unknown"):
        await propose(host, unknown)
    rollout = await propose(host, child)
    for caller in (root, child, sibling):
        with pytest.raises(KvError, match="root started this rollout"):
            await approve(host, rollout, caller)
    with pytest.raises(KvError, match="creator of token unknown is unknown"):
        await approve(host, rollout, unknown)
    await approve(host, rollout, await log_in(host, "bob"))
    assert (await ended(host, root)).state is State.COMMITTED


@scenario(size=1)
async def test_rotation_lets_nobody_approve_their_own_rollout(cluster: Cluster) -> None:
    host, root = await set_up(cluster)
    for name in ("alice", "bob"):
        await host.call("user_grant_role", t.AuthUserGrantRoleRequest(name, "root"), root)
    alice, bob = [await log_in(host, name) for name in ("alice", "bob")]
    old = await create(host, alice, "ci", role="alice")
    rotated = await host.call("token_rotate", t.TokenRotateRequest("ci", 3600), bob)
    new = CallContext(rotated.token)
    for author, approver in ((alice, old), (bob, new), (old, alice), (new, bob), (old, new)):
        rollout = await propose(host, author)
        with pytest.raises(KvError, match="a different user must approve"):
            await approve(host, rollout, approver)
        await update(host, Action.ABORT, root, id=rollout.id)
    await approve(host, await propose(host, old), bob)
    assert (await ended(host, root)).state is State.COMMITTED


@scenario(1, 2)
async def test_leaders_commit_is_audited_with_its_approver(cluster: Cluster) -> None:
    host, root = await set_up(cluster)
    with TemporaryDirectory() as directory:
        path = Path(directory, "audit.log")
        log = AuditLog(str(path), lambda: 1.0, batch_seconds=0)
        for each in cluster.up:
            each.service.handlers.rollouts.control.audit = log.rollout_event
        rollout = await propose(host, replace(await log_in(host, "alice"), message="why"))
        await approve(host, rollout, await log_in(host, "bob"))
        done = await ended(host, root)
        log.close(60)
        started, text = path.read_text().splitlines()  # noqa: ASYNC240 - the loop runs on virtual time
        assert json.loads(started)["call"] == "Rollouts/Start"
        assert json.loads(text) == {
            "time": "1970-01-01T00:00:01.000Z",
            "user": "alice",
            "address": "",
            "call": "Rollouts/Commit",
            "outcome": "done",
            "revision": done.revision,
            "key": "shop/",
            "arguments": {"id": rollout.id, "action": "COMMIT", "approved_by": "bob"},
            "message": "why",
        }


@scenario(size=1)
async def test_commit_needs_the_authors_permission_but_not_a_valid_login(cluster: Cluster) -> None:
    host, root = await set_up(cluster)
    admin = await create(host, root, "admin", role="root")
    ada, other = t.RoleMapping("ada", [], ["alice"]), t.RoleMapping("eve", [], ["alice"])

    async def outcome(rollout: t.Rollout) -> tuple[t.RolloutState, str]:
        await approve(host, rollout, await log_in(host, "bob"))
        done = await ended(host, admin)
        return done.state, done.reason.rpartition(": ")[2]

    await trust(host, admin, ada)
    rollout = await propose(host, jwt(host, seconds=5))
    await asyncio.sleep(120)
    await trust(host, admin, other, ada)
    assert await outcome(rollout) == (State.COMMITTED, "")

    rollout = await propose(host, jwt(host), b"3")
    await trust(host, admin, other)
    assert await outcome(rollout) == (
        State.ROLLED_BACK,
        "its author ci:ada may no longer write 'shop/'",
    )

    rollout = await propose(host, await log_in(host, "alice"), b"3")
    await host.call("user_revoke_role", t.AuthUserRevokeRoleRequest("alice", "alice"), admin)
    assert await outcome(rollout) == (
        State.ROLLED_BACK,
        "its author alice may no longer write 'shop/'",
    )


@scenario(size=1)
async def test_approval_covers_the_check(cluster: Cluster) -> None:
    host, root = await set_up(cluster)
    alice, bob = [await log_in(host, name) for name in ("alice", "bob")]
    await report(host, caller=root, revision=1, ttl=300)
    rollout = await propose(host, alice, steps=["1"], has_check=True)
    await update(host, Action.RESUME, alice, id=rollout.id, no_check=True)
    with pytest.raises(KvError, match="not the change that was reviewed"):
        await approve(host, rollout, bob)
    await update(host, Action.RESUME, alice, id=rollout.id, has_check=True)
    await approve(host, rollout, bob)
    with pytest.raises(KvError, match="bob approved this rollout with its check"):
        await update(host, Action.RESUME, alice, id=rollout.id, no_check=True)
    await asyncio.sleep(3)
    assert (await status(host, b"", root)).rollouts[0].canaries == []
    await update(host, Action.RESUME, bob, id=rollout.id, no_check=True)
    await asyncio.sleep(3)
    assert len((await status(host, b"", root)).rollouts[0].canaries) == 1


def test_digest_covers_how_the_change_is_tried() -> None:
    plain, record = t.Rollout(steps=["1"]), t.KeyValue()
    variants: list[dict[str, Any]] = [{}, {"steps": ["2"]}, {"bake_ms": 1}]
    variants += [{"has_check": True}, {"no_health": True}]
    variants += [{"require_traffic": True}, {"ignore": ["errors"]}, {"ignore": ["latency"]}]
    digests = {StoredRollout(replace(plain, **each), record).digest() for each in variants}
    assert len(digests) == len(variants)
