"""A policy's minimum bake time, and the state format that it needs."""

from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.store.command_formats import encode_body
from kvstore.store.commands import Kind
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.rollouts.support import ended, planned, report, start, upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

RULE = t.PolicySetRequest(t.Policy(b"shop/", min_bake_seconds=60))


@scenario(size=1)
async def test_rollout_needs_a_canary_step_and_the_bake_time(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/rps", b"0")
    then = host.machine.store.revision
    await host.put(b"shop/rps", b"1")
    await host.call("policy_set", RULE)
    nested = t.Policy(b"shop/a/", min_bake_seconds=1)
    await host.call("policy_set", t.PolicySetRequest(nested))
    for name in "abc":
        await report(host, t.Reporter([b"shop/"], name, "1"), revision=1)

    async def attempt(steps: list[str], bake_ms: int = 60_000) -> Any:
        fields: dict[str, Any] = {"steps": steps, "bake_ms": bake_ms, "by_leader": True}
        return await start(host, planned(host, {b"shop/a/rps": b"2"}, **fields))

    for steps in (["100%"], ["none"], ["3", "100%"], ["99%"]):
        with pytest.raises(KvError, match="requires a canary step"):
            await attempt(steps)
    with pytest.raises(KvError, match="at least 60s"):
        await attempt(["1"], 59_999)
    with pytest.raises(KvError, match="a rollout is required"):
        await host.put(b"shop/rps", b"2")
    rest = RestClient(host)
    body = b'{"changes": [{"key": "shop/rps", "value": "2"}], "bake_ms": 0}'
    assert "at least 60s" in str((await rest("POST", "/v1/rollouts/shop/", body)).json)
    revert = f"/v1/revert/shop/?revision={then}&steps="
    assert "at least 60s" in str((await rest("POST", f"{revert}1&bake=59s")).json)
    assert "requires a canary step" in str((await rest("POST", f"{revert}100%25")).json)
    assert (await attempt(["2", "100%"])).in_progress

    assert (await rest("PATCH", "/v1/policies/shop/", b'{"min_bake_seconds": 61}')).status == 200
    assert "at least 61s" in (await ended(host)).reason
    for invalid in (b'{"require_rollout": false}', b'{"min_bake_seconds": 2592001}'):
        assert (await rest("PATCH", "/v1/policies/shop/", invalid)).status == 400
    lowered = await rest("PATCH", "/v1/policies/shop/", b'{"min_bake_seconds": 0}')
    assert [each["rule"] for each in lowered.json["losses"]] == ["min_bake"]


def test_only_the_new_rule_changes_the_encoding() -> None:
    body, need = encode_body(
        Kind.POLICY_SET, t.PolicySetRequest(t.Policy(b"p", min_bake_seconds=9))
    )
    assert (bytes(body).hex(), need.state_format) == ("939cc40170a00000c2c200a0c2c2c209c2c2", 6)
