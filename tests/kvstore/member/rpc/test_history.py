"""History and Revisions on a cluster: attribution, secrets, permissions and retained versions."""

from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.client import op
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.history import REVISIONS_MAX, VERSIONS_MAX
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, enable, log_in
from tests.support.scenario import scenario

if TYPE_CHECKING:
    from tests.support.cluster import Cluster
    from tests.support.host import Host


async def set_policy(host: Host, prefix: bytes, **fields: Any) -> None:
    await host.call("policy_set", t.PolicySetRequest(t.Policy(prefix, **fields)))


async def compact(host: Host) -> None:
    await host.call("compact", t.CompactionRequest(host.machine.store.revision, physical=True))


async def changes(host: Host, revision: int, **fields: Any) -> list[tuple[bytes, Any, Any]]:
    """Return each changed key with its previous and its new value."""
    request = t.RevisionsRequest(revision=revision, changes=True, **fields)
    response = await host.call("revisions", request)
    return [
        (each.key, each.previous and each.previous.value, each.written.value)
        for each in response.changes
    ]


@scenario(size=1)
async def test_history_pages_through_retained_and_uncompacted_versions(cluster: Cluster) -> None:
    host = cluster[0]
    await set_policy(host, b"a/", keep_versions=9)
    for number in range(5):
        caller = CallContext(message=f"größe {number}", commit="abc")
        await host.call("put", t.PutRequest(b"a/k", b"%d" % number), caller)
        if number == 3:
            await compact(host)
    pages, after = [], 0
    for more in (True, True, False):
        page = await host.call("history", t.HistoryRequest(b"a/k", after, limit=2))
        assert page.more == more
        pages += page.versions
        after = pages[-1].revision
    assert [(each.value, each.message, each.commit) for each in pages] == [
        (b"%d" % number, f"größe {number}", "abc") for number in range(5)
    ]
    assert all(each.time for each in pages)


@scenario(size=1)
async def test_secrets_are_masked_unless_revealed(cluster: Cluster) -> None:
    host = cluster[0]
    await set_policy(host, b"a/", secret=True)
    await host.put(b"a/k", b"old")
    await host.put(b"a/k", b"new")
    await host.call("delete_range", t.DeleteRangeRequest(b"a/k"))
    for reveal, old, new in ((False, t.MASK, t.MASK), (True, b"old", b"new")):
        page = await host.call("history", t.HistoryRequest(b"a/k", reveal=reveal))
        shown = [(each.value, each.masked) for each in page.versions]
        assert shown == [(old, not reveal), (new, not reveal), (b"", False)]
        assert await changes(host, 3, reveal=reveal) == [(b"a/k", old, new)]


@scenario(size=1)
async def test_changes_of_a_compacted_revision_are_complete_or_rejected(cluster: Cluster) -> None:
    host = cluster[0]
    await set_policy(host, b"a/", keep_versions=9)
    for operations in (
        [op.put(b"a/1", b"x"), op.put(b"a/2", b"y"), op.put(b"z", b"z")],
        [op.put(b"a/1", b"X"), op.delete(b"a/2"), op.put(b"a/3", b"new")],
        [op.put(b"a/4", b""), op.delete(b"z")],
    ):
        await host.call("txn", t.TxnRequest(success=operations))
    expected = [(b"a/1", b"x", b"X"), (b"a/2", b"y", b""), (b"a/3", None, b"new")]
    assert await changes(host, 3) == expected
    await compact(host)
    assert await changes(host, 3) == expected
    for revision, kind in (
        (2, ErrorKind.COMPACTED),
        (4, ErrorKind.COMPACTED),
        (5, ErrorKind.FUTURE_REVISION),
    ):
        with pytest.raises(KvError, match=kind.message):
            await changes(host, revision)


@scenario(size=1, max_txn_ops=VERSIONS_MAX + 1)
async def test_lookups_are_limited(cluster: Cluster) -> None:
    host = cluster[0]
    for count in (VERSIONS_MAX, VERSIONS_MAX + 1):
        puts = [op.put(b"%d" % number, b"") for number in range(count)]
        revision = (await host.call("txn", t.TxnRequest(success=puts))).header.revision
        response = await host.call("revisions", t.RevisionsRequest(0, revision, changes=True))
        assert (len(response.changes), response.more) == (VERSIONS_MAX, count > VERSIONS_MAX)
    response = await host.call("revisions", t.RevisionsRequest(revisions=[9] * REVISIONS_MAX))
    assert response.revisions == [t.RevisionTime(9)] * REVISIONS_MAX
    with pytest.raises(KvError, match="at most 1000 revisions"):
        await host.call("revisions", t.RevisionsRequest(revisions=[9] * (REVISIONS_MAX + 1)))


@scenario(size=1)
async def test_attribution_is_shown_only_to_readers_of_the_revision(cluster: Cluster) -> None:
    host = cluster[0]
    await add_user(host, "bob", (READWRITE, b"b", b"c"))
    root = await enable(host)
    bob = await log_in(host, "bob")
    for caller, keys in ((bob, [b"b"]), (root, [b"a", b"b"]), (root, [b"c"])):
        txn = t.TxnRequest(success=[op.put(key, b"") for key in keys])
        await host.call("txn", txn, replace(caller, message="why"))
    request = t.RevisionsRequest(revisions=[2, 3, 4])
    shared = [("bob", "why"), ("root", "why")]
    for caller, last in ((root, ("root", "why")), (bob, ("", ""))):
        response = await host.call("revisions", request, caller)
        assert [(each.user, each.message) for each in response.revisions] == [*shared, last]
        assert (response.current.user, response.current.message) == last
        assert all(each.time for each in response.revisions)
    with pytest.raises(KvError, match="permission denied"):
        await host.call("revisions", t.RevisionsRequest(revision=3, changes=True), bob)
