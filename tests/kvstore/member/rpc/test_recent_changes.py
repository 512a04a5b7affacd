"""The revisions since a time: permissions, compaction, limits and rollouts."""

import asyncio
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from kvstore import types as t
from kvstore.client import op
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc import recent_changes
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.recent_changes import (
    EXCERPT_BYTES_MAX,
    PAGE_KEYS_MAX,
    PAGE_REVISIONS_MAX,
    REVISION_KEYS_MAX,
    RecentChanges,
)
from kvstore.member.rpc.visibility import HIDDEN
from kvstore.store.auth.identity import ANONYMOUS
from kvstore.store.commands import WriteMetadata
from kvstore.store.mvcc import change_index, recent_versions
from kvstore.store.mvcc.revision_log import RevisionLog
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, WRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import ID, planned, start, update, upgraded
from tests.kvstore.store.apply.policy_rig import PolicyRig
from tests.kvstore.store.apply.support import Rig, captured
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

KEYS = [b"a/1", b"a/2", b"a/secret/1", b"b/1", b"b/2", b"c"]
ROLES = {
    "folder": [(READ, b"a/", b"a0")],
    "keys": [(READ, b"a/2", b""), (READ, b"b/1", b"")],
    "writer": [(WRITE, b"a/", b"a0"), (READ, b"a/secret/", b"b/2")],
}
WRITES = st.lists(
    st.dictionaries(st.sampled_from(KEYS), st.booleans(), max_size=4), min_size=4, max_size=14
)
"""For each step, whether to put or delete each key. A step without keys compacts."""


def page_of(rig: Rig, bytes_max: int = 1 << 20, **fields: Any) -> t.RecentChangesResponse:
    reader = RecentChanges(rig.machine, ANONYMOUS, t.RecentChangesRequest(**fields))
    return finish(reader.read(bytes_max, rig.budget), rig.budget)


def listed(page: t.RecentChangesResponse) -> list[tuple[int, bytes, str]]:
    return [(each.revision, it.key, it.action) for each in page.revisions for it in each.keys]


async def from_key_histories(
    host: Host, caller: CallContext, request: t.RecentChangesRequest
) -> list[t.RevisionSummary]:
    """Build the list from the histories of the keys that plain reads allow."""
    summaries: dict[int, t.RevisionSummary] = {}
    for key in (each for each in KEYS if each.startswith(request.prefix)):
        try:
            await host.call("range", t.RangeRequest(key), caller)
        except KvError as error:
            if error != ErrorKind.PERMISSION_DENIED.error():
                raise
            continue
        old = None
        read = t.HistoryRequest(key, reveal=request.reveal)
        for new in (await host.call("history", read, caller)).versions:
            action = {0: "deleted", 1: "added"}.get(new.version, "changed")
            changed = t.ChangedKey(key, action, new.value, old or b"", old is not None)
            changed.masked = b"secret" in key and not request.reveal
            if new.time >= request.since:
                summary = t.RevisionSummary(new.revision, new.time, new.user, new.message)
                summaries.setdefault(new.revision, summary).keys.append(changed)
            old = None if new.deleted else new.value
    return [summaries[each] for each in sorted(summaries, reverse=True)]


@settings(max_examples=30)
@given(WRITES, st.sampled_from([b"", b"a/"]), st.integers(0, 3), st.integers(0, 3), st.booleans())
def test_each_role_sees_exactly_what_it_can_read_key_by_key(
    writes: list[dict[bytes, bool]], prefix: bytes, first: int, limit: int, reveal: bool
) -> None:
    async def check(cluster: Cluster) -> None:
        host = await upgraded(cluster)
        for policy in (t.Policy(b"a/secret/", secret=True), t.Policy(b"b/", keep_versions=2)):
            await host.call("policy_set", t.PolicySetRequest(policy))
        for name, permissions in ROLES.items():
            await add_user(host, name, *permissions)
        root, times = await enable(host), []
        for number, keys in enumerate(writes):
            await asyncio.sleep(0.01)
            ops = [
                op.put(key, b"%d" % number) if put else op.delete(key) for key, put in keys.items()
            ]
            txn = t.TxnRequest(success=ops or [op.put(b"c", b"")])
            written = await host.call("txn", txn, replace(root, message=f"step {number}"))
            times.append(host.machine.store.time)
            if not keys:
                await host.call("compact", t.CompactionRequest(written.header.revision), root)
        for name in ("root", *ROLES):
            caller = await log_in(host, name)
            request = t.RecentChangesRequest(prefix, times[first], limit=limit, reveal=reveal)
            expected = await from_key_histories(host, caller, request)
            reads_all = name == "root" or (name, prefix) == ("folder", b"a/")
            while True:
                page = await host.call("recent_changes", request, caller)
                assert page.revisions == expected[: limit or None]
                assert set(page.skipped) - {"compacted"} == (set() if reads_all else {"forbidden"})
                del expected[: limit or None]
                assert page.next_revision == (expected[0].revision if expected else 0)
                if not expected:
                    break
                request.revision = page.next_revision

    run_scenario(check, 1, size=1)


