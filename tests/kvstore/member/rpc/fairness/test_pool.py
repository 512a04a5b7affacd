"""One owner's requests cannot keep another's out of a pool."""

import asyncio
from contextlib import ExitStack

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.documents.editor import PENDING_MAX
from kvstore.member.rpc.fairness.pool import RequestPool
from tests.kvstore.member.rpc.ownership.support import add_teams
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


def fill(stack: ExitStack, pool: RequestPool, owner: str) -> int:
    for count in range(100):
        try:
            stack.enter_context(pool.place(owner))
        except KvError:
            return count
    raise AssertionError("the pool has no limit")


def test_full_pool_admits_shares_up_to_twice_its_limit() -> None:
    pool = RequestPool(16, "requests")
    for _ in range(2):
        with ExitStack() as stack:
            assert [fill(stack, pool, str(owner)) for owner in range(10)] == [16, *[2] * 8, 0]
            with pytest.raises(KvError) as raised, pool.place("late"):
                pass
            assert "accepts 16 requests" in raised.value.hint


@scenario(1, size=1)
async def test_flood_of_changes_does_not_delay_another_team(cluster: Cluster) -> None:
    host = cluster[0]
    _, shop, blog = await add_teams(host)

    def change(prefix: bytes, caller: CallContext) -> asyncio.Future[t.ChangeResponse]:
        request = t.ChangeRequest(prefix, keys=t.KeysSource([t.SourceKey(b"a", b"1")]))
        return asyncio.ensure_future(host.call("change", request, caller))

    prefixes = [b"config/shop.a/%d/" % (n // 2) for n in range(PENDING_MAX + 50)]
    flood = [change(prefix, shop) for prefix in prefixes]
    await asyncio.wait(flood, return_when=asyncio.FIRST_COMPLETED)
    await change(b"config/blog.a/", blog)
    assert sum(not each.done() for each in flood) > PENDING_MAX // 2
    results = await asyncio.gather(*flood, return_exceptions=True)
    assert any(
        isinstance(it, KvError) and ErrorKind.TOO_MANY_REQUESTS.matches(it) for it in results
    )
