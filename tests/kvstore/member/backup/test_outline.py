"""A running member's directory reveals its members, tokens and gateway consumers."""

import pytest

from kvstore import types as t
from kvstore.member.backup.outline import Outline, read_outline
from kvstore.types.prefixes import CONSUMERS
from tests.kvstore.member.backup.support import DATA
from tests.kvstore.member.rpc.keyring import enable
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario
from wal.encryption import NO_KEYS


@pytest.mark.parametrize("snapshot_count", [20, 10_000])
def test_changes_since_a_backup_are_found(snapshot_count: int) -> None:
    async def check(cluster: Cluster) -> None:
        host = await upgraded(cluster)
        root = await enable(host)
        for name in ("kept", "revoked", "rotated"):
            await host.call("token_create", t.TokenCreateRequest(name, ["root"]), root)
        for key in (b"kept", b"deleted", b"in-range", b"changed", b"same"):
            await host.call("put", t.PutRequest(CONSUMERS + key, b"1"), root)
        saved = read_outline(host.disk, DATA, NO_KEYS)
        assert saved.consumers == Outline.of_state(host.machine).consumers
        assert len(saved.consumers) == 5
        await host.call("delete_range", t.DeleteRangeRequest(CONSUMERS + b"deleted"), root)
        for _ in range(40):
            await host.call("put", t.PutRequest(b"key"), root)
        await host.call("token_create", t.TokenCreateRequest("new", ["root"]), root)
        await host.call("token_create", t.TokenCreateRequest("expired", ["root"], 60), root)
        await host.call("token_revoke", t.TokenRevokeRequest("revoked"), root)
        await host.call("token_rotate", t.TokenRotateRequest("rotated"), root)
        writes = [
            t.RequestOp(request_put=t.PutRequest(CONSUMERS + b"changed", b"2")),
            t.RequestOp(request_put=t.PutRequest(CONSUMERS + b"same", b"1")),
            t.RequestOp(
                request_delete_range=t.DeleteRangeRequest(CONSUMERS + b"i", CONSUMERS + b"j")
            ),
        ]
        await host.call("txn", t.TxnRequest(success=writes), root)
        await host.call("member_add", t.MemberAddRequest(["http://new:2380"], isLearner=True), root)

        local, later = read_outline(host.disk, DATA, NO_KEYS), host.machine.store.time / 1000 + 99
        assert local.members == tuple(host.machine.roster.listed()) != saved.members
        assert local.continues(saved)
        assert not saved.continues(local)
        assert saved.consumers_changed_in(local) == ["changed", "deleted", "in-range"]
        assert local.tokens_rejected_by(saved, later) == ["new", "rotated"]
        assert saved.tokens_rejected_by(local, later) == ["revoked", "rotated"]

    run_scenario(check, 1, size=1, snapshot_count=snapshot_count)


def test_policies_since_the_last_snapshot_are_found() -> None:
    async def check(cluster: Cluster) -> None:
        host = await upgraded(cluster)
        await host.call("put", t.PutRequest(b"key"))
        for prefix in (b"secrets/shop.", b"secrets/gone."):
            await host.call("policy_set", t.PolicySetRequest(t.Policy(prefix, secret=True)))
        await host.call("policy_delete", t.PolicyDeleteRequest(b"secrets/gone."))
        policies = read_outline(host.disk, DATA, NO_KEYS).machine.policies
        assert list(policies) == list(host.machine.policies)
        assert policies.is_secret(b"secrets/shop.cart/password")

    run_scenario(check, 1, size=1)


def test_cluster_that_formed_again_with_the_same_flags_continues_no_backup() -> None:
    outlines: list[Outline] = []

    async def run(cluster: Cluster) -> None:
        host = await upgraded(cluster)
        for _ in range(10 * len(outlines)):
            await host.call("put", t.PutRequest(b"key"))
        outlines.append(read_outline(host.disk, DATA, NO_KEYS))

    for seed in (1, 2):
        run_scenario(run, seed, size=1)
    saved, twin = outlines
    assert twin.members == saved.members
    assert not twin.is_older_than(saved)
    assert not twin.continues(saved)
