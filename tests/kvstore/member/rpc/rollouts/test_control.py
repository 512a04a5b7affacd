"""Starting and ending rollouts: checks, conflicts, drivers, permissions and attribution."""

import asyncio
import json
from typing import Any

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.node.replication.proposals import Proposals
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.records.rollouts import DRIVERS, RESULTS, ROLLOUTS, encode
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import (
    SHOP,
    planned,
    report,
    start,
    status,
    target_all,
    update,
    upgraded,
    values_of,
    view,
)
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

Action, State = t.RolloutAction, t.RolloutState
WHY = CallContext(message="raise limit")


@scenario(size=1, max_txn_ops=2, max_request_bytes=2000)
async def test_start_checks_policies_and_transaction_limits(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/port", b"1")
    outdated = planned(host, {b"shop/port": b"3"})
    await host.put(b"shop/port", b"2")
    schema = json.dumps({"additionalProperties": {"type": "integer"}, "required": ["port"]})
    policy = t.Policy(b"shop/", schema, require_message=True)
    await host.call("policy_set", t.PolicySetRequest(policy))
    revision = host.machine.store.revision
    too_many = {b"shop/%d" % number: b"1" for number in range(t.BATCH_CHANGES_MAX + 1)}
    for rollout, caller, expected in (
        (planned(host, {b"shop/port": b"x"}), WHY, "is not an integer"),
        (planned(host, {b"shop/port": None}), WHY, "policy violation: shop/port"),
        (planned(host, {b"shop/port": None}), CallContext(), "a message is required"),
        (planned(host, too_many), WHY, "too many op"),
        (planned(host, {b"shop/a": b"1" * 2000}), WHY, "too large"),
        (planned(host, {b"other": b"1"}), WHY, "not under 'shop/'"),
        (planned(host, {RESULTS: b"1"}, b""), WHY, "reserved"),
        (planned(host, {b"shop/a": b"1"}, steps=["50%", "10%"]), WHY, "must increase"),
        (planned(host, {}), WHY, "at least one key"),
        (outdated, WHY, "changed since the plan"),
    ):
        with pytest.raises(KvError, match=expected):
            await start(host, rollout, caller)
    assert host.machine.store.revision == revision

    # A change at the limit commits, although the transaction also removes the rollout.
    await start(host, planned(host, {b"shop/a": b"1", b"shop/b": b"1"}), WHY)
    await host.call("delete_range", t.DeleteRangeRequest(b"shop/port"), WHY)
    with pytest.raises(KvError, match="policy violation: shop/port"):
        await update(host, Action.COMMIT)
    await host.put(b"shop/port", b"2", caller=WHY)
    assert (await update(host, Action.COMMIT)).state is State.COMMITTED


@scenario(1, 2, 3)
async def test_only_one_of_two_overlapping_rollouts_starts(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    first, second = await cluster.followers()
    wide = planned(host, {b"shop/db/b": b"2"}, b"", id="aaaaaaaa")
    narrow = planned(host, {b"shop/db/b": b"1"}, b"shop/db/", id="bbbbbbbb")
    results = await asyncio.gather(
        start(first, wide), start(second, narrow), return_exceptions=True
    )
    [error] = [each for each in results if isinstance(each, KvError)]
    assert "is in progress" in error.message
    [started] = (await status(host)).rollouts
    assert await start(host, wide if started.id == wide.id else narrow) == started


@scenario(size=1)
async def test_conflict_aborts_a_paused_rollout_and_reaches_its_canaries(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await report(host)
    await start(host, planned(host, {b"shop/a": b"new", b"other/b": b"new"}, b""))
    await target_all(host, prefix=b"")
    await host.put(b"shop/unrelated", b"1")
    current = await view(host)
    assert values_of(current) == {b"shop/a": b"new", b"shop/unrelated": b"1"}
    assert values_of(await view(host, t.Reporter([b"shop/"], "a", "restarted"))) == {
        b"shop/unrelated": b"1"
    }

    poll = host.begin("config_view", t.ConfigViewRequest(SHOP, current.revision, "", 9000))
    await asyncio.sleep(0.1)
    await host.put(b"other/b", b"urgent")
    assert values_of(await poll) == {b"shop/unrelated": b"1"}
    await cluster.wait(lambda: host.machine.store.get(ROLLOUTS) is None, 1)
    ended = await update(host, Action.COMMIT, prefix=b"")
    assert (ended.state, ended.reason) == (State.ABORTED, "'other/b' was changed by another write")
    assert await host.get(b"shop/a") is None
    assert await host.get(t.CANDIDATES_PREFIX + b"shop/a") is None


@scenario(size=1)
async def test_one_driver_at_a_time(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await start(host, planned(host, {b"shop/a": b"1"}))
    assert (await update(host, Action.DRIVE)).state is State.RUNNING
    for action in (Action.DRIVE, Action.PAUSE, Action.STEP, Action.COMMIT, Action.ROLL_BACK):
        with pytest.raises(KvError, match="another command is driving"):
            await update(host, action, driver="eeeeeeee", step=1)
    await cluster.wait(
        lambda: not host.machine.store.get(DRIVERS + b"shop/"), 2 * t.DRIVER_TTL_SECONDS
    )
    assert (await status(host)).rollouts[0].state is State.PAUSED
    await update(host, Action.DRIVE, driver="eeeeeeee")
    with pytest.raises(KvError, match="another command is driving"):
        await update(host, Action.COMMIT)

    alarm = t.AlarmRequest(t.AlarmAction.ACTIVATE, host.member_id, t.AlarmType.NOSPACE)
    await host.call("alarm", alarm)
    assert (await update(host, Action.ABORT, driver="")).state is State.ABORTED
    assert (await host.range(b"\0", b"\0")).kvs == []


@scenario(size=1)
async def test_writer_commits_with_attribution_and_reader_sees_candidates(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/old", b"1")
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"shop/db/", secret=True)))
    await add_user(host, "ann", (READWRITE, b"shop/", b"shop0"))
    await add_user(host, "bob", (READ, b"shop/db/", b"shop/db0"))
    await enable(host)
    ann, bob = await log_in(host, "ann"), await log_in(host, "bob")
    database = t.Reporter([b"shop/db/"], "db")
    await report(host, database, bob)
    rollout = planned(host, {b"shop/db/password": b"sesame", b"shop/a": b"2", b"shop/old": None})
    await start(host, rollout, msgspec.structs.replace(ann, message="rotate", commit="abc123"))
    await target_all(host, ann)
    canary = await view(host, database, bob)
    assert values_of(canary) == {b"shop/db/password": b"sesame"}
    [seen] = (await status(host, caller=bob, values=True)).rollouts
    assert seen.changes == [t.RolloutChange(b"shop/db/password", value=t.MASK, masked=True)]
    [seen] = (await status(host, caller=bob, values=True, reveal=True)).rollouts
    assert seen.changes == [t.RolloutChange(b"shop/db/password", value=b"sesame")]
    with pytest.raises(KvError, match="permission denied"):
        await update(host, Action.ABORT, bob)

    done = await update(host, Action.COMMIT, ann)
    for change in rollout.changes:
        last = (await host.call("history", t.HistoryRequest(change.key), ann)).versions[-1]
        assert (last.revision, last.deleted) == (done.revision, change.deleted)
        assert (last.user, last.message, last.commit) == ("ann", "rotate", "abc123")
    assert (await view(host, database, bob)).digest == canary.digest
    assert await update(host, Action.COMMIT, ann) == done


@scenario()
async def test_update_that_races_a_change_to_users_is_authorized_again(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "ann", (READWRITE, b"shop/", b"shop0"))
    root = await enable(host)
    ann = await log_in(host, "ann")

    async def racing(action: t.RolloutAction, name: str, **fields: int) -> t.Rollout:
        submit = Proposals.submit

        def after_role_add(*arguments: Any, **options: Any) -> None:
            patch.undo()
            host.service.role_add(t.AuthRoleAddRequest(name), root, lambda _: None)
            submit(*arguments, **options)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Proposals, "submit", after_role_add)
            return await update(host, action, ann, **fields)

    await start(host, planned(host, {b"shop/a": b"1"}), ann)
    assert (await racing(Action.STEP, "first", step=1)).step == 1
    assert (await racing(Action.ROLL_BACK, "second")).state is State.ROLLED_BACK


@scenario(size=1)
async def test_author_can_list_the_changes_of_a_commit_to_revert_it(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"shop/", keep_versions=5)))
    await host.put(b"shop/a", b"old")
    await add_user(host, "ann", (READWRITE, b"shop/", b"shop0"))
    root = await enable(host)
    ann = await log_in(host, "ann")
    started = await start(host, planned(host, {b"shop/a": b"new", b"shop/b": b"added"}), ann)
    with pytest.raises(KvError, match="permission denied"):
        await host.call("revisions", t.RevisionsRequest(0, started.revision, changes=True), ann)
    revision = (await update(host, Action.COMMIT, ann)).revision
    for _ in ("before compaction", "after it"):
        response = await host.call("revisions", t.RevisionsRequest(0, revision, changes=True), ann)
        assert [(c.key, c.previous and c.previous.value) for c in response.changes] == [
            (b"shop/a", b"old"),
            (b"shop/b", None),
        ]
        later = (await host.call("put", t.PutRequest(b"other"), root)).header.revision
        await host.call("compact", t.CompactionRequest(later, physical=True), root)


