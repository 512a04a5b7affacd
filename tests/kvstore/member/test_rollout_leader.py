"""Rollouts that the leader drives, with real feeds, in virtual time."""

import asyncio
import json
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.rollouts import control
from kvstore.tools.rollout.follower import Follower
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.rollouts.support import (
    ended,
    planned,
    start,
    status,
    update,
    upgraded,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.rollout_fleet import Fleet, ScriptedCheck, running
from tests.support.scenario import scenario

Action, State = t.RolloutAction, t.RolloutState
RULE = t.PolicySetRequest(t.Policy(b"shop/", require_rollout=True))


async def detach(host: Host, value: bytes, **fields: Any) -> t.Rollout:
    fields.setdefault("id", f"{host.machine.store.revision:08x}")
    fields.setdefault("bake_ms", 1000)
    return await start(host, planned(host, {b"shop/rps": value}, by_leader=True, **fields))


def follow(fleet: Fleet, rollout: t.Rollout, check: Any = None) -> asyncio.Task[t.Rollout]:
    follower = Follower(fleet.api, rollout, check, fleet.lines.append, fleet.warnings.append)
    return asyncio.create_task(follower.drive())


@scenario(1, 2)
async def test_new_leader_continues_a_rollout(cluster: Cluster) -> None:
    async with running(cluster, 3) as fleet:
        leader, other, _ = fleet.hosts
        rejected = await follow(fleet, await detach(other, b"bad"))
        assert rejected.state is State.ROLLED_BACK
        assert rejected.reason.endswith("rejected the change")

        await detach(other, b"2", bake_ms=3000)
        await cluster.wait(lambda: any(b"2" in each.seen for each in fleet.instances.values()))
        assert (await status(other)).rollouts[0].state is State.RUNNING
        leader.kill()
        assert (
            await follow(fleet, (await fleet.api.status(b"")).rollouts[0])
        ).state is State.COMMITTED
        assert await fleet.histories() == [[b"1", b"2"]] * 2 + [[b"1", b"bad", b"1", b"2"]]


@scenario(size=1)
async def test_rule_leaves_steps_and_commit_to_the_leader(cluster: Cluster) -> None:
    async with running(cluster, 1) as fleet:
        host = cluster[0]
        await start(host, planned(host, {b"shop/rps": b"2"}))
        await host.call("policy_set", RULE)
        earlier = await update(host, Action.COMMIT)
        assert (earlier.state, "now requires" in earlier.reason) == (State.ABORTED, True)
        with pytest.raises(KvError, match="requires that the leader drives"):
            await start(host, planned(host, {b"shop/rps": b"2"}))
        with pytest.raises(KvError, match="requires canaries"):
            await detach(host, b"2", steps=["none"])

        rollout = await detach(host, b"2", step=2, emergency=True, approved_by="me")
        assert (rollout.step, rollout.emergency, rollout.approved_by) == (0, False, "")
        for action in (Action.STEP, Action.COMMIT):
            with pytest.raises(KvError, match="only the leader"):
                await update(host, action, id=rollout.id, step=2)
        assert (await follow(fleet, rollout)).state is State.COMMITTED


@scenario(size=1)
async def test_attached_command_holds_or_fails_a_rollout(cluster: Cluster) -> None:
    async with running(cluster, 1) as fleet:
        host = cluster[0]
        await host.call("policy_set", RULE)
        for check, reason in (
            (ScriptedCheck("", "exited with status 1"), "the check exited with status 1"),
            (ScriptedCheck(None), "the check did not finish within 5s"),
        ):
            failed = await follow(fleet, await detach(host, b"2", has_check=True), check)
            assert (failed.state, failed.reason) == (State.ROLLED_BACK, reason)

        rollout = await detach(host, b"2", has_check=True, bake_ms=3000)
        await asyncio.sleep(15)
        waiting = (await status(host)).rollouts[0]
        assert (waiting.state, waiting.canaries) == (State.PAUSED, []), "nobody can run the check"
        await update(host, Action.DRIVE, id=rollout.id)
        await asyncio.sleep(15)
        held = (await status(host)).rollouts[0]
        assert (held.state, held.step) == (State.PAUSED, 1)
        await update(host, Action.PASS_CHECK, id=held.id, check_run=held.check_run - 1)
        assert (await status(host)).rollouts[0].check_run == held.check_run
        resumed_at = fleet.api.clock()
        assert (await follow(fleet, rollout, ScriptedCheck("", "", ""))).state is State.COMMITTED
        assert fleet.api.clock() - resumed_at > 3, "the bake starts over after a hold"

        rollout = await detach(host, b"3", has_check=True)
        await asyncio.sleep(2)
        with pytest.raises(KvError, match="has a check"):
            await update(host, Action.RESUME, id=rollout.id)
        await update(host, Action.RESUME, id=rollout.id, no_check=True)
        assert (await ended(host)).state is State.COMMITTED


@scenario(size=1)
async def test_rest_starts_resumes_and_aborts(cluster: Cluster) -> None:
    async with running(cluster, 1):
        host, rest = cluster[0], RestClient(cluster[0])

        async def send(method: str, query: str = "", **body: Any) -> Any:
            return await rest(method, f"/v1/rollouts/shop/{query}", json.dumps(body).encode())

        changes: list[dict[str, Any]] = [
            {"key": "shop/rps", "value": "2"},
            {"key": "shop/b", "value": {"base64": "/w=="}},
        ]
        for invalid in ({"key": "shop/a"}, {"key": "shop/a", "value": "", "deleted": True}):
            assert (await send("POST", changes=[invalid])).status == 400
        assert (await send("POST", changes=[changes[0] | {"revision": 0}])).status == 409
        assert (await send("POST", "?dry_run", changes=changes)).json["by_leader"]
        assert not (await status(host)).rollouts

        first = (await send("POST", changes=changes)).json
        shown = (await rest("GET", "/v1/rollouts/shop/")).json["rollouts"][0]["changes"]
        assert [each.get("old_value") for each in shown] == ["1", None]
        assert (await send("PATCH", id=first["id"], action="abort")).json["state"] == "aborted"

        await send("POST", changes=changes, bake_ms=0, id="abcdabcd")
        done = await ended(host)
        repeated = (await send("POST", changes=changes, bake_ms=0, id="abcdabcd")).json
        assert (repeated["state"], repeated["revision"]) == ("committed", done.revision)
        assert await host.get(b"shop/b") == b"\xff"

        paused = await start(host, planned(host, {b"shop/rps": b"3"}))
        assert (await send("PATCH", id=paused.id, action="resume")).json["state"] == "running"
        assert (await ended(host)).state is State.COMMITTED


@scenario(1)
async def test_long_poll_returns_the_result(cluster: Cluster) -> None:
    async with running(cluster, 3) as fleet:
        host, rest, path = fleet.hosts[0], RestClient(fleet.hosts[1]), "/v1/rollouts/shop/"
        first = await detach(host, b"2", id="aaaaaaaa", bake_ms=3000, steps=list(t.DEFAULT_STEPS))
        following = asyncio.create_task(
            Follower(fleet.api, first, None, fleet.lines.append, fleet.warnings.append).drive()
        )
        assert (await rest("GET", f"{path}?wait=1s")).status == 304
        [result] = (await rest("GET", f"{path}?wait=60s&id=aaaaaaaa")).json["rollouts"]
        assert result["state"] == "committed"
        await following
        labels = [line[:11] for line in fleet.lines if line.startswith("step")]
        assert labels == ["step 1 of 3", "step 2 of 3", "step 3 of 3"]

        await detach(host, b"bad", id="bbbbbbbb")
        [result] = (await rest("GET", f"{path}?wait=60s")).json["rollouts"]
        assert (result["id"], result["state"]) == ("bbbbbbbb", "rolled_back")
        [result] = (await rest("GET", f"{path}?wait=60s&id=aaaaaaaa")).json["rollouts"]
        assert result["state"] == "committed"
        assert (await rest("GET", f"{path}?wait=60s&id=cccccccc")).status == 404


@scenario(size=1)
async def test_leader_needs_instances_and_has_a_limit(cluster: Cluster) -> None:
    with pytest.raises(KvError, match="no instance reports"):
        await detach(await upgraded(cluster), b"2")
    async with running(cluster, 1):
        host = cluster[0]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(control, "LEADER_ROLLOUTS_MAX", 1)
            await detach(host, b"2", bake_ms=60_000)
            with pytest.raises(KvError, match="already has 1 rollouts"):
                await start(host, planned(host, {b"a/b": b""}, b"a/", by_leader=True))