def test_compacted_period_is_reported_and_each_version_is_listed_once() -> None:
    rig = PolicyRig()
    rig.set(b"kept", keep_versions=9)
    for key in (b"kept", b"lost", b"kept", b"lost"):
        rig.put(key, b"v")
    rig.write(t.DeleteRangeRequest(b"kept"))
    assert page_of(rig).skipped == []
    rig.write(t.CompactionRequest(6))
    unswept = page_of(rig)
    assert [each[0] for each in listed(unswept)] == [6, 5, 4, 2]
    assert unswept.skipped == ["compacted"]
    rig.sweep()
    assert page_of(rig) == page_of(rig.reload(captured(rig.machine))) == unswept
    rig.time += 1
    rig.put(b"new", b"")
    later = page_of(rig, since=rig.time)
    assert (listed(later), later.skipped) == ([(7, b"new", "added")], [])


def test_compaction_during_a_read_does_not_change_the_page() -> None:
    rig, budget = PolicyRig(), CountedBudget(1)
    rig.set(b"kept", keep_versions=9)
    for key in (b"kept", b"lost"):
        rig.put(key, b"1", b"2", b"3", message="why")
    expected = page_of(rig)
    rig.machine.store.pin()
    work = RecentChanges(rig.machine, ANONYMOUS, t.RecentChangesRequest()).read(1 << 20, budget)
    next(work)
    rig.compact()
    assert finish(work, budget) == expected


def test_leased_and_reserved_keys_appear_only_on_request() -> None:
    rig = PolicyRig()
    rig.put(b"setting", b"")
    rig.put(t.SYSTEM_PREFIX + b"own", b"")
    rig.write(t.LeaseGrantRequest(60, 1))
    for key in (b"instance", b"instance", b"setting"):
        rig.write(t.PutRequest(key, lease=1))
    rig.write(t.LeaseRevokeRequest(1))
    page, everything = page_of(rig), page_of(rig, all_keys=True)
    # Adding a lease does not hide the write that replaces a permanent value.
    assert listed(page) == [(6, b"setting", "changed"), (2, b"setting", "added")]
    assert page.skipped == ["leased", "reserved"]
    assert (len(listed(everything)), everything.skipped) == (7, [])
    assert len(page_of(rig, prefix=t.SYSTEM_PREFIX).revisions) == 1


@pytest.mark.parametrize(("prefix", "all_keys"), [(b"", False), (b"config/", True)])
def test_background_writes_are_not_scanned(
    monkeypatch: pytest.MonkeyPatch, prefix: bytes, *, all_keys: bool
) -> None:
    monkeypatch.setattr(recent_versions, "SAMPLES_MAX", 5)
    monkeypatch.setattr(recent_changes, "SCANNED_REVISIONS_MAX", 20)
    rig = PolicyRig()
    rig.put(b"config/a", b"")
    rig.write(t.LeaseGrantRequest(60, 1))
    for _ in range(200):
        for key in (b"services/a", b"services/a", t.SYSTEM_PREFIX + b"report"):
            rig.write(t.PutRequest(key, lease=1))
        rig.write(t.DeleteRangeRequest(b"services/a"))
    page = page_of(rig, prefix=prefix, all_keys=all_keys)
    assert (listed(page), page.next_revision) == ([(2, b"config/a", "added")], 0)
    assert page.skipped == ([] if all_keys else ["leased", "reserved"])
    monkeypatch.delattr(RevisionLog, "walk")
    assert page_of(rig, prefix=prefix, all_keys=all_keys) == page


@patch.object(change_index, "FOLDERS_MAX", 1)
@given(
    st.lists(
        st.tuples(
            st.sampled_from(["put", "lease", "lease", "delete", "compact", "read"]),
            st.sampled_from([b"a/1", b"b/1", b"c"]),
        ),
        min_size=8,
        max_size=30,
    )
)
def test_index_omits_no_wanted_change(steps: list[tuple[str, bytes]]) -> None:
    rig = PolicyRig()
    store = rig.machine.store
    rig.set(b"a/", keep_versions=9)
    rig.write(t.LeaseGrantRequest(60, 1))
    for action, key in (*steps, ("read", b"b/1")):
        if action in ("put", "lease"):
            rig.write(t.PutRequest(key, lease=int(action == "lease")))
        elif action == "delete":
            rig.write(t.DeleteRangeRequest(key))
        elif action == "compact" and store.compacted_revision < store.revision:
            rig.compact()
        else:
            scanned = page_of(rig, prefix=key)
            with patch.object(recent_versions, "SAMPLES_MAX", 0):
                indexed = page_of(rig, prefix=key)
                everything = page_of(rig, prefix=key, all_keys=True)
            assert indexed.revisions == scanned.revisions
            assert set(indexed.skipped) >= set(scanned.skipped)
            logged = {each.mod_revision for each in store.history(key, store.oldest_revision)}
            assert logged <= {each.revision for each in everything.revisions}