@scenario(size=1)
async def test_invalid_records_are_ignored(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(ROLLOUTS + b"shop/", encode(planned(host, {b"elsewhere": None})))
    await host.put(ROLLOUTS + b"shop/db/", b"[" * 5000)
    await host.put(t.SYSTEM_PREFIX + b"reports/x", b"\xff")
    listing = await status(host)
    assert (listing.rollouts, listing.instances) == ([], [])
    with pytest.raises(KvError, match="never existed"):
        await update(host, Action.COMMIT)
    await start(host, planned(host, {b"shop/a": b"1"}))
    await host.put(t.CANDIDATES_PREFIX + b"shop/a", b"replaced")
    assert (await status(host)).rollouts[0].state is State.ABORTED


@scenario(size=1)
async def test_instance_that_overrides_a_key_is_not_affected(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"scalar/a", b"http://db")
    await host.put(b"mapping/a", b"port: 1")
    for name in ("scalar", "mapping", "empty"):
        await report(host, t.Reporter([b"base/", name.encode() + b"/"], name))
    await report(host, t.Reporter([b"scalar/", b"base/"], "reversed"))
    await report(host, t.Reporter([b"base/b/"], "sibling"))
    instances = (await status(host, b"base/", keys=[b"base/a"])).instances
    assert [each.name for each in instances if each.affected] == ["empty", "mapping", "reversed"]


@scenario(size=1)
async def test_overriding_instances_are_canaries_only_if_nobody_uses_the_key(
    cluster: Cluster,
) -> None:
    async def affected() -> list[tuple[str, str]]:
        instances = (await status(host, b"shop/", keys=[b"shop/a"])).instances
        return [(each.name, each.reload) for each in instances if each.affected]

    host, user = await upgraded(cluster), t.Reporter([b"shop/"], "user")
    await host.put(b"local/a", b"1")
    await report(host, t.Reporter([b"shop/", b"local/"], "overrider"), reload=t.RELOAD_RESTART)
    assert await affected() == [("overrider", t.RELOAD_LIVE)]
    await report(host, user)
    assert await affected() == [("user", "")]
    await start(host, planned(host, {b"shop/a": b"2"}))
    canary = (await status(host)).instances[1]
    await update(host, Action.STEP, step=1, canaries=[t.Canary(canary.id, canary.name)])
    await report(host, user, remove=True)
    assert await affected() == []
