"""A running member's directory reveals its members and tokens."""

import pytest

from kvstore import types as t
from kvstore.member.node.backup.outline import Outline, read_outline
from tests.kvstore.member.node.backup.support import DATA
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
        saved = Outline.of_state(host.machine)
        for _ in range(40):
            await host.call("put", t.PutRequest(b"key"), root)
        await host.call("token_create", t.TokenCreateRequest("new", ["root"]), root)
        await host.call("token_create", t.TokenCreateRequest("expired", ["root"], 60), root)
        await host.call("token_revoke", t.TokenRevokeRequest("revoked"), root)
        await host.call("token_rotate", t.TokenRotateRequest("rotated"), root)
        await host.call("member_add", t.MemberAddRequest(["http://new:2380"], isLearner=True), root)

        local, later = read_outline(host.disk, DATA, NO_KEYS), host.machine.store.time / 1000 + 99
        assert local.members == tuple(host.machine.roster.listed()) != saved.members
        assert not local.is_older_than(saved)
        assert local.tokens_rejected_by(saved, later) == ["new", "rotated"]
        assert saved.tokens_rejected_by(local, later) == ["revoked", "rotated"]

    run_scenario(check, 1, size=1, snapshot_count=snapshot_count)