def test_only_a_change_of_type_has_types() -> None:
    rig = PolicyRig()
    for hint in ("number:G", "number:H", "string:H", ""):
        metadata = WriteMetadata(rig.machine.policies.revision, hints=((b"a", hint),))
        rig.ask(t.TxnRequest(success=[op.put(b"a", b"1")]), time=rig.time, metadata=metadata)
    types = [(each.keys[0].old_type, each.keys[0].type) for each in page_of(rig).revisions]
    assert types == [("", ""), ("number", "string"), ("", ""), ("", "")]


def test_large_revisions_and_values_are_summarized() -> None:
    rig = PolicyRig()
    keys = [b"%03d" % number for number in range(REVISION_KEYS_MAX + 1)]
    for _ in range(PAGE_KEYS_MAX // REVISION_KEYS_MAX + 1):
        rig.write(t.TxnRequest(success=[op.put(key, b"") for key in keys]))
    page = page_of(rig)
    assert [each.key for each in page.revisions[0].keys] == keys[:-1]
    assert (page.revisions[0].omitted_keys, page.skipped, page.next_revision) == (1, ["limit"], 2)
    assert len(page_of(rig, bytes_max=1).revisions) == 1
    padding = b"." * EXCERPT_BYTES_MAX
    rig.put(b"long", padding, padding + b"old" + padding, padding + b"new" + padding)
    cut, _, whole = (each.keys[0] for each in page_of(rig, prefix=b"long").revisions)
    assert (cut.old_value.strip(b"."), cut.value.strip(b".")) == (b"old", b"new")
    assert (len(cut.value), cut.truncated, whole.truncated) == (EXCERPT_BYTES_MAX, True, False)


def test_scan_pauses_and_ends_even_if_nothing_matches(monkeypatch: pytest.MonkeyPatch) -> None:
    rig = PolicyRig()
    rig.put(b"rare", b"")
    rig.put(b"busy", *[b""] * PAGE_REVISIONS_MAX)
    assert page_of(rig, limit=2 * PAGE_REVISIONS_MAX).next_revision == 2
    monkeypatch.setattr(recent_changes, "SCANNED_REVISIONS_MAX", PAGE_REVISIONS_MAX)
    reader = RecentChanges(rig.machine, ANONYMOUS, t.RecentChangesRequest(b"rare"))
    assert len(list(reader.read(1, CountedBudget(1)))) >= PAGE_REVISIONS_MAX // 64
    assert page_of(rig, prefix=b"rare") == t.RecentChangesResponse(next_revision=2)
    assert listed(page_of(rig, prefix=b"rare", revision=2)) == [(2, b"rare", "added")]


@scenario(size=1)
async def test_withdrawn_rollout_is_listed_only_for_readers_of_its_keys(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "partial", (READ, b"shop/a", b""))
    await add_user(host, "other", (READ, b"shop/z", b""))
    root = await enable(host)
    rollout = planned(host, {b"shop/a": b"1", b"shop/b": b"hunter2"})
    await start(host, rollout, replace(root, message="try it"))
    await update(host, t.RolloutAction.ROLL_BACK, root, reason="shop/b is invalid")
    await update(host, t.RolloutAction.ABORT, root, immediate=True)
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"shop/b", secret=True)), root)

    async def revisions(name: str, prefix: str = "") -> Any:
        client = RestClient(host, await log_in(host, name))
        return (await client("GET", f"/v1/history/{prefix}?since=1h")).json["revisions"]

    for _ in ("uncompacted", "compacted"):
        (whole,), (part,) = await revisions("root", "shop/"), await revisions("partial")
        ending = {
            "id": ID,
            "state": "rolled_back",
            "reason": "shop/b is invalid",
            "ended_by": "root",
        }
        assert (whole["user"], whole["message"], whole["rollout"]) == ("root", "try it", ending)
        assert [each["value"] for each in whole["keys"]] == ["1", t.MASK.decode()]
        assert (part["keys"], part["rollout"]["reason"]) == (whole["keys"][:1], HIDDEN)
        assert await revisions("other") == await revisions("root", "mail/") == []
        written = await host.call("put", t.PutRequest(b"z"), root)
        await host.call("compact", t.CompactionRequest(written.header.revision), root)


def test_history_names_the_author_of_a_write_but_not_of_an_expiry() -> None:
    async def check(cluster: Cluster) -> None:
        host = cluster[0]
        root = await enable(host)
        client = RestClient(host, root)

        async def latest() -> list[Any]:
            return [
                (await client("GET", "/v1/kv/k?history")).json["versions"][-1],
                (await client("GET", "/v1/history/k")).json["changes"][0]["written"],
                (await client("GET", "/v1/history/?since=1h&all")).json["revisions"][0],
            ]

        await client("PUT", "/v1/kv/k?ttl=5", b"v")
        assert {each["user"] for each in await latest()} == {"root"}
        await cluster.wait(lambda: host.machine.store.get(b"k") is None)
        assert {(each["expired"], "user" in each) for each in await latest()} == {(True, False)}

    run_scenario(check, 1)
